/**
 * Answers the probes by which MUXes check whether this host is alive (`lib/dataplane/host-probe.ts`). Only MUXes that
 * the Managers named get an answer. A probe has the same path as a client's packet, through the same tables.
 *
 * MUXes also get health reports, after an answer and at once after a change. Members of pools with one active member
 * are always reported, and all others while the MUX or this host has no Manager.
 */
import { DROP } from "../../lib/dataplane/drop-reasons.js";
import {
  appendHostProbe,
  asksForMembers,
  formatAmongHosts,
  HOST_ANSWER,
  HOST_FAREWELL,
  HOST_MEMBERS,
  HOST_PROBE,
  HOST_PROBE_PORT,
  type HostProbeMessage,
  memberDownMessage,
  type PoolMember,
  PROCESS_MARK_BYTES,
  readHostProbe,
  readsMembers,
  readsOpenedFlows,
  withMembers,
  TERM_WAITS,
} from "../../lib/dataplane/host-probe.js";
import type { PacketBatch } from "../../lib/dataplane/packet-batch.js";
import { PROTOCOL_UDP } from "../../lib/packet/ipv4.js";
import { formatOf, IP_IN_IP, type TunnelFormat } from "../../lib/packet/tunnel.js";
import { FROM_MUX, type HostPacket } from "./host-packet.js";
import type { MemberGates } from "./tables/member-gates.js";
import { DONE, type Verdict } from "./verdict.js";

/** MUXes that have probed within this time in ms get a farewell. Each MUX probes at least once a second. */
const PROBER_MS = 15_000;
const PROBERS_MAX = 256;
/** Time in ms for which one MUX's request for IP-in-IP overrides the other MUXes. Exceeds the probe interval. */
const IP_IN_IP_MS = 6_000;
/** Number of copies of a farewell, since one may be lost. */
const FAREWELLS = 2;
/** Minimum interval in ms at which reports that have not changed are repeated. */
const REPEAT_MS = 800;
/** Time in ms for which a MUX may rely on reports, and therefore gets their changes. It expires them after 3.5 s. */
const RELIED_MS = 4_000;
/** Maximum number of members reported as down to a MUX of version 0.3.0, which needs one packet for each. */
const DOWN_MEMBERS_MAX = 64;
const NO_MEMBERS: readonly PoolMember[] = [];

interface Prober {
  readonly probe: HostProbeMessage;
  readonly own: Int32Array;
  readonly mux: Int32Array;
  readonly format: TunnelFormat;
  readonly atMs: number;
  /** Version of the health reports that this MUX last got, and when they were sent, in ms. */
  version: number;
  toldAtMs: number;
  /** Time in ms at which this MUX was last sent reports on all members. */
  toldAllAtMs: number;
}

export class HostAnswers {
  /** Mark of this process, `PROCESS_MARK_BYTES` long. It changes with the boot id. */
  agentMark: Uint8Array;
  /** Number of MUX processes that have begun to probe this host. Each new one needs the reports of pinned flows. */
  newcomers = 0;
  /** MUXes that have probed this host, by the mark of their process, the latest one last. */
  readonly #probers = new Map<string, Prober>();
  #answered = 0;
  #probedAtMs = -Infinity;
  #format: TunnelFormat = IP_IN_IP;
  /** Time in ms at which a MUX last asked for IP-in-IP between hosts. */
  #ipInIpAtMs = -Infinity;
  /** Members that were last reported as down. `#reportedAtMs`: the time of that report. */
  #reported = NO_MEMBERS;
  #reportedAtMs = -Infinity;
  readonly #gates: MemberGates;
  readonly #isReported: () => boolean;

