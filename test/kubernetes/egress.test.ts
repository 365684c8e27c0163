/** EgressAddresses between an API server in memory and a whole site. Node 1 has two places for pods, node 2 one. */
import { afterEach, expect, it } from "vitest";
import type { DipConfig } from "../../agent/config.js";
import { SERVER_PORT } from "../../sandbox/site.js";
import { EGRESS_ADDRESSES, type RawEgressAddress } from "../../kubernetes/egress/resources.js";
import { Call } from "../site/call.js";
import { destination } from "../site/whole-site.js";
import { egressAddress, mirrorPod, namespace, NAMESPACES, pod, POD_NETWORK, STATIC_POD } from "./egress-resources.js";
import { putSlice } from "./pod-scene.js";
import { NODES, PODS, service, SERVICES } from "./resources.js";
import { Scene } from "./scene.js";

const [A, B, C] = ["10.0.1.11", "10.0.1.12", "10.0.2.11"];
const [SERVER, PARTNER] = ["192.0.2.1", "192.0.2.2"];
const [FIRST, SECOND, THIRD] = ["203.0.113.10", "203.0.113.11", "203.0.113.12"];

let scene: Scene;
/** Names of the running pods, by address. */
let running: Map<string, string>;
afterEach(() => scene.stop());

async function start(name: string, addresses?: string[]): Promise<void> {
  running = new Map();
  scene = await Scene.start(name, addresses, [[{ dip: A }, { dip: B }], [{ dip: C }]]);
  for (const each of ["default", "shop", "bank"]) scene.api.create(NAMESPACES, namespace(each));
  await startController();
}

const startController = () => scene.startController("controller", { podNetworks: [POD_NETWORK] });

/** Does what the agents' discovery does. */
function discover(): void {
  scene.site.plan.hosts.forEach(({ backends }, at) => {
    const dips = backends.flatMap(({ dip, nic }, n): DipConfig[] => {
      const name = running.get(dip);
      const backend = { tenant: "default", address: dip, locator: dip, nic };
      return name === undefined ? (n === 0 ? [backend] : []) : [{ ...backend, name, identity: name.split("/")[1]! }];
    });
    scene.site.agents[at]!.setDips(dips);
  });
}

function run(key: string, address: string, labels = {}): void {
  scene.api.create(PODS, pod(key, { addresses: [address], labels }));
  running.set(address, key);
  discover();
}

function end(address: string): void {
  scene.api.delete(`${PODS}/${running.get(address)!.split("/")[1]}`);
  running.delete(address);
  discover();
}

/** Returns a Service that asks for egress, and gives it an endpoint. */
function asking(name: string) {
  putSlice(scene, name, [{ node: "node1", address: A }]);
  return service(name, { selector: { app: "web" } }, { "ananta/egress": "true" });
}

async function create(...resources: readonly { metadata: object }[]): Promise<void> {
  for (const resource of resources) {
    scene.api.create(EGRESS_ADDRESSES, resource);
    await scene.settle();
  }
}

/** Address that the server saw of a call from the pod's address; null: no answer came. */
async function seen(address: string, server = SERVER): Promise<string | null> {
  const backend = { [A]: [1, 2], [B]: [1, 3], [C]: [2, 2] }[address]!;
  const call = new Call(scene.site, scene.site.backend(backend[0]!, backend[1]), destination(server, SERVER_PORT));
  await scene.site.advance(100);
  return /203\.0\.113\.\d+/.exec(call.text)?.[0] ?? null;
}

const stored = (name: string) =>
  scene.api.all<RawEgressAddress>(EGRESS_ADDRESSES).find(({ metadata }) => metadata.name === name);

/** Such as "InForce 203.0.113.10, 2 pods". */
function statusOf(name: string): string {
  const { conditions = [], addresses = [], pods } = stored(name)?.status ?? {};
  return `${[conditions[0]?.reason, ...addresses].join(" ")}, ${pods} pods`;
}

const membersOf = async (): Promise<readonly string[]> =>
  (await scene.objects("BackendPool")).flatMap(
    ({ backendPool }) => backendPool?.members?.map((m) => m.identity ?? "") ?? [],
  );

