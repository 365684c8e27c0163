/**
 * Bursts of outbound flows on a VIP without a limit: when a leader is lost, when a backend has just joined the pool,
 * and at a random time. No flow may wait for a port, let alone be refused.
 *
 * A burst fits into a standing reserve, so that this holds however long the Managers are away. Reserves are small here,
 * because every range costs time. A host is excused in the cases that docs/concepts/snat.md names: while it has no
 * view, and once the entry of one of its backends could not grant the whole reserve.
 */
import type { Agent } from "../../agent/agent.js";
import type { Endpoint } from "../../sandbox/endpoints/endpoint.js";
import { DEMO_POOL, SERVER_PORT } from "../../sandbox/site.js";
import type { IpAddress, Port } from "../../lib/core/brands.js";
import { DROP } from "../../lib/dataplane/drop-reasons.js";
import { OPERATOR_APPLY } from "../../manager/api/methods.js";
import type { CommandBatch } from "../../manager/state/commands/commands.js";
import type { StateMachine } from "../../manager/state/state-machine.js";
import { CALL_MS, Client, type ClientCounters } from "./clients.js";
import type { Orphan } from "./ownership-ledger.js";
import type { SimSite } from "./site.js";
import { mustHold } from "./violation.js";

/** DIPs without a host. With them the site has 40 to 45, whose part of the MUXes' table is a reserve of 256 ports. */
export const SPARE_DIPS = Array.from({ length: 34 }, (_, at) => `10.8.0.${at + 1}`);
const RESERVE_PORTS = 256;
/** 5,000 flows/s at the fabric's 50 ticks a second, for two ticks. */
const FLOWS_PER_TICK = 100;
const BURST_FLOWS = 200;
/** Maximum number of bursts in a world that begin with an election. */
const ELECTION_BURSTS = 2;
/** Number of backends that join the pool while faults occur. */
export const NEWCOMERS = 2;
/** Time in ms for which a flow may wait for a port, and a little more. */
const WAIT_MS = 3_500;
const LOOK_MS = 100;

export interface BurstCounts {
  bursts: number;
  inElections: number;
  ofNewBackends: number;
  /** Number of flows that excused hosts have refused. */
  excused: number;
}

export class Bursts extends Client {
  readonly counts: BurstCounts = { bursts: 0, inElections: 0, ofNewBackends: 0, excused: 0 };
  readonly #running: { readonly backend: Endpoint; readonly to: IpAddress; sent: number }[] = [];
  /** Backends that were sent to the pool and have not had their burst. */
  readonly #newcomers = new Set<Endpoint>();
  /** DIPs that the log has shown with a VIP and a host, with the entry that did. */
  readonly #known = new Map<string, { readonly host: string; readonly index: number }>();
  readonly #excusedHosts = new Set<string>();
  readonly #seen = new WeakMap<Agent, { waited: number; refused: number; withoutViewMs: number }>();
  readonly #seenHosts = new Set<string>();
  #hadLeader = true;
  #nextLookMs = 0;

  constructor(site: SimSite, counters: ClientCounters) {
    super(site, "bursts", counters);
  }