  constructor(
    gates: MemberGates,
    agentMark: Uint8Array = new Uint8Array(PROCESS_MARK_BYTES),
    isReported: () => boolean = () => true,
  ) {
    this.#gates = gates;
    this.#isReported = isReported;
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

  /** Tunnel format for this host's own packets. The MUXes choose it, since they test what the network carries. */
  get format(): TunnelFormat {
    return this.#format;
  }

  /** True if a MUX would count a message `OPENED_FLOWS` as forged. */
  hasOlderMux(nowMs: number): boolean {
    return this.#probers.values().some(({ probe, atMs }) => nowMs - atMs < PROBER_MS && !readsOpenedFlows(probe));
  }

  /** Returns the members that MUXes currently avoid because this host has reported them as down. */
  reportedDown(nowMs: number): readonly PoolMember[] {
    return nowMs - this.#reportedAtMs < RELIED_MS ? this.#reported : NO_MEMBERS;
  }

  /** Handles a decapsulated packet to `HOST_PROBE_ADDRESS`. */
  answer({ batch, outer, inner, origin }: HostPacket, nowMs: number, out: PacketBatch): Verdict {
    if (origin !== FROM_MUX) return DROP.unknown_encapsulator;
    const isToUs = inner.protocol === PROTOCOL_UDP && inner.destinationPort === HOST_PROBE_PORT;
    const bytes = inner.offset + inner.totalBytes - inner.payloadOffset;
    const probe = isToUs ? readHostProbe(batch.arena, inner.payloadOffset, bytes) : null;
    if (probe?.kind !== HOST_PROBE) return DROP.no_endpoint;
    if (probe.members !== undefined) {
      for (const { poolId, term, verdict } of probe.members)
        if (term !== null) this.#gates.hear(poolId, term, verdict === TERM_WAITS);
      return DONE;
    }
    const mux = Int32Array.of(outer.source0, outer.source1, outer.source2, outer.source3);
    const own = Int32Array.of(outer.destination0, outer.destination1, outer.destination2, outer.destination3);
    const key = probe.muxMark.join();
    const { version = -1, toldAtMs = -Infinity, toldAllAtMs = -Infinity } = this.#probers.get(key) ?? {};
    if (!this.#probers.delete(key)) this.newcomers++;
    const format = formatOf(outer);
    const prober: Prober = { probe, own, mux, format, atMs: nowMs, version, toldAtMs, toldAllAtMs };
    this.#probers.set(key, prober);
    this.#followFormat(formatAmongHosts(probe), nowMs);
    const [oldest] = this.#probers.keys();
    if (this.#probers.size > PROBERS_MAX && oldest !== undefined) this.#probers.delete(oldest);
    this.#probedAtMs = nowMs;
    const isSent = appendHostProbe(out, { ...probe, kind: HOST_ANSWER, agentMark: this.agentMark }, own, mux, format);
    if (!isSent) return DROP.output_full;
    this.#answered++;
    const wantsAll = asksForMembers(probe) || !this.#isReported();
    const isDue = nowMs - toldAtMs >= REPEAT_MS || (wantsAll && nowMs - toldAllAtMs >= REPEAT_MS);
    if (isDue) this.#tell(prober, wantsAll, nowMs, out);
    return DONE;
  }

  /** Sends changed reports to the MUXes that rely on them. Call it with every tick. */
  tick(nowMs: number, out: PacketBatch): void {
    for (const prober of this.#probers.values())
      if (prober.version !== this.#gates.version && nowMs - prober.atMs < RELIED_MS)
        this.#tell(prober, false, nowMs, out);
  }

  #tell(prober: Prober, wantsAll: boolean, nowMs: number, out: PacketBatch): void {
    const { probe, own, mux, format } = prober;
    const { version } = this.#gates;
    // At a MUX a report overrides the Managers' view until it expires, so every change in that time must be sent.
    const ofAll = wantsAll || (prober.version !== version && nowMs - prober.toldAllAtMs < RELIED_MS);
    prober.version = version;
    if (!ofAll && this.#gates.size === 0) return;
    prober.toldAtMs = nowMs;
    const reports = this.#gates.reports(ofAll);
    const down = reports.filter(({ verdict }) => verdict !== null && verdict !== "passing");
    if (ofAll) [this.#reported, this.#reportedAtMs, prober.toldAllAtMs] = [down, nowMs, nowMs];
    const messages = readsMembers(probe)
      ? withMembers({ ...probe, kind: HOST_MEMBERS, sequence: version, agentMark: this.agentMark }, reports)
      : down.slice(0, asksForMembers(probe) ? DOWN_MEMBERS_MAX : 0).map((member) => memberDownMessage(probe, member));
    for (const message of messages) appendHostProbe(out, message, own, mux, format);
  }

  #followFormat(asked: TunnelFormat | null, nowMs: number): void {
    if (asked === IP_IN_IP) this.#ipInIpAtMs = nowMs;
    if (asked !== null) this.#format = nowMs - this.#ipInIpAtMs < IP_IN_IP_MS ? IP_IN_IP : asked;
  }

  /** Notifies the MUXes that probe this host that the agent is stopping and will restart soon. */
  farewell(nowMs: number, out: PacketBatch): void {
    for (let time = 0; time < FAREWELLS; time++)
      for (const { probe, own, mux, format, atMs } of this.#probers.values())
        if (nowMs - atMs < PROBER_MS)
          appendHostProbe(out, { ...probe, kind: HOST_FAREWELL, agentMark: this.agentMark }, own, mux, format);
  }
}