/** Ports of TCP by their state and the name of their owner. */
function ports(): Readonly<Record<string, number>> {
  const counts: Record<string, number> = {};
  for (const block of scene.site.managers.manager(1).state.snatBlocks({ protocol: 6 })) {
    const key = block.state === "owned" ? (block.dip.name ?? "") : block.state;
    counts[key] = (counts[key] ?? 0) + 8 * block.count;
  }
  return counts;
}

it("pods of a namespace leave with its address from both nodes, until the resource is deleted", async () => {
  await start("egress of a namespace");
  run("shop/web", A);
  run("bank/teller", B);
  run("shop/far", C);
  await create(egressAddress("shop", "shop"));
  expect([await seen(A), await seen(B), await seen(C)]).toEqual([FIRST, null, FIRST]);
  expect(statusOf("shop")).toBe(`InForce ${FIRST}, 2 pods`);
  scene.api.patch(`${EGRESS_ADDRESSES}/shop`, { metadata: { finalizers: ["ananta.dev/cleanup"] } }); // as of 0.3.0
  await scene.settle();
  expect(stored("shop")?.metadata.finalizers).toEqual([]);
  expect(scene.api.all("/api/v1/events")).toMatchObject([
    { involvedObject: { kind: "EgressAddress" }, reason: "InForce" },
  ]);
  expect((await scene.objects("Vip"))[0]?.vip?.outbound).toMatchObject({
    destinations: ["0.0.0.0/0"],
    except: [POD_NETWORK],
  });
  const { patches } = scene.api;
  await scene.site.advance(31_000);
  expect(scene.api.patches).toBe(patches);

  scene.api.delete(`${EGRESS_ADDRESSES}/shop`);
  await scene.settle();
  expect([stored("shop"), await scene.addresses(), await scene.objects("BackendPool")]).toEqual([undefined, [], []]);
  expect(await seen(A)).toBeNull();
});

it("the longest prefix wins, then a Service, then the older resource", async () => {
  await start("several egress addresses");
  run("default/web", A, { app: "web" });
  run("default/job", B);
  await create(
    egressAddress("older", "default", { except: ["198.51.100.0/24"] }),
    egressAddress("newer", "default"),
    egressAddress("partner", "default", { destinations: [`${PARTNER}/32`] }),
  );
  const all = async () => [await seen(A), await seen(A, PARTNER), await seen(B)];
  expect(await all()).toEqual([FIRST, THIRD, FIRST]);
  await scene.create(asking("front"));
  await scene.create(asking("back"));
  expect(await all()).toEqual(["203.0.113.13", THIRD, FIRST]);
  await scene.patch("front", { metadata: { annotations: { "ananta/egress": "yes" } } });
  scene.api.delete(`${EGRESS_ADDRESSES}/older`);
  await scene.settle();
  expect(await all()).toEqual(["203.0.113.14", THIRD, SECOND]);
  expect(scene.statusOf("front")).toBe("InvalidEgress 203.0.113.13");
  scene.api.delete(`${SERVICES}/back`);
  await scene.settle();
  expect(await seen(A)).toBe(SECOND);
});

it("members follow labels and the life of pods, and the newest pod has a disputed address", async () => {
  await start("members of egress");
  await create(egressAddress("shop", "shop", { podSelector: { matchLabels: { app: "web" } } }));
  const labels = { app: "web" };
  const terminating = pod("shop/old", { addresses: [A], labels });
  scene.api.create(PODS, { ...terminating, metadata: { ...terminating.metadata, finalizers: ["kubelet"] } });
  scene.api.create(PODS, pod("shop/job", { addresses: [B], labels }));
  scene.api.create(PODS, pod("shop/late", { labels }));
  scene.api.create(PODS, pod("shop/daemon", { addresses: ["10.0.1.1"], labels, hostNetwork: true }));
  const after = async (change: () => unknown): Promise<readonly string[]> => {
    change();
    await scene.site.advance(100);
    return membersOf();
  };
  expect(await after(() => scene.api.delete(`${PODS}/old`))).toEqual(["old", "job"]);
  expect(await after(() => scene.api.patch(`${PODS}/job`, { status: { phase: "Succeeded" } }))).toEqual(["old"]);
  expect(await after(() => scene.api.patch(`${PODS}/late`, { status: { podIPs: [{ ip: A }] } }))).toEqual(["late"]);
  expect(await after(() => scene.api.patch(`${PODS}/late`, { metadata: { labels: null } }))).toEqual(["old"]);
  expect(await after(() => scene.api.patch(`${NAMESPACES}/shop`, { metadata: { labels: null } }))).toEqual([]);
});

