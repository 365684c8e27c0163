/** A client of UDP keeps its port while its member leaves the pool. It stays there until the member is dead. */
import { describe, expect, it } from "vitest";
import { Health } from "../../agent/health/health.js";
import type { PoolId } from "../../lib/core/brands.js";
import { createRandom } from "../../lib/core/random.js";
import { fastpathHostKey } from "../../lib/dataplane/fastpath-message.js";
import type { HostItem } from "../../lib/dataplane/host-items.js";
import { MEMBER_DRAINING, type MuxItem } from "../../lib/dataplane/mux-items.js";
import { PacketBatch } from "../../lib/dataplane/packet-batch.js";
import type { Log } from "../../lib/runtime/env.js";
import * as agentKit from "../agent/dataplane/agent-kit.js";
import { EitherHost } from "../agent/dataplane/either-family.js";
import { healthCheckItem } from "../agent/health/check-kit.js";
import {
  dip,
  dipItem,
  equalMembers,
  MuxBench,
  poolItem,
  SITE,
  siteItem,
  upsert,
  VIP,
} from "../mux/dataplane/mux-kit.js";
import { batchOf, packetsOf, read, SEED, udp } from "../packet/packet-kit.js";

const CLIENT = "198.51.100.7:40000";
const MUX_KEY = new Uint8Array(16).fill(7);
const HEALTH_CHECK = healthCheckItem({ protocol: "udp", port: 53, send: "00", intervalSeconds: 1, timeoutSeconds: 1 });
const QUIET: Log = { debug() {}, info() {}, warn() {}, error() {}, with: () => QUIET };

/** A MUX, and the host of member 1, which has the client's flow. */
class Site {
  /** The backend's reaction to a datagram. */
  backend: "answers" | "refuses" | "is silent" = "answers";
  readonly mux = new MuxBench([
    { ...siteItem, muxKey: MUX_KEY } as MuxItem,
    ...SITE.slice(1),
    { ...dipItem(1), hostId: 1 } as MuxItem,
  ]);
  readonly host: EitherHost;
  readonly health: Health;
  readonly reported: boolean[] = [];

  constructor(isProbed: boolean) {
    const own = { ...agentKit.dipItem(1), fastpathKey: fastpathHostKey(MUX_KEY, 1) } as HostItem;
    this.host = new EitherHost(4, [own, ...agentKit.HOST.slice(1), ...(isProbed ? [HEALTH_CHECK] : [])]);
    this.health = new Health({
      random: createRandom(SEED),
      log: QUIET,
      host: this.host.bench.agent,
      report: (members) => this.reported.push(...members.map(({ healthy }) => healthy)),
    });
    this.mux.change(upsert(poolItem(...equalMembers(1))));
    this.talk(3);
  }

  /** Member 2 replaces member 1, which keeps its endpoint only if it drains with a timeout. */
  replace(drains: boolean): void {
    const left = drains ? [{ dipId: dip(1), weight: 0, state: MEMBER_DRAINING } as const] : [];
    this.mux.change(upsert(poolItem(...left, ...equalMembers(2))));
    this.host.bench.change(agentKit.remove("probe/1/1"), ...(drains ? [] : [agentKit.remove("endpoint/1/17/53/1")]));
  }

  /** The client sends five datagrams per second. Returns the member of the last one. */
  talk(seconds: number): number {
    let member = 0;
    for (let left = seconds * 5; left > 0; left--) {
      const [sent] = this.mux.send(udp(CLIENT, `${VIP}:53`));
      member = sent![19]!; // last byte of the locator
      if (member === 1) this.#deliver(this.host.bench.wire(sent!).toBackend);
      this.pass(200);
    }
    return member;
  }

  pass(ms: number): void {
    const { bench } = this.host;
    this.mux.elapse(ms);
    this.mux.send(...bench.elapse(ms).toWire);
    const healthChecks = new PacketBatch();
    this.health.tick(bench.nowMs, healthChecks);
    this.#deliver(packetsOf(healthChecks));
  }

  #deliver(packets: readonly Uint8Array[]): void {
    const { bench } = this.host;
    for (const packet of this.backend === "is silent" ? [] : packets) {
      const [from, to] = read(packet).flow.split(" > ") as [string, string];
      const answer =
        this.backend === "answers" ? udp(to, from) : this.host.error({ 4: [3, 3], 6: [1, 4] }, agentKit.DIP, packet);
      const out = new PacketBatch();
      bench.agent.processFromBackend(dip(1), batchOf(answer), bench.nowMs, out);
      if (from !== CLIENT) this.health.receive(out, 0, 1, bench.nowMs);
    }
  }
}

describe.each([false, true])("a former member (with a drain timeout: %s)", (drains) => {
  it.each([
    { isProbed: true, death: "is silent" },
    { isProbed: true, death: "refuses" },
    { isProbed: false, death: "refuses" },
  ] as const)("keeps its client until it $death (probe: $isProbed)", ({ isProbed, death }) => {
    const site = new Site(isProbed);
    site.replace(drains);
    expect(site.talk(60)).toBe(1);
    site.backend = death;
    expect(site.talk(5)).toBe(2);
    expect(site.talk(70), "no report of pinned flows brings it back").toBe(2);
    expect(site.reported).not.toContain(false);
    expect(site.health.counters.checkedMembers).toBe(0);
  });

  it("is checked only for as long as it has flows", () => {
    const site = new Site(true);
    site.replace(drains);
    for (let second = 0; second < 135; second++) site.pass(1_000);
    expect(site.health.counters.checkedMembers).toBe(0);
  });
});

it.each([false, true])("a former member keeps its client when the check of another pool fails (left: %s)", (left) => {
  const site = new Site(true);
  site.host.bench.change(
    agentKit.upsert(healthCheckItem({ poolId: 2 as PoolId, intervalSeconds: 1, timeoutSeconds: 1 })),
  );
  site.talk(1);
  site.replace(false);
  if (left) site.host.bench.change(agentKit.remove("probe/2/1"));
  expect(site.talk(30)).toBe(1);
});

it("a client leaves a former member whose host has forgotten the flow sooner than the MUX", () => {
  const site = new Site(false);
  site.replace(false);
  for (let second = 0; second < 130; second++) site.pass(1_000);
  expect(site.talk(1)).toBe(2);
});

it("a client leaves a former member whose agent has restarted without its flows", () => {
  const site = new Site(false);
  site.replace(false);
  site.host.restart(false);
  site.host.bench.change(agentKit.remove("endpoint/1/17/53/1"));
  expect(site.talk(1)).toBe(2);
});

it("a member that takes new flows keeps a client that it has refused", () => {
  const site = new Site(false);
  site.backend = "refuses";
  site.mux.change(upsert(poolItem({ dipId: dip(1), weight: 1 }, { dipId: dip(2), weight: 1_000 })));
  expect(site.talk(5)).toBe(1);
});
