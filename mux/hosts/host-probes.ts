/**
 * [pure] Probes the hosts in the tables of this MUX (`lib/dataplane/host-probe.ts`), and prepares the report for the
 * Managers.
 *
 *     tables: DIPs --> hosts, locators --> probes --> out
 *     answers and farewells <-- in
 *     report() --> Managers: who answers this MUX, who does not
 *
 * Two MUXes report on each host to the Managers. Other MUXes probe it less often, to avoid it themselves if it dies
 * (`host-health.ts`). With 1,000 hosts and 8 MUXes, each MUX sends 250 x 5 + 750 = 2,000 probes of about 90 bytes per
 * second (1.5 Mbit/s) and receives as many answers. A host answers 16 probes per second. Copies in the other tunnel
 * format (`host-tunnel.ts`) add a fifth.
 *
 * A host that is silent here may be reachable from elsewhere. The report therefore says whether any host answers this
 * MUX (`hearsOthers`). While hosts are silent and none has answered lately, the MUX probes more of the others.
 */
import { hex } from "../../lib/core/hex.js";
import {
  type AgentState,
  appendHostProbe,
  HOST_ANSWER,
  HOST_FAREWELL,
  HOST_MEMBER_DOWN,
  HOST_MEMBERS,
  HOST_PROBE,
  hostProbeAt,
  hostProbeBytes,
  hostProbeFormat,
  type HostProbeMessage,
  latenessOf,
  markOfProbe,
  PROCESS_MARK_BYTES,
  memberOf,
  readHostProbe,
  withMembers,
} from "../../lib/dataplane/host-probe.js";
import type { MuxPeerItem } from "../../lib/dataplane/mux-items.js";
import type { PacketBatch } from "../../lib/dataplane/packet-batch.js";
import { probingMuxes } from "../../lib/dataplane/probing-muxes.js";
import { isIpv4Words } from "../../lib/packet/address-words.js";
import { BOTH_FORMATS, preferredFormat, type TunnelFormat, type TunnelFormats } from "../../lib/packet/tunnel.js";
import { HostHealthCollector, type HostHealthOptions } from "./host-health.js";
import { otherFormat } from "./host-tunnel.js";
import { type HostVerdict, ProbedHost, SUSPECT_ROUND_MS } from "./probed-host.js";
import { planTunnels, type TunnelPlan, type TunnelSetting } from "./tunnel-plan.js";

/**
 * Maximum number of locators of one host that are probed in turn. One locator without a route does not make the host
 * silent.
 */
const LOCATORS_MAX = 4;
/** `hearsOthers` is true if a good host has answered within this time in ms. */
const REACH_MS = 500;
const REFERENCES_PER_TICK = 2;
/** Maximum number of packets to one host in a round: two probes, each in both tunnel formats. */
const ROUND_MAX = 4;
/**
 * Probes that are due within this time in ms are sent with the current tick, since ticks come every 100 ms or somewhat
 * later.
 */
const EARLY_MS = SUSPECT_ROUND_MS / 4;

/** The part of the MUX's tables that says where hosts are. */
export interface HostsInTables {
  readonly dips: {
    /** Incremented with every change. */
    readonly generation: number;
    /** Four words per slot. */
    readonly locators: Int32Array;
    visitHosts(visit: (hostId: number, slot: number) => void): void;
  };
  readonly peers: {
    readonly generation: number;
    members(): readonly MuxPeerItem[];
  };
}

export interface HostProbesOptions {
  readonly tables: HostsInTables;
  /** Boot id of this process. The MUX counts as a member of the pool only if its item there has this boot id. */
  readonly bootId: string;
  /** Outer source addresses, four words each. `ipv6` null: hosts with IPv6 locators are not probed. */
  readonly from: { readonly ipv4: Int32Array; readonly ipv6: Int32Array | null };
  /** Random number of `PROCESS_MARK_BYTES`. */
  readonly mark: Uint8Array;
  /** `use` is called with the tunnel formats at the start, and when they change. Default: IP-in-IP. */
  readonly tunnel?: { readonly setting: TunnelSetting; use(plan: TunnelPlan): void };
  /** Default: this MUX collects no host health, and relies on the Managers alone. */
  readonly health?: HostHealthOptions;
}

