/**
 * A site in one process: the replicated state machine of the Managers, eight MUXes behind an ECMP router, and a host
 * per backend, with the product's data planes. Backends have a small TCP. Changes are distributed in the product's
 * order: MUXes get them at once, agents get what every live MUX has in force, and a change is activated when agents
 * have it.
 */
import { expect } from "vitest";
import { formatIpv4 } from "../../lib/core/address.js";
import type { DipId, HostId, IpAddress, Ipv4, LogIndex, Port } from "../../lib/core/brands.js";
import { createRandom, type Random } from "../../lib/core/random.js";
import type { HostChange } from "../../lib/dataplane/host-items.js";
import type { MuxChange } from "../../lib/dataplane/mux-items.js";
import { PacketBatch, WIRE_LINK } from "../../lib/dataplane/packet-batch.js";
import { type AgentDataplane, createAgentDataplane } from "../../agent/dataplane/agent-dataplane.js";
import { RouterModel } from "../../sandbox/router-model.js";
import type { AppliedBatch } from "../../manager/state/commands/results.js";
import { createMuxDataplane, type MuxDataplane } from "../../mux/dataplane/mux-dataplane.js";
import { IPV4_DESTINATION, IPV4_HEADER_BYTES, IPV4_SOURCE } from "../../lib/packet/ipv4.js";
import { TCP_FLAGS, TCP_SYN } from "../../lib/packet/tcp.js";
import { pool, Site as State, vip } from "../manager/state/fixture.js";
import { healthCheckSpec } from "../manager/state/specs.js";
import { packetsOf, SEED, tcp } from "../packet/packet-kit.js";

const VIP = "203.0.113.10" as IpAddress;
const MUXES = 8;
/** Number of backends, including those of the pool. */
const BACKENDS = 40;
const PORT = 8_080 as Port;
const TCP_FLAGS_AT = IPV4_HEADER_BYTES + TCP_FLAGS;

export interface SiteOptions {
  /** False gives hosts no table of the pool, as before the second chance existed. */
  readonly secondChance: boolean;
}

interface Flow {
  readonly client: string;
  broken: boolean;
}