  start(): void {
    const { fabric, plan } = this.site;
    fabric?.add({ tick: () => this.#tick() });
    this.env.clock.setTimer(this.random.below(plan.faultMs), () => this.#begin(this.#anyBackend()));
    this.loop(() => this.#addBackends());
  }

  /** Checks that the newest entry has granted its reserve to each backend that it has let use the VIP. */
  applied({ commands }: CommandBatch, state: StateMachine, orphans: readonly Orphan[]): void {
    for (const { host } of orphans) this.#excusedHosts.add(host);
    const kinds = new Set(commands.map(({ command }) => command.kind));
    if (!kinds.has("register-host") && !kinds.has("apply-objects") && !kinds.has("activate")) return;
    const members = state.object({ kind: "BackendPool", tenant: "default", name: DEMO_POOL });
    if (members === null || members.active === null || !("members" in members.spec)) return;
    for (const { dip: address } of members.spec.members) {
      const dip = state.dipAt("default", address);
      const host = dip === null || dip.hostId === null ? null : state.host(dip.hostId);
      if (dip === null || host === null || this.#known.has(address)) continue;
      this.#known.set(address, { host: host.name, index: state.appliedIndex });
      const blocks = state.snatBlocks({ dip: dip.dipId }).filter((block) => block.state === "owned");
      const ports = blocks.reduce((sum, { count }) => sum + 8 * count, 0);
      if (ports >= 2 * RESERVE_PORTS) continue;
      // The entry may also have ended the reason.
      const mayLack =
        host.isExpired || kinds.has("renew-hosts") || kinds.has("join-mux") || this.#excusedHosts.has(host.name);
      const hasMux = state.muxes().some((mux) => mux.state === "live");
      const mayGrant = hasMux && state.unsettledEpoch() === null;
      mustHold(mayLack || !mayGrant, "a new backend has ports", () => `${address} owns ${ports} after its entry`);
      this.#excusedHosts.add(host.name);
    }
  }

  /** A backend that is newer than the backup gets no ports for two minutes, if it has none yet. */
  rolledBack(backupIndex: number): void {
    for (const { host, index } of this.#known.values()) if (index > backupIndex) this.#excusedHosts.add(host);
  }

  async #addBackends(): Promise<void> {
    const { fabric, plan } = this.site;
    const backends = fabric?.backends ?? [];
    const nextOrigin = this.origins();
    for (let sequence = 1; sequence <= NEWCOMERS; sequence++) {
      await this.pause(this.random.below(Math.floor(plan.faultMs / NEWCOMERS)));
      const members = backends.slice(0, backends.length - NEWCOMERS + sequence);
      const pool = {
        metadata: { name: DEMO_POOL },
        backendPool: { members: members.map(({ address }) => ({ dip: address })) },
      };
      const request = { origin: nextOrigin(), objects: [pool] };
      this.#newcomers.add(members.at(-1)!); // a site has more backends than newcomers
      await this.untilAnswered((channel) => channel.call(OPERATOR_APPLY, request, { deadlineMs: CALL_MS }));
    }
  }

  #tick(): void {
    const hasLeader = this.site.leading() !== null;
    if (this.#hadLeader && !hasLeader && this.counts.inElections < ELECTION_BURSTS) {
      this.counts.inElections++;
      this.#begin(this.#anyBackend());
    }
    this.#hadLeader = hasLeader;
    for (const backend of this.#newcomers) {
      if (!this.#hasVip(backend)) continue;
      this.#newcomers.delete(backend);
      this.counts.ofNewBackends++;
      this.#begin(backend);
    }
    for (const burst of this.#running) {
      const { backend, to } = burst;
      for (const end = Math.min(BURST_FLOWS, burst.sent + FLOWS_PER_TICK); burst.sent < end; burst.sent++) {
        const sourcePort = (10_000 + burst.sent) as Port;
        backend.sendUdp(
          { source: backend.address, sourcePort, destination: to, destinationPort: SERVER_PORT },
          NOTHING,
        );
      }
    }
    if (this.site.world.nowMs >= this.#nextLookMs) this.#look();
  }

  /** Each burst has a destination of its own, which does not answer. */
  #begin(backend: Endpoint): void {
    this.#running.push({ backend, to: `192.0.2.${100 + this.counts.bursts++}` as IpAddress, sent: 0 });
  }

  #anyBackend(): Endpoint {
    const backends = this.site.fabric?.backends ?? [];
    return backends[this.random.below(backends.length - NEWCOMERS)]!; // below length
  }

  #hasVip({ address }: Endpoint): boolean {
    const at = this.site.layout.hosts.findIndex(({ backends }) => backends.some(({ dip }) => dip === address));
    const items = [...(this.site.agents[at]?.unit?.dataplane.tables.items() ?? [])];
    const dip = items.find((item) => item.kind === "dip" && item.address === address);
    return dip?.kind === "dip" && items.some((item) => item.kind === "outbound" && item.dipId === dip.dipId);
  }

  #look(): void {
    const { nowMs } = this.site.world;
    this.#nextLookMs = nowMs + LOOK_MS;
    for (const { name, unit, ready } of this.site.agents) {
      if (unit === null || !ready) continue;
      // An agent may start and get its view between two looks.
      const hasRestarted = !this.#seen.has(unit) && this.#seenHosts.has(name);
      this.#seenHosts.add(name);
      const before = this.#seen.get(unit) ?? { waited: 0, refused: 0, withoutViewMs: -Infinity };
      const { snatWaited: waited, inForce } = unit.status();
      const { drops } = unit.dataplane;
      const refused = drops[DROP.snat_hold_expired]! + drops[DROP.snat_hold_full]!;
      const withoutViewMs = inForce.index === 0 ? nowMs : before.withoutViewMs;
      this.#seen.set(unit, { waited, refused, withoutViewMs });
      if (hasRestarted || this.#excusedHosts.has(name) || nowMs - withoutViewMs <= WAIT_MS) {
        this.counts.excused += refused - before.refused;
        continue;
      }
      const what = (): string => `on ${name}, ${waited - before.waited} waited and ${refused - before.refused} failed`;
      mustHold(refused === before.refused, "no flow is refused while a VIP without a limit has free ports", what);
      mustHold(waited === before.waited, "no flow waits for the Managers", what);
    }
  }
}

const NOTHING = new Uint8Array(0);
