/**
 * Order in which a change reaches its receivers. Hosts get additions before MUXes do, and MUXes drop removals before
 * hosts do. For port ranges it is the opposite: a host gets its range when all MUXes can forward its replies. The tests
 * read the tables of real MUXes and agents, item by item, in the order in which they came into force.
 */
import { afterEach, describe, expect, it } from "vitest";
import type { TableDelta } from "../../lib/dataplane/contract.js";
import { type HostChange, type HostItem, hostItemKey } from "../../lib/dataplane/host-items.js";
import { MEMBER_DOWN, type MuxChange, type MuxItem, muxItemKey } from "../../lib/dataplane/mux-items.js";
import { SHORT_QUARANTINE_MS } from "../../manager/state/snat/quarantine.js";
import type { ApiObject } from "../../sandbox/control/manager-api.js";
import { BACKEND_PORT } from "../../sandbox/site.js";
import { destination, MUXES, poolObject, ruleObject, vipObject, WholeSite } from "./whole-site.js";

const VIP = "203.0.113.10";
const HOSTS = [["10.0.1.1"], ["10.0.2.1"], ["10.0.3.1"]];
const HOST_COUNT = HOSTS.length;
const DIPS = HOSTS.flat();
const web = (dips: readonly string[]) => poolObject("web", dips);
const webVip = (...rules: readonly string[]) => vipObject("web", VIP, { rules: rules.map((rule) => ruleObject(rule)) });
const HTTP = `tcp/80 -> web:${BACKEND_PORT}`;

interface Seen {
  readonly who: "mux" | "host";
  readonly receiver: number;
  readonly key: string;
  /** Null: the item was removed. */
  readonly item: MuxItem | HostItem | null;
  readonly atMs: number;
}

/** Records everything that comes into force anywhere, in order. */
class Order {
  readonly #site: WholeSite;
  #seen: Seen[] = [];

  constructor(site: WholeSite) {
    this.#site = site;
    site.muxes.forEach((mux, receiver) => this.#watch("mux", receiver, mux.dataplane.tables, muxItemKey));
    site.agents.forEach((agent, receiver) => this.#watch("host", receiver, agent.dataplane.tables, hostItemKey));
  }

  #watch<Item extends MuxItem | HostItem, Change extends MuxChange | HostChange>(
    who: Seen["who"],
    receiver: number,
    tables: { apply: (delta: TableDelta<Item, Change>, index: never) => string },
    keyOf: (item: Item) => string,
  ): void {
    const apply = tables.apply.bind(tables);
    tables.apply = (delta, index) => {
      const outcome = apply(delta, index);
      expect(delta.kind, "no receiver lagged so far that it got a whole view").toBe("changes");
      if (delta.kind !== "changes" || outcome !== "in-force") return outcome;
      // Of one key only the last change comes into force: a host replaces a range that it got before its view showed
      // it.
      const last = new Map<string, Item | null>();
      for (const change of delta.changes) {
        const item = change.op === "upsert" ? (change.item as Item) : null;
        last.set(item === null ? (change as { readonly key: string }).key : keyOf(item), item);
      }
      for (const [key, item] of last) this.#seen.push({ who, receiver, key, item, atMs: this.#site.nowMs });
      return outcome;
    };
  }

  forget(): void {
    this.#seen = [];
  }

  /** For each receiver, the index at which it first saw the item. Fails unless there are `count` receivers. */
  places(who: Seen["who"], count: number, matches: (seen: Seen) => boolean): readonly number[] {
    const places = new Map<number, number>();
    this.#seen.forEach((seen, place) => {
      if (seen.who === who && matches(seen) && !places.has(seen.receiver)) places.set(seen.receiver, place);
    });
    expect(places.size, `${who}es that saw it`).toBe(count);
    return [...places.values()];
  }

  when(who: Seen["who"], matches: (seen: Seen) => boolean): readonly number[] {
    return this.#seen.filter((seen) => seen.who === who && matches(seen)).map(({ atMs }) => atMs);
  }

  keys(who: Seen["who"], prefix: string): readonly string[] {
    return [
      ...new Set(this.#seen.filter((one) => one.who === who && one.key.startsWith(prefix)).map(({ key }) => key)),
    ];
  }
}

const there =
  (prefix: string) =>
  ({ key, item }: Seen): boolean =>
    key.startsWith(prefix) && item !== null;
const gone =
  (prefix: string) =>
  ({ key, item }: Seen): boolean =>
    key.startsWith(prefix) && item === null;

function before(first: readonly number[], then: readonly number[], what: string): void {
  expect(Math.max(...first), what).toBeLessThan(Math.min(...then));
}

let site: WholeSite | null = null;

async function start(name: string, ...objects: readonly ApiObject[]): Promise<[WholeSite, Order]> {
  site = await WholeSite.start({ name: `order: ${name}`, hosts: HOSTS }, ...objects);
  return [site, new Order(site)];
}

