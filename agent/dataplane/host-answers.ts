/**
 * Answers the probes by which MUXes check whether this host is alive (`lib/dataplane/host-probe.ts`). Only MUXes that
 * the Managers named get an answer. A probe has the same path as a client's packet, through the same tables.
 */
import { DROP } from "../../lib/dataplane/drop-reasons.js";
import {
  appendHostProbe,
  asksForMembers,
  formatAmongHosts,
  HOST_ANSWER,
  HOST_FAREWELL,
  HOST_PROBE,
  HOST_PROBE_PORT,
  type HostProbeMessage,
  memberDownMessage,
  type PoolMember,
  PROCESS_MARK_BYTES,
  readHostProbe,
} from "../../lib/dataplane/host-probe.js";
import type { PacketBatch } from "../../lib/dataplane/packet-batch.js";
import { PROTOCOL_UDP } from "../../lib/packet/ipv4.js";
import { formatOf, IP_IN_IP, type TunnelFormat } from "../../lib/packet/tunnel.js";
import { FROM_MUX, type HostPacket } from "./host-packet.js";
import { DONE, type Verdict } from "./verdict.js";

/**
 * Time in ms after its last probe in which a MUX gets a farewell. Every MUX probes every host, every second or more
 * often.
 */
const PROBER_MS = 15_000;
const PROBERS_MAX = 256;
/** Time in ms for which one MUX that asks for IP-in-IP overrules the others: longer than its pauses between probes. */
const IP_IN_IP_MS = 6_000;
/** Number of copies of a farewell, since one may be lost. */
const FAREWELLS = 2;
/**
 * Minimum interval in ms at which a MUX without Managers is told the members that are down, and their maximum number.
 */
const MEMBERS_MS = 800;
const MEMBERS_MAX = 64;
/** Time in ms for which such a report counts: longer than the pauses between probes. */
const REPORTED_MS = 3_000;
const NO_MEMBERS: readonly PoolMember[] = [];

interface Prober {
  readonly probe: HostProbeMessage;
  readonly own: Int32Array;
  readonly mux: Int32Array;
  readonly format: TunnelFormat;
  readonly atMs: number;
  /** Time in ms at which it was last told the members that are down. */
  readonly toldAtMs: number;
}

export class HostAnswers {
  /** Mark of this process, `PROCESS_MARK_BYTES` long. It changes with the boot id. */
  agentMark: Uint8Array;
  /** MUXes that have probed this host, by the mark of their process, the latest one last. */
  readonly #probers = new Map<string, Prober>();
  #answered = 0;
  #probedAtMs = -Infinity;
  #format: TunnelFormat = IP_IN_IP;
  /** Time in ms at which a MUX last asked for IP-in-IP between hosts. */
  #ipInIpAtMs = -Infinity;
  /** Members that were last reported as down, and the time in ms of that. */
  #reported = NO_MEMBERS;
  #reportedAtMs = -Infinity;

  readonly #downMembers: () => readonly PoolMember[];

  constructor(
    agentMark: Uint8Array = new Uint8Array(PROCESS_MARK_BYTES),
    downMembers: () => readonly PoolMember[] = () => [],
  ) {
    this.#downMembers = downMembers;
    this.agentMark = agentMark;
  }

  /** Number of answered probes since the start. */
  get answered(): number {
    return this.#answered;
  }

  /** Time in ms of the last probe; -Infinity: there was none. */
  get probedAtMs(): number {
    return this.#probedAtMs;
  }

  /** Format of the tunnel for this host's own packets, as the MUXes ask for it. They know what the site carries. */
  get format(): TunnelFormat {
    return this.#format;
  }

  /** Members that MUXes without Managers avoid on this host's word. */
  reportedDown(nowMs: number): readonly PoolMember[] {
    return nowMs - this.#reportedAtMs < REPORTED_MS ? this.#reported : NO_MEMBERS;
  }

  /** Handles a decapsulated packet to `HOST_PROBE_ADDRESS`. */
  answer({ batch, outer, inner, origin }: HostPacket, nowMs: number, out: PacketBatch): Verdict {
    if (origin !== FROM_MUX) return DROP.unknown_encapsulator;
    const isToUs = inner.protocol === PROTOCOL_UDP && inner.destinationPort === HOST_PROBE_PORT;
    const bytes = inner.offset + inner.totalBytes - inner.payloadOffset;
    const probe = isToUs ? readHostProbe(batch.arena, inner.payloadOffset, bytes) : null;
    if (probe?.kind !== HOST_PROBE) return DROP.no_endpoint;
    const mux = Int32Array.of(outer.source0, outer.source1, outer.source2, outer.source3);
    const own = Int32Array.of(outer.destination0, outer.destination1, outer.destination2, outer.destination3);
    const key = probe.muxMark.join();
    const toldAtMs = this.#probers.get(key)?.toldAtMs ?? -Infinity;
    const tells = asksForMembers(probe) && nowMs - toldAtMs >= MEMBERS_MS;
    this.#probers.delete(key);
    const format = formatOf(outer);
    this.#probers.set(key, { probe, own, mux, format, atMs: nowMs, toldAtMs: tells ? nowMs : toldAtMs });
    this.#followFormat(formatAmongHosts(probe), nowMs);
    const [oldest] = this.#probers.keys();
    if (this.#probers.size > PROBERS_MAX && oldest !== undefined) this.#probers.delete(oldest);
    this.#probedAtMs = nowMs;
    const isSent = appendHostProbe(out, { ...probe, kind: HOST_ANSWER, agentMark: this.agentMark }, own, mux, format);
    if (!isSent) return DROP.output_full;
    this.#answered++;
    if (!tells) return DONE;
    this.#reported = this.#downMembers().slice(0, MEMBERS_MAX);
    this.#reportedAtMs = nowMs;
    for (const member of this.#reported) appendHostProbe(out, memberDownMessage(probe, member), own, mux, format);
    return DONE;
  }

  #followFormat(asked: TunnelFormat | null, nowMs: number): void {
    if (asked === IP_IN_IP) this.#ipInIpAtMs = nowMs;
    if (asked !== null) this.#format = nowMs - this.#ipInIpAtMs < IP_IN_IP_MS ? IP_IN_IP : asked;
  }

  /** Tells the MUXes that probe this host that the agent ends and will soon be back. */
  farewell(nowMs: number, out: PacketBatch): void {
    for (let time = 0; time < FAREWELLS; time++)
      for (const { probe, own, mux, format, atMs } of this.#probers.values())
        if (nowMs - atMs < PROBER_MS)
          appendHostProbe(out, { ...probe, kind: HOST_FAREWELL, agentMark: this.agentMark }, own, mux, format);
  }
}
