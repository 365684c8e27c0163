/** [pure] The timeline of a flow, and the hops on its path with the packets that each has seen. */
import type { FlowSide } from "../../lib/dataplane/contract.js";
import type { Connection } from "./connections.js";
import { formatEnd } from "./five-tuple.js";
import { type FlowRecord, wasReset, wasReturned } from "./record.js";
import { returnText, secondsText } from "./verdict.js";
import { FlowEnd } from "../../lib/control/flow-end-codes.js";

export interface FlowEvent {
  readonly atMs: number;
  readonly what: string;
}

/** Minimum pause in ms between two packets that the timeline lists. */
const PAUSE_MIN_MS = 1_000;

export function eventsOf({ record, returns }: Connection, muxes: readonly MuxRecord[]): readonly FlowEvent[] {
  const { client, server, longestPauseMs, longestPauseEndAtMs, end } = record;
  const events: FlowEvent[] = [];
  const add = (atMs: number | null, what: string): void => {
    if (atMs !== null) events.push({ atMs, what });
  };
  add((returns[0] ?? record).firstPacketAtMs, "first packet of the client");
  for (const one of returns) add(one.endedAtMs, `${one.dip} does not take the SYN: ${returnText(one)}`);
  if (wasReturned(record)) return events;
  if (returns.length > 0) add(record.firstPacketAtMs, `${record.dip} gets the SYN`);
  add(record.openedAtMs, "handshake complete");
  add(client.firstByteAtMs, "first byte of the client");
  add(server.firstByteAtMs, "first byte of the server");
  if (longestPauseMs >= PAUSE_MIN_MS) add(longestPauseEndAtMs, `next packet after ${secondsText(longestPauseMs)}`);
  add(record.closedAtMs, wasReset(record) ? "reset" : "first FIN");
  add(client.lastPacketAtMs, "last packet of the client");
  add(server.lastPacketAtMs, "last packet of the server");
  for (const { name, resetAtMs } of muxes) add(resetAtMs, `${name} resets the client's connection`);
  if (end !== null) add(record.endedAtMs, `end: ${record.endText}`);
  return events.sort((a, b) => a.atMs - b.atMs);
}

/** A MUX that has forwarded packets of the flow, or reset it. */
export interface MuxRecord {
  readonly name: string;
  readonly packets: number;
  /** False: `packets` may miss some that the eBPF program forwarded without the MUX process. */
  readonly countsAll: boolean;
  /** Time in ms since 1970 at which the MUX reset the client's connection; null: it has not. */
  readonly resetAtMs: number | null;
}

export interface Hop {
  readonly hop: "client" | "mux" | "host" | "machine" | "server";
  readonly name: string;
  readonly found: string;
}

const packetsText = (count: number): string => `${count} packet${count === 1 ? "" : "s"}`;

const sent = ({ packets, bytes, repeated }: FlowSide): string =>
  `sent ${packetsText(packets)}, ${bytes} bytes${repeated === 0 ? "" : `, ${repeated} of the packets again`}`;

/**
 * Hops from the client to the server. Replies of an inbound flow do not pass a MUX, and neither does the first packet
 * of an outbound one.
 */
export function hopsOf(record: FlowRecord, muxes: readonly MuxRecord[]): readonly Hop[] {
  const { flow, inside, isOutbound, client, server, dropped, host, end } = record;
  const dropText = dropped === 0 ? "dropped none" : `dropped ${dropped}`;
  const isRefused = end === FlowEnd.FLOW_END_DROPPED;
  const passed = `passed ${packetsText(client.packets)} on to the server and ${server.packets} to the client, ${dropText}`;
  const agent: Hop = { hop: "host", name: host, found: isRefused ? `dropped all ${dropped} packets` : passed };
  if (isOutbound)
    return [
      { hop: "machine", name: formatEnd(inside.source, inside.sourcePort), found: sent(client) },
      agent,
      { hop: "server", name: formatEnd(flow.destination, flow.destinationPort), found: sent(server) },
    ];
  const source = formatEnd(flow.source, flow.sourcePort);
  const backend = formatEnd(inside.destination, inside.destinationPort);
  if (wasReturned(record))
    return [
      { hop: "client", name: source, found: "sent a SYN" },
      ...muxHops(record, muxes),
      { hop: "host", name: host, found: "returned the SYN to the MUX" },
      { hop: "machine", name: backend, found: returnText(record) },
    ];
  return [
    { hop: "client", name: source, found: sent(client) },
    ...muxHops(record, muxes),
    agent,
    { hop: "machine", name: backend, found: sent(server) },
  ];
}

function muxHops({ mux, client }: FlowRecord, muxes: readonly MuxRecord[]): readonly Hop[] {
  if (muxes.length === 0)
    return mux === "" ? [] : [{ hop: "mux", name: mux, found: "sent the first packet to the host" }];
  // A MUX misses what its kernel forwards before a capture begins, and while the process is late.
  const hasMissed = forwardedBy(muxes) < client.packets;
  return muxes.map(({ name, packets, countsAll, resetAtMs }) => {
    const atLeast = packets === 0 ? "packets" : `at least ${packetsText(packets)}`;
    const count = countsAll && !hasMissed ? packetsText(packets) : atLeast;
    const reset = resetAtMs === null ? "" : ", and reset the client's connection";
    return { hop: "mux", name, found: `passed ${count} on to the host${reset}` };
  });
}

const forwardedBy = (muxes: readonly MuxRecord[]): number => muxes.reduce((sum, { packets }) => sum + packets, 0);

/**
 * Compares the packet counts of MUXes and host. Null: a MUX has evicted the flow, its eBPF program has forwarded
 * uncounted packets, or the host has not seen the handshake, for example because its agent has restarted.
 */
export function ledgerOf(record: FlowRecord, muxes: readonly MuxRecord[]): string | null {
  const { client, dropped, openedAtMs, firstPacketAtMs } = record;
  if (muxes.length === 0 || muxes.some(({ countsAll }) => !countsAll) || openedAtMs === firstPacketAtMs) return null;
  const forwarded = forwardedBy(muxes);
  const lost = forwarded - client.packets;
  if (lost < 0) return null;
  if (lost > 0) return `${lost} of ${forwarded} packets were lost between MUX and host`;
  if (dropped > 0) return `the host dropped ${packetsText(dropped)}`;
  return `MUX and host passed on ${forwarded === 1 ? "the only packet" : `all ${forwarded} packets`}`;
}