it("a reused address inherits nothing while the controller is stopped, and the ports of deleted pods return", async () => {
  await start("reused addresses");
  await create(egressAddress("shop", "shop"), egressAddress("bank", "bank"));
  run("shop/stays", C);
  for (let n = 0; n < 40; n++) {
    run(`${n % 2 === 0 ? "shop" : "bank"}/pod-${n}`, A);
    await scene.site.advance(200);
    expect(await seen(A)).toBe(n % 2 === 0 ? FIRST : SECOND);
    if (n < 39) end(A);
  }
  expect(ports()).toEqual({ "shop/stays": 64, "bank/pod-39": 64, quarantined: 39 * 64 });
  await scene.stopController();
  end(A);
  run("shop/heir", A);
  await scene.settle();
  expect([await seen(A), await seen(C)]).toEqual([null, FIRST]);
  await startController();
  expect(await seen(A)).toBe(FIRST);
  await scene.site.world.runUntil(() => ports()["quarantined"] === undefined, 130_000, "the end of the rest");
  expect(ports()).toEqual({ "shop/stays": 64, "shop/heir": 64 });
});

it("a resource has both families, and keeps its address until a request for another one succeeds", async () => {
  await start("addresses of egress");
  await create(egressAddress("shop", "shop", { ipFamilies: ["IPv4", "IPv6"] }));
  const request = async (...addresses: readonly string[]): Promise<string> => {
    scene.api.patch(`${EGRESS_ADDRESSES}/shop`, { spec: { addresses } });
    await scene.settle();
    return statusOf("shop");
  };
  expect(statusOf("shop")).toBe(`InForce ${FIRST} 2001:db8:f::1, 0 pods`);
  expect(await request("198.51.100.1")).toBe(`AddressNotInPool ${FIRST} 2001:db8:f::1, 0 pods`);
  expect(await request("203.0.113.20", "2001:db8:f::20")).toBe("InForce 203.0.113.20 2001:db8:f::20, 0 pods");
  expect(await scene.addresses()).toEqual(["2001:db8:f::20", "203.0.113.20"]);
});

it("the condition says what keeps a resource from working", async () => {
  await start("problems of egress", [`${FIRST}-${SECOND}`]);
  scene.api.create(PODS, pod("shop/unseen", { addresses: [A] }));
  await create(
    egressAddress("shop", "shop"),
    egressAddress("bank", "bank"),
    egressAddress("third", "default"),
    egressAddress("mixed", "default", { destinations: ["2001:db8::/32"], ipFamilies: ["IPv4"] }),
    egressAddress("octal", "default", { destinations: ["010.0.0.0/8"] }),
    egressAddress("foreign", "default", { loadBalancerClass: "other" }),
  );
  expect(["shop", "bank", "third", "mixed", "octal"].map(statusOf)).toEqual([
    `InForce ${FIRST}, 1 pods`,
    `InForce ${SECOND}, 0 pods`,
    "Refused, 0 pods",
    "NoDestination, 0 pods",
    "InvalidPrefix, 0 pods",
  ]);
  expect(stored("foreign")).not.toHaveProperty("status");
  await scene.site.world.runUntil(() => statusOf("shop").startsWith("PodsNotFound"), 20_000, "the missing pod");
});

