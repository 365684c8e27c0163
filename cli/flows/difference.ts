/** [pure] Compares a good and a bad flow: handshake, first bytes, pauses, retransmissions. */
import type { FlowRecord } from "./record.js";
import { secondsText, verdictOn } from "./verdict.js";

export interface DifferenceRow {
  readonly what: string;
  readonly good: string;
  readonly bad: string;
  /** The bad flow is clearly worse in this respect. */
  readonly isWorse: boolean;
}

/** A time is worse if only the bad flow lacks it, or if it is at least MS_MIN longer and FACTOR_MIN times as long. */
const MS_MIN = 50;
const FACTOR_MIN = 2;

export function differenceOf(good: FlowRecord, bad: FlowRecord): readonly DifferenceRow[] {
  const row = (what: string, of: (record: FlowRecord) => string): DifferenceRow => ({
    what,
    good: of(good),
    bad: of(bad),
    isWorse: false,
  });
  const time = (what: string, of: (record: FlowRecord) => number | null): DifferenceRow => {
    const [goodMs, badMs] = [of(good), of(bad)];
    const text = (ms: number | null): string => (ms === null ? "never" : secondsText(ms));
    const isMissing = badMs === null && goodMs !== null;
    const isSlower = badMs !== null && goodMs !== null && badMs - goodMs >= MS_MIN && badMs >= goodMs * FACTOR_MIN;
    return { what, good: text(goodMs), bad: text(badMs), isWorse: isMissing || isSlower };
  };
  const count = (what: string, of: (record: FlowRecord) => number): DifferenceRow => ({
    ...row(what, (record) => String(of(record))),
    isWorse: of(bad) > of(good),
  });
  return [
    { ...row("result", (record) => verdictOn(record).text), isWorse: verdictOn(good).cause !== verdictOn(bad).cause },
    time("handshake after", ({ openedAtMs, firstPacketAtMs }) => since(openedAtMs, firstPacketAtMs)),
    time("first byte of the client after", ({ client, firstPacketAtMs }) =>
      since(client.firstByteAtMs, firstPacketAtMs),
    ),
    time("first byte of the server after", ({ server, firstPacketAtMs }) =>
      since(server.firstByteAtMs, firstPacketAtMs),
    ),
    time("server answers the client's first byte after", ({ client, server }) =>
      client.firstByteAtMs === null ? null : since(server.firstByteAtMs, client.firstByteAtMs),
    ),
    time("longest time without a packet", ({ longestPauseMs }) => longestPauseMs),
    count("retransmissions of the client", ({ client }) => client.repeated),
    count("retransmissions of the server", ({ server }) => server.repeated),
    count("dropped by the host", ({ dropped }) => dropped),
    row("packets of the client", ({ client }) => String(client.packets)),
    row("packets of the server", ({ server }) => String(server.packets)),
    row("bytes of the client", ({ client }) => String(client.bytes)),
    row("bytes of the server", ({ server }) => String(server.bytes)),
    row("mux", ({ mux }) => mux),
    row("host", ({ host }) => host),
    row("machine", ({ dip }) => dip),
  ];
}

const since = (ms: number | null, fromMs: number): number | null => (ms === null ? null : Math.max(0, ms - fromMs));