export interface HostReport {
  readonly hostId: number;
  readonly verdict: HostVerdict;
  /** Marks of the host's agent processes that have answered, as hex digits; newest first. Empty: none ever has. */
  readonly marks: readonly string[];
  /** Tunnel formats in which the host is probed; absent while the host is good. */
  readonly formats?: TunnelFormats;
  /** State of the agent of a good host; absent while the agent works. */
  readonly agent?: AgentState;
}

const LAST_OF_MARK = PROCESS_MARK_BYTES - 1;

export interface HostsReport {
  /** True if a good host has answered within the last 500 ms. If not, the fault may be this MUX's or the network's. */
  readonly hearsOthers: boolean;
  /**
   * Hosts that this MUX reports on, except those whose first probes are in flight, or whose agent is restarting. Also
   * other hosts that have never answered this MUX.
   */
  readonly hosts: readonly HostReport[];
}

export class HostProbes {
  /** Called when the verdict on a host or the state of its agent changes. */
  onChange: () => void = () => undefined;
  /** False while no Manager renews this MUX's lease. Agents are then asked for the health of their members. */
  hasManagers = true;
  readonly #options: HostProbesOptions;
  readonly #health: HostHealthCollector | null;
  readonly #hosts = new Map<number, ProbedHost>();
  #dipsGeneration = -1;
  #peersGeneration = -1;
  #isMember = false;
  #heardAtMs = -Infinity;
  /** Responsive hosts that get extra probes in turn, to test this MUX's own connectivity while others are silent. */
  #references: Iterator<ProbedHost> = [].values();
  #sent = 0;
  #answers = 0;
  readonly #setting: TunnelSetting;
  #plan: TunnelPlan;
  #isPlanStale = false;
  /** Random id of this process in its probes. The last byte is incremented each time the MUX rejoins the pool. */
  #mark: Uint8Array;
  #joinedIndex = 0;

