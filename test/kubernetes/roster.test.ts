/** The roster of a node, from an API server in memory and without a controller. */
import { afterEach, describe, expect, it } from "vitest";
import { rosterSchema } from "../../agent/discovery/roster.js";
import { containedIn, merged } from "../../kubernetes/egress/prefixes.js";
import { EGRESS_ADDRESSES } from "../../kubernetes/egress/resources.js";
import { reconcileRoster, type RosterOptions } from "../../kubernetes/node/roster-reconciler.js";
import type { Roster } from "../../kubernetes/node/roster.js";
import type { IpAddress } from "../../lib/core/brands.js";
import { parsePrefix, prefixContains } from "../../lib/core/prefix.js";
import { createRandom } from "../../lib/core/random.js";
import { finishesCleanly } from "../kit/finishes-cleanly.js";
import { testSeed, VirtualWorld } from "../kit/virtual-world.js";
import { egressAddress, mirrorPod, namespace, NAMESPACES, pod, STATIC_POD } from "./egress-resources.js";
import { FakeApi } from "./fake-api.js";
import { node, NODES, PODS, service, SERVICES } from "./resources.js";

const CLUSTER = ["10.244.0.0/23", "192.168.0.2/31"];
const EVERYWHERE = { destinations: ["0.0.0.0/0"], except: CLUSTER };

class Node {
  readonly world = new VirtualWorld({ seed: testSeed("roster") });
  readonly api = new FakeApi();
  readonly rosters: Roster[] = [];
  readonly #end = new AbortController();
  #running = Promise.resolve();

  constructor() {
    for (const n of [0, 1])
      this.api.create(NODES, {
        ...node(`node${n + 1}`, `192.168.0.${n + 2}`),
        spec: { podCIDRs: [`10.244.${n}.0/24`] },
      } as never);
    for (const name of ["default", "shop", "other"]) this.api.create(NAMESPACES, namespace(name));
  }

  async start(options: Partial<RosterOptions> = {}): Promise<void> {
    const env = this.world.env("node1");
    const settings = { loadBalancerClass: "ananta", defaultClass: false, podNetworks: [], internalNetworks: [] };
    const write = async (roster: Roster) => void this.rosters.push(rosterSchema.parse(roster));
    const all = { ...settings, node: "node1", namespace: "ananta", write, ...options };
    this.#running = reconcileRoster(env, this.api.client(env.clock), all, this.#end.signal);
    await this.world.advance(100);
  }