it("without the definition of the resource, Services are served", async () => {
  await start("no definition");
  await scene.stopController();
  scene.api.missingKinds.add("egressaddresses");
  await startController();
  await scene.create(service("web"));
  expect(scene.statusOf("web")).toBe(`InForce ${FIRST}`);
});

it("without the right to list the resources, Services are served, and no address of a resource is pruned", async () => {
  await start("no right");
  await create(egressAddress("shop", "shop"));
  await scene.stopController();
  scene.api.forbiddenKinds.add("egressaddresses");
  await startController();
  await scene.create(service("web"));
  expect([scene.statusOf("web"), await scene.addresses()]).toEqual([`InForce ${SECOND}`, [FIRST, SECOND]]);
  scene.api.delete(`${EGRESS_ADDRESSES}/shop`);
  scene.api.forbiddenKinds.clear();
  await scene.site.advance(6_000);
  expect(await scene.addresses()).toEqual([SECOND]);
});

it("a Service in the namespace egress does not take the Vip of the resource with its name", async () => {
  await start("equal names");
  run("shop/web", A);
  await create(egressAddress("shop", "shop"));
  const { metadata, ...rest } = service("shop");
  await scene.create({ ...rest, metadata: { ...metadata, namespace: "egress" } });
  expect([scene.statusOf("shop"), await seen(A)]).toEqual([`InForce ${SECOND}`, FIRST]);
});

it("a Service loses its egress also if the two watches of Services hear of that at different times", async () => {
  await start("two watches");
  await scene.stopController();
  const api = scene.api.client(scene.site.world.env("controller").clock);
  let watches = 0;
  const watch: typeof api.watch = (path, signal, listener) => {
    const isLate = path.startsWith("/api/v1/services") && ++watches === 2;
    const { clock } = scene.site.world.env("controller");
    return api.watch(path, signal, isLate ? (event) => void clock.setTimer(600, () => listener(event)) : listener);
  };
  await scene.startController("controller", { podNetworks: [POD_NETWORK], api: { ...api, watch } });
  run("default/web", A, { app: "web" });
  await scene.create(asking("front"));
  expect(await seen(A)).toBe(FIRST);
  await scene.patch("front", { metadata: { annotations: { "ananta/egress": null } } });
  expect(await seen(A)).toBeNull();
});

it("the condition of a Service says that no agent has a pod that is to leave with its address", async () => {
  await start("missing pods of a Service");
  scene.api.create(PODS, pod("default/web", { addresses: [A], labels: { app: "web" } }));
  await scene.create(asking("front"));
  const until = (reason: string) =>
    scene.site.world.runUntil(() => scene.statusOf("front") === `${reason} ${FIRST}`, 20_000, reason);
  await until("PodsNotFound");
  running.set(A, "default/web");
  discover();
  await until("InForce");
});

it("any pod outside podNetworks and the podCIDRs of its own node shows that new pods are not held", async () => {
  await start("pod networks");
  await scene.stopController();
  for (const n of [1, 2]) scene.api.patch(`${NODES}/node${n}`, { spec: { podCIDRs: [`10.0.${n}.0/24`] } });
  await scene.startController("controller", { podNetworks: ["10.99.0.0/16"] });
  await create(egressAddress("shop", "shop"));
  await scene.create(asking("front"));
  const reasons = async (): Promise<readonly string[]> => {
    await scene.settle();
    return [statusOf("shop"), scene.statusOf("front")].map((status) => status.split(" ")[0]!);
  };
  scene.api.create(PODS, pod("bank/regular", { addresses: [A] }));
  scene.api.create(PODS, pod("bank/daemon", { addresses: ["192.168.0.1"], hostNetwork: true }));
  expect(await reasons()).toEqual(["InForce", "InForce"]);
  scene.api.create(PODS, pod("bank/stray", { node: "node2", addresses: [B] }));
  expect(await reasons()).toEqual(["UnknownPodNetwork", "UnknownPodNetwork"]);
  scene.api.delete(`${PODS}/stray`);
  expect(await reasons()).toEqual(["InForce", "InForce"]);
});

