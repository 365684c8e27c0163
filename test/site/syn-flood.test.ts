/**
 * A SYN flood on one VIP, on virtual time: three Managers, four MUXes, an agent, and a model of the router. Each MUX
 * immediately limits tenants to their shares. The Managers get its reports and withdraw the flooded VIP from all MUXes.
 * Other VIPs are not affected.
 *
 * Without limits and reports the paper's cascade follows: a MUX that forwards far beyond its capacity starves its BGP
 * session, routers move its traffic to the others, and they fail as well.
 */
import { describe, expect, it } from "vitest";
import { createAgent } from "../../agent/agent.js";
import { agentConfig } from "../../agent/config.js";
import type { IpAddress, VipId } from "../../lib/core/brands.js";
import { PacketBatch } from "../../lib/dataplane/packet-batch.js";
import { ManagerApi } from "../../sandbox/control/manager-api.js";
import { RouterModel } from "../../sandbox/router-model.js";
import { muxConfig } from "../../mux/config.js";
import { createMux, type Mux, type MuxParts } from "../../mux/mux.js";
import { RecordingAnnouncer } from "../kit/recording-announcer.js";
import { finishesCleanly } from "../kit/finishes-cleanly.js";
import { testSeed, VirtualWorld } from "../kit/virtual-world.js";
import { tcp } from "../packet/packet-kit.js";
import { CLUSTER_ID, VirtualManagers } from "./virtual-managers.js";
import { siteKernels } from "./virtual-site.js";

const MUXES = 8;
/** Capacity of a MUX in packets per second, scaled down to keep the test fast. */
const CAPACITY = 200;
const FLOOD = 6_400; // per second: four times the capacity of all MUXes
const VICTIM = "203.0.113.10";
const OTHERS = ["203.0.113.11", "203.0.113.12", "203.0.113.13"];
const VIPS = [VICTIM, ...OTHERS];
const DIPS = ["10.0.0.1", "10.0.0.2"];
const STEP_MS = 100;
const RESTORE_SECONDS = 30;
/** A MUX that forwards this multiple of its capacity for this time loses its BGP session. */
const STARVES = 1.5;
const STARVES_MS = 2_000;

interface Member {
  readonly name: string;
  readonly mux: Mux;
  starvedMs: number;
  sentBefore: number;
  isDead: boolean;
}

class Site {
  /** Number of lost segments of the other VIPs' connections. */
  lostOfOthers = 0;
  readonly world: VirtualWorld;
  readonly managers: VirtualManagers;
  readonly #api: ManagerApi;
  readonly #router = new RouterModel({ ecmp: "plain", hashSeed: 3, holdTimeMs: 1_000, routes: new Map() });
  readonly #kernels = siteKernels((env) => this.world.kernelOf(env));
  readonly #members: Member[] = [];
  #stopAgent: () => Promise<void> = () => Promise.resolve();
  #sequence = 1;
  #attacker = 0;
  #steps = 0;
  readonly #batch = new PacketBatch();
  readonly #out = new PacketBatch();

  constructor(name: string) {
    this.world = new VirtualWorld({ seed: testSeed(name), logLevel: "info" });
    this.managers = new VirtualManagers(this.world, { count: 3 });
    this.#api = new ManagerApi(this.world.env("client"), this.managers.apiAddresses);
  }