  constructor(options: HostProbesOptions) {
    this.#options = options;
    this.#mark = options.mark;
    this.#health = options.health === undefined ? null : new HostHealthCollector(options.health);
    this.#setting = options.tunnel?.setting ?? "ip-in-ip";
    this.#plan = planTunnels(this.#setting, []);
    options.tunnel?.use(this.#plan);
  }

  /** Changes the mark when the MUX rejoins the pool, so that hosts treat it as new and resend their sticky clients. */
  joinedAt(index: number): void {
    if (this.#joinedIndex !== 0 && index !== this.#joinedIndex)
      this.#mark = this.#mark.map((byte, at) => byte + Number(at === LAST_OF_MARK));
    this.#joinedIndex = index;
  }

  /** Format in which packets of clients go to each host. */
  get formats(): readonly TunnelFormat[] {
    return [...this.#hosts.values()].map((host) => this.#formatTo(host));
  }

  get counts(): { readonly sent: number; readonly answers: number; readonly silent: number; readonly hosts: number } {
    let silent = 0;
    for (const host of this.#hosts.values()) if (host.isOurs && host.isKnown && host.verdict !== "good") silent++;
    return { sent: this.#sent, answers: this.#answers, silent, hosts: this.#hosts.size };
  }

  /** True while a host that counts as good has never answered, or has an agent that is late or absent. */
  get hasLateAgents(): boolean {
    return this.#hosts.values().some((host) => host.verdict === "good" && (!host.isKnown || host.agent !== "working"));
  }

  /** True while all hosts answer all probes. One tick in each round of probes is then enough. */
  get isSettled(): boolean {
    return this.#hosts.values().every((host) => host.isSound);
  }

  /**
   * Appends the probes that are due. Call about every 100 ms; the next call may be `pauseMs` later than that. False:
   * there was no room for all of them; send the batch, and call again.
   */
  tick(nowMs: number, out: PacketBatch, pauseMs = 0): boolean {
    this.#follow(nowMs);
    this.#updatePlan();
    // Without Managers nobody would add this MUX to the pool. Hosts answer it if they still accept its packets.
    if (!this.#isMember && this.hasManagers) return true;
    let isChanged = false;
    let isSuspicious = false;
    let hasRoom = true;
    for (const host of this.#hosts.values()) {
      isSuspicious ||= host.isOurs && host.isSuspect;
      if (nowMs + pauseMs + EARLY_MS < host.nextAtMs) continue;
      hasRoom = out.freePackets >= ROUND_MAX;
      if (!hasRoom) break;
      const { verdict, agent } = host;
      for (let left = host.startRound(nowMs); left > 0; left--) this.#probe(host, out);
      isChanged ||= host.isOurs && (host.verdict !== verdict || host.agent !== agent);
    }
    if (hasRoom && isSuspicious && nowMs - this.#heardAtMs > REACH_MS / 2) this.#probeOthers(out);
    if (isChanged) this.onChange();
    if (hasRoom && this.#health !== null) this.#useHealth(this.#health, nowMs, out);
    return hasRoom;
  }

  /** Updates the host health. Sends the current terms to hosts with outdated ones, until their reports confirm them. */
  #useHealth(health: HostHealthCollector, nowMs: number, out: PacketBatch): void {
    health.tick(this.#hosts, this.hasManagers, nowMs);
    for (const hostId of health.reporters) {
      const terms = health.termsFor(hostId);
      const host = this.#hosts.get(hostId)!; // `health.tick` has deleted the reports of unknown hosts
      const next = terms.length === 0 ? null : this.#nextProbe(host);
      if (next === null) continue;
      for (const message of withMembers(next.probe, terms))
        appendHostProbe(out, message, next.source, next.to, this.#formatTo(host));
    }
  }

  /** Handles answers in the batch, and removes them from it. */
  take(batch: PacketBatch, nowMs: number): void {
    const { view, offsets, lengths, count } = batch;
    let kept = 0;
    for (let index = 0; index < count; index++) {
      const offset = offsets[index]!; // index < count, as below
      const length = lengths[index]!;
      const at = hostProbeAt(view, offset, length);
      if (at >= 0) {
        const message = readHostProbe(batch.arena, at, hostProbeBytes(length));
        this.#heard(message, hostProbeFormat(length), latenessOf(view, at), nowMs);
        continue;
      }
      batch.move(index, kept++);
    }
    batch.count = kept;
    this.#updatePlan();
  }

  report(nowMs: number): HostsReport {
    const hosts: HostReport[] = [];
    const formats = this.#setting === "auto" ? BOTH_FORMATS : this.#plan.ofOthers;
    for (const host of this.#hosts.values()) {
      const { isOurs, isKnown, hostId, verdict, marks, agent } = host;
      if ((isOurs || !isKnown) && verdict !== "good") hosts.push({ hostId, verdict, marks, formats });
      else if (isOurs && isKnown && !host.awaitsSuccessor(nowMs))
        hosts.push({ hostId, verdict, marks, ...(agent === "working" ? {} : { agent }) });
    }
    return { hearsOthers: this.#hearsGoodHost(nowMs), hosts };
  }

  #hearsGoodHost(nowMs: number): boolean {
    const good = this.#hosts.values().filter(({ isKnown, verdict }) => isKnown && verdict === "good");
    return good.some(({ heardAtMs }) => nowMs - heardAtMs <= REACH_MS);
  }

  /** The next probe of the host with its outer addresses; null: the host has no locator. */
  #nextProbe(host: ProbedHost): { probe: HostProbeMessage; source: Int32Array; to: Int32Array } | null {
    const to = host.nextLocator;
    if (to === null) return null;
    const { from } = this.#options;
    const source = isIpv4Words(to[0]!, to[1]!, to[2]!) ? from.ipv4 : from.ipv6; // four words
    if (source === null) return null; // never happens: such locators are not stored
    const { hostId, nextSequence: sequence } = host;
    const agentMark = markOfProbe(this.#plan.amongHosts, !this.hasManagers);
    return { probe: { kind: HOST_PROBE, hostId, sequence, muxMark: this.#mark, agentMark }, source, to };
  }

  /** Appends the host's next probe to `out`. If there is no room, the probe counts as neither sent nor lost. */
  #probe(host: ProbedHost, out: PacketBatch): void {
    const next = this.#nextProbe(host);
    if (next === null) return;
    const { probe, source, to } = next;
    const format = this.#formatTo(host);
    if (!appendHostProbe(out, probe, source, to, format)) return;
    const wantsTwin = this.#setting === "auto" && (host.isSuspect || host.tunnel.wantsTwin(probe.sequence));
    const hasTwin = wantsTwin && appendHostProbe(out, probe, source, to, otherFormat(format));
    host.probed();
    host.tunnel.probed(hasTwin);
    this.#sent += hasTwin ? 2 : 1;
  }

  #formatTo({ tunnel }: ProbedHost): TunnelFormat {
    return preferredFormat(tunnel.formats ?? this.#plan.ofOthers);
  }

  #updatePlan(): void {
    if (!this.#isPlanStale) return;
    this.#isPlanStale = false;
    this.#plan = planTunnels(this.#setting, this.#hosts.values());
    this.#options.tunnel?.use(this.#plan);
  }

  #noteFormat(host: ProbedHost, format: TunnelFormat, sequence: number): void {
    const { tunnel } = host;
    const other = otherFormat(format);
    const [formats, lacked] = [tunnel.formats, tunnel.lacks(other)];
    tunnel.answered(format, (host.sequence - sequence) >>> 0);
    this.#isPlanStale ||= tunnel.formats !== formats || tunnel.lacks(other) !== lacked;
  }

  #probeOthers(out: PacketBatch): void {
    for (let left = REFERENCES_PER_TICK; left > 0; left--) {
      const next = this.#references.next();
      if (next.done === true) {
        this.#references = [...this.#hosts.values()].filter((host) => !host.isSuspect && host.isKnown).values();
        return;
      }
      this.#probe(next.value, out);
    }
  }

  #heard(message: HostProbeMessage | null, format: TunnelFormat, lateMs: number | null, nowMs: number): void {
    if (message?.muxMark.every((byte, index) => index === LAST_OF_MARK || byte === this.#mark[index]) !== true) return;
    const host = this.#hosts.get(message.hostId);
    if (host === undefined) return;
    const mark = hex(message.agentMark);
    if (message.kind === HOST_FAREWELL) host.farewell(mark, nowMs);
    if (message.kind === HOST_MEMBERS) this.#health?.membersHeard(message, nowMs);
    if (message.kind === HOST_MEMBER_DOWN) this.#health?.memberIsDown(host.hostId, memberOf(message), nowMs);
    if (message.kind !== HOST_ANSWER) return;
    this.#answers++;
    this.#heardAtMs = nowMs;
    this.#noteFormat(host, format, message.sequence);
    if (format !== this.#formatTo(host)) {
      // This answer is to the probe's copy in the other tunnel format, which the packets of clients do not use.
      if (host.isSuspect) host.nextAtMs = Math.min(host.nextAtMs, nowMs + SUSPECT_ROUND_MS);
      return;
    }
    const before = host.verdict;
    host.answered(message.sequence, mark, nowMs, lateMs);
    if (host.isOurs && host.verdict !== before) this.onChange();
  }

  /** Reads changes of hosts and of the pool from the tables. */
  #follow(nowMs: number): void {
    const { tables, bootId } = this.#options;
    const { dips, peers } = tables;
    if (this.#dipsGeneration === dips.generation && this.#peersGeneration === peers.generation) return;
    if (this.#dipsGeneration !== dips.generation) this.#followDips();
    this.#dipsGeneration = dips.generation;
    this.#peersGeneration = peers.generation;
    const members = peers.members();
    const muxIds = members.map(({ muxId }) => muxId);
    const self = members.find((member) => member.bootId === bootId)?.muxId ?? 0;
    this.#isMember = self !== 0;
    for (const host of this.#hosts.values()) {
      const isOurs = probingMuxes(host.hostId, muxIds).includes(self);
      if (isOurs && !host.isOurs) host.nextAtMs = nowMs;
      host.isOurs = isOurs;
    }
  }

  #followDips(): void {
    const { tables, from } = this.#options;
    const found = new Map<number, Int32Array[]>();
    tables.dips.visitHosts((hostId, slot) => {
      const locators = found.getOrInsertComputed(hostId, () => []);
      if (locators.length === LOCATORS_MAX) return;
      const locator = tables.dips.locators.slice(slot * 4, slot * 4 + 4);
      if (locators.some((known) => known.every((word, at) => word === locator[at]))) return; // DIPs may share one
      if (from.ipv6 !== null || isIpv4Words(locator[0]!, locator[1]!, locator[2]!)) locators.push(locator);
    });
    this.#isPlanStale ||=
      found.size !== this.#hosts.size || [...found.keys()].some((hostId) => !this.#hosts.has(hostId));
    for (const hostId of this.#hosts.keys()) if (!found.has(hostId)) this.#hosts.delete(hostId);
    for (const [hostId, locators] of found) {
      const host = this.#hosts.getOrInsertComputed(hostId, () => new ProbedHost(hostId));
      host.locators = locators;
    }
  }
}