it("a pod leaves with its address before its kubelet has told the pod's own", async () => {
  await start("early addresses");
  await create(egressAddress("shop", "shop"));
  const found = async (key: string | null): Promise<void> => {
    if (key === null) running.delete(A);
    else running.set(A, key);
    discover();
    await scene.site.advance(400);
  };
  scene.api.create(PODS, pod("shop/web"));
  await scene.site.advance(1_000);
  await found("shop/web");
  expect(await seen(A)).toBe(FIRST);
  scene.api.patch(`${PODS}/web`, { metadata: { labels: { app: "web" } } });
  await scene.site.advance(100);
  scene.api.patch(`${PODS}/web`, { status: { podIPs: [{ ip: A }] } });
  await scene.site.advance(100);
  expect([await seen(A), ports()]).toEqual([FIRST, { "shop/web": 64 }]);

  // The network of this pod is taken down again, so it must not keep the address from the next one.
  end(A);
  scene.api.create(PODS, pod("shop/failing"));
  await found("shop/failing");
  expect(await membersOf()).toEqual(["failing"]);
  await found(null);
  await scene.site.advance(6_000);
  expect(await membersOf()).toEqual([]);
});

it("the condition advises in the terms of the cluster, and says when no pod is selected", async () => {
  await start("advice of egress", [`${FIRST}-${SECOND}`]);
  await create(
    egressAddress("both", "shop", { ipFamilies: ["IPv4", "IPv6"] }),
    egressAddress("outside", "shop", { addresses: ["198.51.100.1"], addressPool: "public" }),
    egressAddress("idle", "bank"),
  );
  expect(["both", "outside", "idle"].map((name) => stored(name)?.status?.conditions?.[0]?.message)).toEqual([
    expect.stringMatching(/offers IPv6 addresses .* leave this family out of spec\.ipFamilies$/),
    expect.stringMatching(/is not in AddressPool public; request one of its addresses, or none$/),
    expect.stringMatching(/^no pod is selected yet/),
  ]);
});

it.each([
  ["shop/static", "bank/copy", [STATIC_POD]],
  ["bank/static", "shop/copy", []],
])("%s, and not %s, decides about the address of a static pod", async (mirror, copy, members) => {
  await start("copied mirror");
  await create(egressAddress("shop", "shop"));
  for (const key of [copy, mirror]) scene.api.create(PODS, mirrorPod(key));
  running.set(A, `static/${STATIC_POD}`);
  discover();
  await scene.settle();
  expect(await membersOf()).toEqual(members);
});

it("a pod outside all podCIDRs needs no setting, also before its kubelet has told its address", async () => {
  await start("own addresses");
  await scene.stopController();
  await scene.startController();
  scene.api.create(PODS, pod("shop/web"));
  running.set(A, "shop/web");
  run("bank/teller", B);
  await create(egressAddress("shop", "shop"));
  await scene.settle();
  expect([statusOf("shop"), await seen(A)]).toEqual([`InForce ${FIRST}, 1 pods`, FIRST]);
});

const IN_BPF = { "kube-proxy-replacement": "true", "enable-bpf-masquerade": "true" };

it.each([
  ["configmaps", { data: IN_BPF }, "UnsupportedPodNetwork"],
  ["configmaps", { data: { ...IN_BPF, "enable-host-legacy-routing": "true" } }, "InForce"],
  ["configmaps", { data: { "kube-proxy-replacement": "true" } }, "InForce"],
  ["felixconfigurations", { spec: { bpfEnabled: true } }, "UnsupportedPodNetwork"],
])("with the pod network's %s %j, the reason is %s", async (kind, settings, reason) => {
  await start("bypass");
  await scene.stopController();
  const name = kind === "configmaps" ? "cilium-config" : "default";
  scene.api.create(`/api/v1/${kind}`, { metadata: { name }, ...settings });
  await startController();
  await create(egressAddress("shop", "shop"));
  await scene.create(service("plain"));
  expect([statusOf("shop"), scene.statusOf("plain")]).toEqual([`${reason} ${FIRST}, 0 pods`, `InForce ${SECOND}`]);
});