/** Backend n has the address 10.0.0.n, which is also its locator, and is alone on its host n. */
export class PoolSite {
  readonly flows: Flow[] = [];
  /** Number of packets from host to host. */
  passes = 0;
  /** Maximum number of hosts that passed on one segment. */
  passesMax = 0;
  readonly agents: readonly AgentDataplane[];
  readonly #secondChance: boolean;
  readonly #state = new State();
  readonly #router = new RouterModel({ ecmp: "plain", hashSeed: 7, holdTimeMs: 1_000, routes: new Map() });
  readonly #muxes = new Map<string, MuxDataplane>();
  readonly #laggingMuxes = new Map<string, MuxChange[]>();
  /** Index that each live MUX has in force. */
  readonly #indexOf = new Map<string, number>();
  /** Changes for agents, in order, each to be sent once every live MUX has it in force. */
  readonly #forAgents: {
    readonly index: number;
    readonly agent: AgentDataplane;
    readonly changes: readonly HostChange[];
  }[] = [];
  #areAgentsLagging = false;
  /** Index of a change that MUXes do not use yet. */
  #preparedIndex: number | null = null;
  /** Flows that each backend knows. */
  readonly #known = Array.from({ length: BACKENDS }, () => new Set<string>());
  #nowMs = 1_000;
  readonly #batch = new PacketBatch();
  readonly #out = new PacketBatch();

  constructor({ secondChance }: SiteOptions, members: readonly string[]) {
    this.#secondChance = secondChance;
    const random = createRandom(SEED);
    this.agents = Array.from({ length: BACKENDS }, () =>
      createAgentDataplane({
        random: random.fork(),
        layout: {
          dips: 4,
          counters: 16,
          endpoints: 16,
          ranges: 8,
          flows: 2_048,
          held: 4,
          heldPerDip: 4,
          owners: 256,
          outbounds: 4,
          rules: 64,
          fragments: 64,
          heldFragments: 4,
          endedFlows: 64,
        },
      }),
    );
    for (let mux = 1; mux <= MUXES; mux++) {
      const address = `192.0.2.${mux}` as IpAddress;
      const layout = { trustedFlows: 4_096, untrustedFlows: 4_096, vips: 8, rules: 8, pools: 8, dips: 64 };
      const small = { ...layout, snatRanges: 8, nats: 8, members: 256, fragments: 8, heldFragments: 4 };
      this.#muxes.set(`mux-${mux}`, createMuxDataplane({ address, layout: small }));
      this.#announce(`mux-${mux}`, true);
    }
    this.#do(() => this.#state.bootstrap());
    for (let mux = 1; mux <= MUXES; mux++) this.#do(() => this.#state.join(`mux-${mux}`, `192.0.2.${mux}`));
    for (let n = 1; n <= BACKENDS; n++) this.#do(() => this.#state.register(`host-${n}`, [`10.0.0.${n}`]));
    this.change(members);
    this.#do(() => this.#state.applyObjects(vip("web", VIP, { rules: [`tcp/80 -> web:${PORT}`] })));
    this.#do(() => this.#state.activate());
  }

  // ---- changes and faults ----

  /**
   * Sets the pool's members: "10.0.0.3" or "10.0.0.3*50". MUXes use them once none lags behind the first entry of the
   * change. With `thenLags` one begins to lag between the two entries.
   */
  change(members: readonly string[], options: { readonly thenLags?: number } = {}): void {
    const spec = { probe: healthCheckSpec({ protocol: "tcp", port: PORT }) };
    this.#do(() => this.#state.applyObjects(pool("web", members, { maxMembers: BACKENDS, spec })));
    if (options.thenLags !== undefined) this.lag(options.thenLags);
    this.#preparedIndex = this.#state.index;
    this.#advance();
  }

  /** Activates the change although MUXes lag, as the Managers do after some time. */
  goOn(): void {
    this.#preparedIndex = null;
    this.#do(() => this.#state.activate());
  }

  /** Reports the health of backend n. */
  health(n: number, healthy: boolean): void {
    const poolId = [...this.#state.machine.inspect().objects.allPools()][0]!.poolId;
    const transitions = [{ poolId, dipId: this.#state.dipId(`10.0.0.${n}`), healthy, reason: "refused" }];
    const { hostId, incarnation } = this.#state.machine.hostByName(`host-${n}`)!;
    this.#do(() => this.#state.apply({ kind: "report-health", hostId, incarnation, transitions }));
  }

  /** Delays all changes for this MUX. */
  lag(mux: number): void {
    this.#laggingMuxes.set(`mux-${mux}`, []);
  }

  catchUp(mux: number): void {
    const name = `mux-${mux}`;
    const changes = this.#laggingMuxes.get(name) ?? [];
    this.#laggingMuxes.delete(name);
    this.#tellMux(name, changes);
    this.#advance();
  }

  /**
   * Delays all changes for agents. Their views end at what all MUXes have in force, so they then lag behind the MUXes.
   */
  lagAgents(): void {
    this.#areAgentsLagging = true;
  }

  catchUpAgents(): void {
    this.#areAgentsLagging = false;
    this.#advance();
  }

  /** Kills the MUX. The router's hold time has passed, and it is declared lost. */
  kill(mux: number): void {
    const name = `mux-${mux}`;
    this.#muxes.delete(name);
    this.#laggingMuxes.delete(name);
    this.#indexOf.delete(name);
    this.#announce(name, false);
    this.#advance();
  }

  // ---- clients ----

  /** Opens flows. Each sends a further segment, so that its MUX trusts it. */
  open(count: number, random: Random): void {
    for (let i = 0; i < count; i++) {
      const n = this.flows.length;
      const client = `198.51.${100 + (n >> 8)}.${n & 255}:${1_024 + random.below(60_000)}`;
      const flow = { client, broken: false };
      this.flows.push(flow);
      this.#send(flow, "S");
      this.#send(flow, "A");
    }
  }

  /** Sends a segment on every flow. Returns the number of broken flows so far. */
  talk(): number {
    this.#nowMs += 1_000;
    for (const agent of this.agents) agent.tick(this.#nowMs, this.#out);
    for (const flow of this.flows) if (!flow.broken) this.#send(flow, "A");
    return this.flows.filter(({ broken }) => broken).length;
  }

  // ---- log entries ----

  #do(entry: () => unknown): void {
    const before = this.#state.last;
    entry();
    const applied = this.#state.last;
    expect(applied).not.toBe(before);
    this.#follow(applied!);
  }

  #follow({ muxChanges, hostChanges }: AppliedBatch): void {
    for (const name of this.#muxes.keys()) {
      const waiting = this.#laggingMuxes.get(name);
      if (waiting === undefined) this.#tellMux(name, muxChanges);
      else waiting.push(...muxChanges);
    }
    const { index } = this.#state;
    for (const [hostId, changes] of hostChanges) this.#forAgents.push({ index, agent: this.#agentOf(hostId), changes });
    this.#advance();
  }

  /** Sends agents what all live MUXes have in force (`muxSafeIndex`), and then lets MUXes use it. */
  #advance(): void {
    if (this.#areAgentsLagging) return;
    const safe = Math.min(...this.#indexOf.values());
    for (let next = this.#forAgents[0]; next !== undefined && next.index <= safe; next = this.#forAgents[0]) {
      this.#forAgents.shift();
      this.#tellAgent(next.agent, next.changes, next.index);
    }
    if (this.#preparedIndex !== null && this.#preparedIndex <= safe) this.goOn();
  }

  #tellMux(name: string, changes: readonly MuxChange[]): void {
    const index = this.#state.index as LogIndex;
    expect(this.#muxes.get(name)?.tables.apply({ kind: "changes", changes }, index)).toBe("in-force");
    this.#indexOf.set(name, index);
  }

  #tellAgent(agent: AgentDataplane, all: readonly HostChange[], index: number): void {
    const changes = this.#secondChance ? all : all.filter((change) => !isOfSecondChance(change));
    expect(agent.tables.apply({ kind: "changes", changes }, index as LogIndex)).toBe("in-force");
  }

  #agentOf(hostId: HostId): AgentDataplane {
    return this.agents[hostId - 1]!; // hosts are registered in order
  }

  #announce(mux: string, isUp: boolean): void {
    const vips = isUp ? [VIP] : [];
    this.#router.announce({ mux, address: mux, vips, holdTimeMs: 1_000, sequence: 1 }, mux, this.#nowMs);
  }

  // ---- packets ----

  #send(flow: Flow, flags: "S" | "A"): void {
    const packet = tcp(flow.client, `${VIP}:80`, flags);
    const port = this.#router.forward(packet);
    const mux = this.#muxes.get(port?.name ?? "");
    if (mux === undefined) throw new Error("the router knows a MUX that lives");
    this.#fill(packet);
    mux.process(this.#batch, this.#nowMs, this.#out);
    let passes = -1;
    let wasKnown = false;
    for (let onWire = packetsOf(this.#out)[0]; onWire !== undefined; passes++) {
      onWire = this.#atHost(onWire[IPV4_DESTINATION + 3]!, onWire, flow, (known) => (wasKnown = known)); // 10.0.0.n
    }
    this.passes += Math.max(0, passes);
    this.passesMax = Math.max(this.passesMax, passes);
    if (!wasKnown) flow.broken = true;
  }

  /** Packet that the host sends to another host, or null. */
  #atHost(n: number, packet: Uint8Array, flow: Flow, met: (known: boolean) => void): Uint8Array | undefined {
    const agent = this.#agentOf(n as HostId);
    const dipId = this.#state.dipId(`10.0.0.${n}`);
    const out = this.#out;
    this.#fill(packet);
    agent.processFromWire(this.#batch, this.#nowMs, out);
    const packets = packetsOf(out);
    const onWire = packets.filter((_, at) => out.links[at] === WIRE_LINK);
    if (packets.length > 1) throw new Error("a segment stays one");
    for (const segment of packets.filter((_, at) => out.links[at] === dipId)) {
      const isSyn = (segment[TCP_FLAGS_AT]! & TCP_SYN) !== 0;
      if (isSyn) this.#known[n - 1]!.add(flow.client);
      const isKnown = this.#known[n - 1]!.has(flow.client);
      met(isKnown);
      const answer = isSyn ? "SA" : isKnown ? "A" : "R";
      this.#answer(agent, dipId, tcp(`10.0.0.${n}:${PORT}`, flow.client, answer), flow);
    }
    return onWire[0];
  }

  #answer(agent: AgentDataplane, dipId: DipId, packet: Uint8Array, { client }: Flow): void {
    this.#fill(packet);
    agent.processFromBackend(dipId, this.#batch, this.#nowMs, this.#out);
    const [answer] = packetsOf(this.#out);
    if (answer === undefined || formatIpv4(sourceOf(answer)) !== VIP) throw new Error(`no answer to ${client}`);
  }

  #fill(packet: Uint8Array): void {
    this.#batch.clear();
    this.#out.clear();
    this.#batch.append(packet);
  }
}

const sourceOf = (packet: Uint8Array): Ipv4 =>
  new DataView(packet.buffer, packet.byteOffset).getUint32(IPV4_SOURCE) as Ipv4;

const isOfSecondChance = (change: HostChange): boolean =>
  /^(rule|table|owner)\//.test(change.op === "remove" ? change.key : `${change.item.kind}/`);

/** Backends as members of equal weight. */
export const backends = (from: number, count: number): readonly string[] =>
  Array.from({ length: count }, (_, i) => `10.0.0.${from + i}`);