  async stop(): Promise<void> {
    this.#end.abort();
    await this.world.run(this.#running);
    await finishesCleanly(this.world);
  }

  holdOf(identity: string) {
    return this.rosters.at(-1)?.machines[identity]?.hold;
  }
}

describe("the roster", () => {
  let host: Node;
  afterEach(() => host.stop());

  function create(...resources: readonly (readonly [string, { metadata: object }])[]): Node {
    host = new Node();
    for (const [path, resource] of resources) host.api.create(path, resource);
    return host;
  }

  it("holds selected and unknown pods, releases the others, and lists none of other nodes or the host's network", async () => {
    await create(
      [EGRESS_ADDRESSES, egressAddress("shop", "shop")],
      [PODS, pod("shop/web")],
      [PODS, pod("other/job")],
      [PODS, pod("shop/far", { node: "node2" })],
      [PODS, pod("shop/daemon", { hostNetwork: true })],
    ).start();
    expect(host.rosters).toEqual([
      {
        hold: { sources: ["10.244.0.0/24"], ...EVERYWHERE },
        nodes: ["192.168.0.2/31"],
        machines: { job: { name: "other/job", hold: [] }, web: { name: "shop/web", hold: [EVERYWHERE] } },
      },
    ]);
  });

  it("keeps the hold of a static pod whose annotation a later pod copies", async () => {
    await create(
      [EGRESS_ADDRESSES, egressAddress("shop", "shop")],
      [PODS, mirrorPod("shop/static")],
      [PODS, mirrorPod("other/copy")],
    ).start();
    expect(host.rosters[0]?.machines[STATIC_POD]).toEqual({ name: "shop/static", hold: [EVERYWHERE] });
  });

  it("holds nothing without a rule, also if the definition is missing, and notices its installation", async () => {
    create([PODS, pod("shop/web")]).api.missingKinds.add("egressaddresses");
    await host.start();
    expect([host.rosters[0]?.hold.destinations, host.holdOf("web")]).toEqual([[], []]);
    host.api.missingKinds.clear();
    host.api.create(EGRESS_ADDRESSES, egressAddress("shop", "shop"));
    await host.world.runUntil(() => host.holdOf("web")?.length === 1, 6_000, "the hold");
  });

  it.each([
    [{ matchLabels: { app: "web", tier: "front" } }, []],
    [{ matchExpressions: [{ key: "app", operator: "In", values: ["web", "db"] }] }, ["db", "web"]],
    [{ matchExpressions: [{ key: "app", operator: "NotIn", values: ["web"] }] }, ["bare", "db"]],
    [{ matchExpressions: [{ key: "app", operator: "Exists" }], matchLabels: { app: "db" } }, ["db"]],
    [{ matchExpressions: [{ key: "app", operator: "DoesNotExist" }] }, ["bare"]],
    [{ matchExpressions: [{ key: "constructor", operator: "Exists" }] }, []],
  ])("follows the pod selector %j", async (podSelector, held) => {
    await create(
      [EGRESS_ADDRESSES, egressAddress("shop", "shop", { podSelector })],
      [PODS, pod("shop/bare")],
      [PODS, pod("shop/db", { labels: { app: "db" } })],
      [PODS, pod("shop/web", { labels: { app: "web" } })],
    ).start();
    expect(["bare", "db", "web"].filter((name) => host.holdOf(name)?.length)).toEqual(held);
  });

  it("has each rule's destinations, with the exceptions that concern them", async () => {
    const partner = {
      destinations: ["198.51.100.9/24", "2001:DB8:7::/48"],
      except: ["198.51.100.0/30", "192.0.2.0/24"],
    };
    await create(
      [EGRESS_ADDRESSES, egressAddress("partner", "shop", partner)],
      [EGRESS_ADDRESSES, egressAddress("foreign", "shop", { loadBalancerClass: "other" })],
      [EGRESS_ADDRESSES, egressAddress("office", "shop", { destinations: ["192.168.0.0/16"] })],
      [PODS, pod("shop/web")],
    ).start({ internalNetworks: ["192.168.0.0/24"] });
    expect(host.holdOf("web")).toEqual([
      { destinations: ["198.51.100.0/24"], except: ["198.51.100.0/30"] },
      { destinations: ["2001:db8:7::/48"], except: [] },
      { destinations: ["192.168.0.0/16"], except: ["192.168.0.0/24"] },
    ]);
  });

  it("follows new pods, labels of namespaces, Services and deletions within 50 ms", async () => {
    const { api, world } = create([EGRESS_ADDRESSES, egressAddress("shop", "shop")]);
    await host.start();
    const expectHold = async (hold: readonly object[] | undefined): Promise<void> => {
      await world.advance(50);
      expect(host.holdOf("web")).toEqual(hold);
    };
    api.create(PODS, pod("late/web", { labels: { app: "web" } }));
    await expectHold(undefined); // its namespace may be one that a rule selects
    api.create(NAMESPACES, namespace("late"));
    await expectHold([]);
    api.patch(`${NAMESPACES}/late`, { metadata: { labels: { name: "shop" } } });
    await expectHold([EVERYWHERE]);
    api.delete(`${EGRESS_ADDRESSES}/shop`);
    await expectHold([]);
    const asking = service("front", { selector: { app: "web" } }, { "ananta/egress": "true" });
    api.create(SERVICES, { ...asking, metadata: { ...asking.metadata, namespace: "late" } });
    await expectHold([EVERYWHERE]);
  });

  it("is not written before all kinds are known, and stays while the API server is away", async () => {
    const { api, world } = create([EGRESS_ADDRESSES, egressAddress("shop", "shop")], [PODS, pod("shop/web")]);
    api.breakDown((path) => path.includes("egressaddresses"));
    await host.start();
    await world.advance(10_000);
    expect(host.rosters).toEqual([]);
    api.recover();
    await world.runUntil(() => host.rosters.length > 0, 20_000, "the first roster");
    api.breakDown();
    api.create(PODS, pod("other/job"));
    await world.advance(60_000);
    expect([host.rosters.length, host.holdOf("web")]).toEqual([1, [EVERYWHERE]]);
    api.recover();
    await world.runUntil(() => host.holdOf("job") !== undefined, 20_000, "the new pod");
    expect(host.holdOf("web")).toEqual([EVERYWHERE]);
  });

  it("is not written without the right to list EgressAddresses", async () => {
    const { api, world } = create([PODS, pod("shop/web")]);
    api.forbiddenKinds.add("egressaddresses");
    await host.start();
    await world.advance(10_000);
    expect(host.rosters).toEqual([]);
    api.forbiddenKinds.clear();
    await world.runUntil(() => host.rosters.length > 0, 20_000, "the first roster");
  });

  it("never holds Ananta's own pods, but those that have their label in another namespace", async () => {
    const labels = { "app.kubernetes.io/name": "ananta" };
    await create(
      [NAMESPACES, namespace("ananta")],
      [EGRESS_ADDRESSES, egressAddress("all", "", { namespaceSelector: {} })],
      [PODS, pod("ananta/controller", { labels })],
      [PODS, pod("ananta/guest")],
      [PODS, pod("shop/web", { labels })],
    ).start();
    expect(["controller", "guest", "web"].map((name) => host.holdOf(name))).toEqual([[], [EVERYWHERE], [EVERYWHERE]]);
  });

  it("is written again after a failure", async () => {
    let attempts = 0;
    await create().start({ write: () => (++attempts < 3 ? Promise.reject(new Error("no space")) : Promise.resolve()) });
    await host.world.advance(10_000);
    expect(attempts).toBe(3);
  });
});

it("merged prefixes contain the same addresses, and no two of them can be merged", () => {
  const random = createRandom(testSeed("merged prefixes"));
  const addresses = Array.from({ length: 64 }, (_, n) => `10.0.0.${n}` as IpAddress);
  for (let round = 0; round < 100; round++) {
    const given = Array.from({ length: random.below(30) }, () => `10.0.0.${random.below(64)}/${29 + random.below(4)}`);
    const result = merged(given);
    const inside = addresses.filter((address) => given.some((text) => prefixContains(parsePrefix(text)!, address)));
    expect(addresses.filter(containedIn(result))).toEqual(inside);
    expect(merged(inside.map((address) => `${address}/32`))).toEqual(result);
  }
  expect(merged(["::/1", "128.0.0.0/1", "8000::/1", "0.0.0.0/1", "0.0.0.0/0", "wrong"])).toEqual(["0.0.0.0/0", "::/0"]);
});