afterEach(async () => {
  await site?.stop();
  site = null;
});

describe("an addition reaches every host before any MUX, a removal every MUX before any host", () => {
  it("so that a host which hears of a new backend late drops none of its packets", async () => {
    const [here] = await start("traffic", web(DIPS.slice(0, 2)), webVip(HTTP));
    for (const { nodeId } of here.managers.replicas)
      here.world.links.set("host-3", `manager-${nodeId}`, { delayMs: [100, 100] });
    const flows = here.flows({ flows: 500, destinations: [destination(VIP, 80)] });
    await here.apply(web(DIPS));
    await here.untilOpen(flows, 500);
    here.world.links.clearSpecial();
    expect(flows.statistics().spread.size).toBe(HOST_COUNT);
    expect(here.hostDrops()).toEqual({});
  });

  it("a VIP", async () => {
    const [here, order] = await start("VIP", web(DIPS));
    await here.apply(webVip(HTTP));
    before(
      order.places("host", HOST_COUNT, there("endpoint/1/6/80/")),
      order.places("mux", MUXES, there("vip/1")),
      "the VIP comes",
    );
    order.forget();
    await here.delete({ kind: "Vip", name: "web" });
    before(
      order.places("mux", MUXES, gone("vip/1")),
      order.places("host", HOST_COUNT, gone("endpoint/1/6/80/")),
      "the VIP goes",
    );
  });

  it("a rule", async () => {
    const [here, order] = await start("rule", web(DIPS), webVip(HTTP));
    await here.apply(webVip(HTTP, "tcp/443 -> web:8443"));
    before(
      order.places("host", HOST_COUNT, there("endpoint/1/6/443/")),
      order.places("mux", MUXES, there("rule/1/6/443")),
      "the rule comes",
    );
    order.forget();
    await here.apply(webVip(HTTP));
    before(
      order.places("mux", MUXES, gone("rule/1/6/443")),
      order.places("host", HOST_COUNT, gone("endpoint/1/6/443/")),
      "the rule goes",
    );
  });

  it("a member of a pool", async () => {
    const [here, order] = await start("member", web(DIPS.slice(1)), webVip(HTTP));
    const members = (count: number) => (seen: Seen) => seen.item?.kind === "pool" && seen.item.members.length === count;
    await here.apply(web(DIPS));
    before(
      order.places("host", 1, there("endpoint/1/6/80/")),
      order.places("mux", MUXES, members(HOST_COUNT)),
      "the member comes",
    );
    order.forget();
    await here.apply(web(DIPS.slice(1)));
    before(
      order.places("mux", MUXES, members(HOST_COUNT - 1)),
      order.places("host", 1, gone("endpoint/1/6/80/")),
      "the member goes",
    );
  });

  it("at once: no replica that informs hosts and operators waits for the leader's next heartbeat", async () => {
    const [here] = await start("at once", web(DIPS), webVip(HTTP));
    /** Time in ms at which the last replica knew that the log index is in force. */
    const knownAtMs = new Map<number, number>();
    for (const { nodeId } of here.managers.replicas) {
      const { muxSafeIndex } = here.managers.manager(nodeId);
      muxSafeIndex.onAdvance(() => knownAtMs.set(muxSafeIndex.value, here.nowMs));
    }
    const took: number[] = [];
    for (let port = 1_001; port <= 1_010; port++) {
      await here.advance(137);
      const fromMs = here.nowMs;
      const before = Math.max(...knownAtMs.keys(), 0);
      await here.apply(webVip(HTTP, `tcp/${port} -> web:8443`));
      const [, second = 0] = [...knownAtMs.keys()].filter((index) => index > before); // a change has two entries
      took.push(Math.round(knownAtMs.get(second)! - fromMs));
    }
    expect(Math.max(...took), `ms until all replicas know that it is in force: ${took.join(", ")}`).toBeLessThan(15);
  });

  it("also when a host acknowledges slowly, up to the time limit of the Managers", async () => {
    const [here, order] = await start("slow host", web(DIPS), webVip(HTTP));
    here.world.pause("host-2");
    const applied = here.apply(webVip(HTTP, "tcp/443 -> web:8443"));
    await here.advance(250);
    expect(order.keys("mux", "rule/1/6/443"), "no MUX uses what a host does not know").toEqual([]);
    here.world.resume("host-2");
    await applied;
    before(
      order.places("host", HOST_COUNT, there("endpoint/1/6/443/")),
      order.places("mux", MUXES, there("rule/1/6/443")),
      "the rule comes",
    );
  });

  // Hosts get nothing that a live MUX lacks. Until the silent MUX is declared lost, they cannot know the items, and no
  // MUX may send them such packets.
  it("also while a MUX is silent and not yet declared lost", async () => {
    const [here, order] = await start("silent MUX", web(DIPS), webVip(HTTP));
    here.world.pause("mux-8");
    const applied = here.apply(webVip(HTTP, "tcp/443 -> web:8443"));
    await here.advance(2_000);
    expect(order.keys("host", "endpoint/1/6/443/"), "hosts cannot be told").toEqual([]);
    expect(order.keys("mux", "rule/1/6/443"), "so no MUX uses it").toEqual([]);
    await applied;
    before(
      order.places("host", HOST_COUNT, there("endpoint/1/6/443/")),
      order.places("mux", MUXES - 1, there("rule/1/6/443")),
      "the rule comes",
    );
    here.killMux(8);
  });
});