  async start(packetsPerSecondMax: number): Promise<void> {
    const { world, managers } = this;
    await managers.startAll();
    const agent = createAgent(
      world.env("host-1"),
      agentConfig({
        name: "host-1",
        clusterId: CLUSTER_ID,
        managers: managers.apiAddresses,
        dataFolder: "/data/host-1",
        dips: DIPS.map((dip, i) => ({ address: dip as IpAddress, nic: `host-1:${9_001 + i}` })),
        io: { kind: "fabric", listen: "host-1:8000", router: "router:1", vmListen: "host-1:8001" },
      }),
      { failed: (error) => managers.failures.push(`host-1: ${error.message}`) },
    );
    await world.run(agent.start());
    this.#stopAgent = () => world.run(agent.stop());
    for (let i = 1; i <= MUXES; i++) {
      const name = `mux-${i}`;
      const env = world.env(name);
      const config = muxConfig({
        name,
        clusterId: CLUSTER_ID,
        managers: managers.apiAddresses,
        address: `192.0.2.${i}` as IpAddress,
        packetsPerSecondMax,
        capacity: { rules: 64, snatRanges: 64 },
        io: { kind: "fabric", listen: `${name}:8000`, router: "router:1" },
      });
      const layout = { trustedFlows: 4_096, untrustedFlows: 2_048, vips: 16, members: 64, dips: 64, nats: 16 };
      const kernels = this.#kernels;
      const programs: MuxParts = kernels ? { forwarder: (load) => kernels.ofMux(env, config, load) } : {};
      const mux = createMux(env, config, { announcer: new RecordingAnnouncer(env.clock), layout, ...programs });
      await world.run(mux.start());
      this.#members.push({ name, mux, starvedMs: 0, sentBefore: 0, isDead: false });
    }
    const objects = [
      { metadata: { name: "web" }, backendPool: { members: DIPS.map((dip) => ({ dip })) } },
      ...VIPS.map((address, i) => ({
        metadata: { name: `vip-${i}` },
        vip: {
          address,
          rules: [{ name: "http", protocol: 6, port: 80, pool: "web", backendPort: 80 }],
          overload: { action: "blackhole", restoreAfterSeconds: RESTORE_SECONDS },
        },
      })),
    ];
    await world.runUntil(
      () => this.#members.every(({ mux }) => mux.status().membership === "announcing"),
      10_000,
      "MUXes",
    );
    await world.run(this.#api.apply(this.#api.newSession(), objects, { deadlineMs: 10_000, hedgeMs: 3_000 }));
    await world.runUntil(() => this.announcing(VICTIM) === MUXES, 10_000, "all MUXes announce");
    this.#route();
  }

  async stop(): Promise<void> {
    this.#api.close();
    for (const { mux, isDead } of this.#members) if (!isDead) await this.world.run(mux.stop());
    await this.#stopAgent();
    await this.managers.stopAll();
    expect(this.managers.failures).toEqual([]);
    await finishesCleanly(this.world);
    this.#kernels?.close();
  }

  get dead(): number {
    return this.#members.filter(({ isDead }) => isDead).length;
  }

  /** Number of MUXes that announce the VIP. */
  announcing(vip: string): number {
    return this.#members.filter(({ mux, isDead }) => !isDead && mux.status().announced.includes(vip as IpAddress))
      .length;
  }

  /** Condition as `ananta describe vip` shows it. */
  condition(): string {
    const leader = this.managers.manager(this.managers.leader() ?? 1);
    const vip = leader.state.object({ kind: "Vip", tenant: "default", name: "vip-0" });
    const withdrawal = vip === null ? null : leader.state.withdrawal(1 as VipId);
    return withdrawal?.reason ?? "announced";
  }

  /** Kills the leader's process, waits for another leader, and starts the first one again as a follower. */
  async changeLeader(): Promise<void> {
    const { world, managers } = this;
    const before = managers.leader()!; // there is a leader while nothing fails
    managers.kill(before);
    await world.runUntil(() => managers.leader() !== null, 10_000, "another leader");
    expect(managers.leader()).not.toBe(before);
    await managers.restart(before);
  }

  /** Updates the router's table from the announcers of the MUXes. */
  #route(): void {
    this.#sequence++;
    for (const { name, mux, isDead } of this.#members) {
      const vips = isDead ? [] : mux.status().announced;
      const announcement = { mux: name, address: name, vips, holdTimeMs: 1_000, sequence: this.#sequence };
      this.#router.announce(announcement, name, this.world.nowMs);
    }
  }

  #send(packet: Uint8Array): boolean {
    const port = this.#router.forward(packet);
    if (port === null) return false;
    const { mux } = this.#members.find(({ name }) => name === port.name)!;
    const result = this.#kernels?.muxAt(`${port.name}:8000`).receive(packet) ?? "for the process";
    if (result !== "for the process") return result !== "dropped";
    this.#batch.clear();
    this.#out.clear();
    this.#batch.append(packet);
    mux.dataplane.process(this.#batch, this.world.nowMs, this.#out);
    return this.#out.count === 1;
  }

  /**
   * Runs one step of time: the flood if there is one, and three connections of each other VIP, two of which are old.
   */
  async step(flood: number): Promise<void> {
    await this.world.advance(STEP_MS);
    this.#route();
    for (let i = 0; i < (flood * STEP_MS) / 1_000; i++) {
      const n = this.#attacker++;
      const source = `100.${64 + ((n >> 16) & 63)}.${(n >> 8) & 255}.${n & 255}:${1_024 + (n % 60_000)}`;
      this.#send(tcp(source, `${VICTIM}:80`, "S"));
    }
    const isFirst = this.#steps++ === 0;
    for (const vip of OTHERS) {
      if (!this.#send(tcp("198.51.100.1:40000", `${vip}:80`, isFirst ? "S" : "A"))) this.lostOfOthers++;
      if (!this.#send(tcp("198.51.100.2:40000", `${vip}:80`, isFirst ? "S" : "A"))) this.lostOfOthers++;
      if (!this.#send(tcp(`198.51.100.3:${20_000 + (this.#steps % 20_000)}`, `${vip}:80`, "S"))) this.lostOfOthers++;
    }
    for (const member of this.#members) {
      if (member.isDead) continue;
      const sent = member.mux.dataplane.telemetry.counters().sent.packets;
      const perSecond = ((sent - member.sentBefore) * 1_000) / STEP_MS;
      member.sentBefore = sent;
      member.starvedMs = perSecond > CAPACITY * STARVES ? member.starvedMs + STEP_MS : 0;
      if (member.starvedMs <= STARVES_MS) continue;
      member.isDead = true;
      this.world.crash(member.name, { disk: "process" });
    }
  }
}

describe("a SYN flood on one VIP", () => {
  it("is isolated within five seconds; other VIPs lose nothing, no MUX dies, and the VIP returns", async () => {
    const site = new Site("syn flood");
    await site.start(CAPACITY);
    for (let i = 0; i < 20; i++) await site.step(0);
    const beganAtMs = site.world.nowMs;
    let goneAtMs: number | null = null;
    let backAtMs: number | null = null;
    for (let i = 0; i < 400 && backAtMs === null; i++) {
      await site.step(i < 80 ? FLOOD : 0);
      if (goneAtMs === null && site.announcing(VICTIM) === 0) {
        goneAtMs = site.world.nowMs;
        expect(site.condition()).toMatch(/^overload: \d+ packets\/s on [1-8] overloaded MUXes/);
        for (const other of OTHERS) expect(site.announcing(other)).toBe(MUXES);
      } else if (goneAtMs !== null && site.announcing(VICTIM) === MUXES) backAtMs = site.world.nowMs;
    }
    const isolatedMs = (goneAtMs ?? Infinity) - beganAtMs;
    const restoredMs = (backAtMs ?? Infinity) - (goneAtMs ?? 0);
    expect(isolatedMs).toBeLessThanOrEqual(5_000);
    expect(Math.round(restoredMs / 1_000)).toBe(RESTORE_SECONDS);
    for (let i = 0; i < 20; i++) await site.step(0);
    expect({ lostOfOthers: site.lostOfOthers, dead: site.dead }).toEqual({ lostOfOthers: 0, dead: 0 });
    expect(site.condition()).toBe("announced");
    console.info(
      `flood isolated after ${isolatedMs} ms, restored ${restoredMs} ms later, 0 segments of other VIPs lost`,
    );
    await site.stop();
  });

  // A repeated attacker gains nothing by a change of leader, because the number of withdrawals is in the log.
  it("that returns after a change of leader causes a withdrawal of twice the duration", async () => {
    const site = new Site("flood after a change of leader");
    await site.start(CAPACITY);
    for (let attack = 1; attack <= 3; attack++) {
      for (let i = 0; i < 100 && site.announcing(VICTIM) > 0; i++) await site.step(FLOOD);
      expect(site.announcing(VICTIM)).toBe(0);
      const goneAtMs = site.world.nowMs;
      if (attack === 2) await site.changeLeader();
      for (let i = 0; i < 400 && site.announcing(VICTIM) < MUXES; i++) await site.world.advance(500);
      // Measured from outside, so it includes heartbeats of MUXes and this loop's step.
      const seenMs = site.world.nowMs - goneAtMs;
      const expectedMs = 2 ** (attack - 1) * RESTORE_SECONDS * 1_000;
      expect(seenMs).toBeGreaterThanOrEqual(expectedMs - 1_000);
      expect(seenMs).toBeLessThanOrEqual(expectedMs + 1_500);
      if (attack === 1) await site.changeLeader();
      for (let i = 0; i < 20; i++) await site.step(0);
    }
    await site.stop();
  });

  // Control experiment: it shows that the model can fail, and what the protection prevents.
  it("kills one MUX after another if packets are not dropped and the VIP is not withdrawn", async () => {
    const site = new Site("cascade");
    await site.start(0);
    for (let i = 0; i < 20; i++) await site.step(0);
    for (let i = 0; i < 60; i++) await site.step(FLOOD);
    expect(site.dead).toBe(MUXES);
    expect(site.lostOfOthers).toBeGreaterThan(0);
    await site.stop();
  });
});