describe("port ranges", () => {
  it("reach a host after all MUXes have them, and leave its view after all MUXes dropped them; a rule on them comes last", async () => {
    const [here, order] = await start("range", web(DIPS));
    const outbound = { pools: ["web"], maxPorts: 64 };
    const vip = (...rules: readonly string[]) =>
      vipObject("web", VIP, { rules: rules.map((rule) => ruleObject(rule)), outbound });
    await here.apply(vip(HTTP));
    await here.world.runUntil(() => order.keys("host", "range/1/6/").length >= HOST_COUNT, 5_000, "each has ports");
    await here.advance(500);
    const ranges = order.keys("host", "range/1/6/").map((key) => key.slice("range/1/6/".length));
    expect(ranges.length).toBeGreaterThanOrEqual(HOST_COUNT);
    for (const range of ranges)
      before(
        order.places("mux", MUXES, there(`snat/1/6/${range}`)),
        order.places("host", 1, there(`range/1/6/${range}`)),
        `range ${range} is granted`,
      );

    const wanted = Number(ranges[0]);
    const port = wanted * 8 + 3;
    await here.apply(vip(HTTP, `tcp/${port} -> web:9000`));
    await here.advance(130_000);
    const released = order.places("mux", MUXES, gone(`snat/1/6/${wanted}`));
    before(released, order.places("host", 1, gone(`range/1/6/${wanted}`)), "the range goes");
    const ruled = order.places("mux", MUXES, there(`rule/1/6/${port}`));
    before(released, ruled, "a rule has the port when SNAT has given it back");
    const rest =
      Math.min(...order.when("mux", there(`rule/1/6/${port}`))) -
      Math.max(...order.when("mux", gone(`snat/1/6/${wanted}`)));
    expect(rest, "and after its quarantine").toBeGreaterThan(SHORT_QUARANTINE_MS - 1_000);
  });
});

describe("a result of a host's health check", () => {
  const HEALTH_CHECK = {
    protocol: "tcp",
    port: BACKEND_PORT,
    intervalSeconds: 1,
    timeoutSeconds: 1,
    unhealthyThreshold: 2,
  };
  const checked = poolObject("web", DIPS, { probe: HEALTH_CHECK });
  const downOn = (here: WholeSite, n: number): readonly number[] =>
    [...here.muxes[n]!.dataplane.tables.items()].flatMap((item) =>
      item.kind === "pool" ? item.members.filter(({ state }) => state === MEMBER_DOWN).map(({ dipId }) => dipId) : [],
    );

  it("is committed and reaches all MUXes: live ones, a disconnected one, and one that starts later", async () => {
    site = await WholeSite.start({ name: "verdict everywhere", hosts: HOSTS }, checked, webVip(HTTP));
    const here = site;
    await here.advance(3_000);
    const downEverywhere = (): number => here.muxes.filter((_, n) => downOn(here, n).length === 1).length;
    expect(downEverywhere()).toBe(0);
    here.killMux(7);
    for (const { nodeId } of here.managers.replicas) here.world.cut("mux-8", `manager-${nodeId}`);
    here.backend(1).unlisten(BACKEND_PORT);
    await here.world.runUntil(() => downEverywhere() === MUXES - 2, 4_000, "six MUXes know");
    expect(downOn(here, 7), "the one that is cut off does not").toEqual([]);
    const reasonAt = (id: number): string => {
      const { state } = here.managers.manager(id);
      const dip = state.dipAt("default", DIPS[0] as never)!.dipId;
      return state.memberHealth(1 as never, dip)?.reason ?? "";
    };
    // MUXes follow the leader, so they can know before a follower has applied the entry
    for (const { nodeId } of here.managers.replicas)
      await here.world.runUntil(() => reasonAt(nodeId).includes("refused"), 1_000, `replica ${nodeId} knows`);
    here.world.heal();
    await here.world.runUntil(() => downOn(here, 7).length === 1, 15_000, "the one that was cut off knows");
    await here.restartMux(7);
    await here.world.runUntil(() => downEverywhere() === MUXES, 15_000, "the one that started later knows");
    expect(new Set(here.muxes.flatMap((_, n) => downOn(here, n))).size, "of the same member").toBe(1);
    const digests = new Set(here.muxes.map(({ dataplane }) => dataplane.tables.digest()));
    await here.advance(500);
    expect(digests.size).toBe(1);
  });
});
