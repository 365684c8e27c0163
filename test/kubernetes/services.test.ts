/** The contract of a Service, with real Managers, MUXes and agents. */
import { expect, test } from "vitest";
import { prepareSite } from "../../kubernetes/pods/site-upkeep.js";
import { BACKEND_PORT } from "../../sandbox/site.js";
import type { Resource } from "../../kubernetes/api/reflector.js";
import { securityRules } from "../../kubernetes/translate/source-ranges.js";
import { FINALIZER } from "../../kubernetes/translate/status.js";
import { ananta } from "../site/desk.js";
import { destination } from "../site/whole-site.js";
import { NODES, service, SERVICES, slice, SLICES } from "./resources.js";
import { NODE_ADDRESSES, Scene } from "./scene.js";

const [FIRST, SECOND] = ["203.0.113.10", "203.0.113.11"];
const tcp = (port: number, nodePort?: number) => ({ protocol: "TCP", port, ...(nodePort ? { nodePort } : {}) });
const annotated = (annotations: Readonly<Record<string, string | null>>) => ({ metadata: { annotations } });

async function start(name: string, addresses?: string[]): Promise<Scene> {
  const scene = await Scene.start(name, addresses);
  await scene.startController();
  return scene;
}

test("a Service gets an address, traffic and an Event, and loses all with its type", async () => {
  const scene = await start("life");
  await scene.create(service("web", { ports: [tcp(80, BACKEND_PORT)] }));
  expect(scene.service("web")).toMatchObject({
    finalizers: [],
    ingress: [{ ip: FIRST, ipMode: "VIP" }],
    conditions: [{ type: "ananta/Ready", status: "True" }],
  });
  expect(scene.api.all<Resource>("/api/v1/events")).toMatchObject([{ type: "Normal", reason: "InForce" }]);
  const flows = scene.site.flows({ flows: 40, destinations: [destination(FIRST, 80)] });
  await scene.site.untilOpen(flows, 40);
  expect([...flows.statistics().spread.keys()].sort()).toEqual(NODE_ADDRESSES);
  scene.site.remove(flows);
  await scene.patch("web", { spec: { type: "NodePort", loadBalancerClass: null } });
  expect(scene.service("web")).toMatchObject({ finalizers: [], ingress: [], conditions: [] });
  expect([await scene.objects("Vip"), await scene.objects("BackendPool")]).toEqual([[], []]);
  await scene.stop();
});

test("the finalizer of release 0.3.0 goes, also from a deleted Service, and those of others stay", async () => {
  const scene = await start("finalizers");
  await scene.create(service("web"), service("going"));
  await scene.stopController();
  await scene.patch("web", { metadata: { finalizers: [FINALIZER, "example.com/own"] } });
  await scene.patch("going", { metadata: { finalizers: [FINALIZER] } });
  await scene.delete("going");
  await scene.startController("second");
  expect([scene.service("web")?.finalizers, scene.service("going")]).toEqual([["example.com/own"], undefined]);
  expect(await scene.addresses()).toHaveLength(1);
  await scene.stop();
});

test("a Service says when no MUX can announce its address, and the others stay in force", async () => {
  const scene = await start("networks");
  const announceAt = async (mux: string[]): Promise<void> => {
    const addressPool = { addresses: ["10.30.0.50"], automatic: false, announce: { muxes: mux } };
    await scene.run(scene.operator.apply([{ metadata: { name: "dmz" }, addressPool }]));
    await scene.site.advance(2_000);
  };
  await announceAt([]);
  const dmz = service("dmz");
  await scene.create(service("web"), {
    ...dmz,
    metadata: { ...dmz.metadata, annotations: { "ananta/addresses": "10.30.0.50" } },
  });
  await announceAt(["gone"]);
  expect([scene.statusOf("dmz"), scene.statusOf("web")]).toEqual(["CannotAnnounce 10.30.0.50", `InForce ${FIRST}`]);
  await announceAt([]);
  expect(scene.statusOf("dmz")).toBe("InForce 10.30.0.50");
  await scene.stop();
});

test.each([
  ["every MUX is drained", () => "mux drain mux-1 --force", () => "mux undrain mux-1"],
  [
    "its address is withdrawn",
    (vip: string) => `vip withdraw ${vip} --reason flood`,
    (vip: string) => `vip restore ${vip}`,
  ],
])("a Service is not ready while %s", async (name, begin, end) => {
  const scene = await start(name);
  await scene.create(service("web"));
  const vip = (await scene.run(scene.operator.list("Vip")))[0]!.metadata!.name!;
  for (const [command, status] of [
    [begin(vip), "CannotAnnounce"],
    [end(vip), "InForce"],
  ] as const) {
    expect(await ananta(scene.site, scene.site.clients[0]!, command)).toMatchObject({ code: 0 });
    await scene.site.advance(3_000);
    expect(scene.statusOf("web")).toBe(`${status} ${FIRST}`);
  }
  await scene.stop();
});

test("the site operator changes the addresses of its pool, and leaves the operator's announce", async () => {
  const scene = await start("keeper's pool");
  const addressPool = { addresses: ["10.30.0.50"], announce: { interfaces: ["eth1"] } };
  await scene.run(scene.operator.apply([{ metadata: { name: "kubernetes" }, addressPool }]));
  await scene.run(prepareSite(scene.operator, ["10.30.0.51"]));
  const stored = await scene.run(scene.operator.get({ kind: "AddressPool", name: "kubernetes" }));
  expect(stored?.addressPool).toMatchObject({ ...addressPool, addresses: ["10.30.0.51"] });
  await scene.stop();
});

test("Services of other classes are left alone, and those without one unless the class is the default", async () => {
  const scene = await start("classes");
  const other = service("other", { loadBalancerClass: "example.com/other" });
  await scene.create({ ...other, metadata: { ...other.metadata, finalizers: [FINALIZER] } });
  await scene.create(service("plain", { loadBalancerClass: undefined }));
  await scene.delete("other");
  expect(scene.api.patches).toBe(0);
  await scene.stopController();
  await scene.startController("second", { defaultClass: true });
  expect(scene.statusOf("plain")).toBe(`InForce ${FIRST}`);
  expect(scene.service("other")?.finalizers).toEqual([FINALIZER]);
  await scene.stop();
});

test("both families, TCP and UDP, affinity and missing node ports become rules, and SCTP is reported", async () => {
  const scene = await start("rules");
  const ports = [tcp(53, 30_053), { protocol: "UDP", port: 53 }, { protocol: "SCTP", port: 9 }];
  await scene.create(service("dns", { ports, ipFamilies: ["IPv6", "IPv4"], sessionAffinity: "ClientIP" }));
  expect(scene.statusOf("dns")).toMatch(/^UnsupportedProtocol 2001:db8:f::\w* 203.0.113.10$/);
  expect(scene.service("dns")?.ingress[0]?.ports?.map(({ error }) => error ?? "")).toEqual([
    "",
    "",
    "UnsupportedProtocol",
  ]);
  const rules = [
    { name: "tcp-53", backendPort: 30_053, distribution: "clientIp" },
    { name: "udp-53", floatingIp: true },
  ];
  expect(await scene.objects("Vip")).toMatchObject([{ vip: { rules } }, { vip: { rules } }]);
  await scene.patch("dns", {
    spec: { ipFamilies: ["IPv6"], ports: [tcp(53)] },
    ...annotated({ "ananta/ip-mode": "Proxy" }),
  });
  expect(scene.statusOf("dns")).toMatch(/^InvalidIpMode 2001:db8:f::\w*$/);
  await scene.patch("dns", { spec: { ports: [tcp(53, 30_053)] } });
  expect(scene.service("dns")?.ingress).toMatchObject([{ ipMode: "Proxy" }]);
  await scene.patch("dns", { spec: { ports: ports.slice(2) } });
  expect([scene.statusOf("dns"), await scene.addresses()]).toEqual(["UnsupportedProtocol 2001:db8:f::1", []]);
  await scene.stop();
});

test("with the policy Local a node weighs as much as its ready pods, and excluded nodes get nothing", async () => {
  const scene = await start("local");
  const members = async (): Promise<readonly string[]> =>
    (await scene.objects("BackendPool"))
      .flatMap(({ backendPool }) => backendPool?.members ?? [])
      .map(({ dip, weight, role }) => `${dip} ${weight} ${role}`);
  const pods = [1, 2, 3].map((n) => ({ node: "node2", address: `10.244.2.${n}` }));
  const lone = { node: "node1", address: "10.244.1.1" };
  scene.api.create(SLICES, slice("web", [...pods, { ...lone, state: "starting" }]));
  await scene.create(service("web", { externalTrafficPolicy: "Local", healthCheckNodePort: 31_000 }));
  expect(await members()).toEqual(["10.0.2.1 3 primary"]);
  expect(await scene.objects("BackendPool")).toMatchObject([{ backendPool: { probe: { port: 31_000 } } }]);
  scene.api.patch(`${SLICES}/web`, slice("web", [...pods, { ...lone, state: "terminating" }]));
  await scene.settle();
  expect(await members()).toEqual(["10.0.1.1 1 backup", "10.0.2.1 3 primary"]);
  const labels = { "node.kubernetes.io/exclude-from-external-load-balancers": "" };
  scene.api.patch(`${NODES}/node2`, { metadata: { labels } });
  await scene.settle();
  expect(await members()).toEqual(["10.0.1.1 1 backup"]);
  await scene.patch("web", { spec: { externalTrafficPolicy: "Cluster", healthCheckNodePort: null } });
  expect(await members()).toEqual(["10.0.1.1 100 primary"]);
  await scene.stop();
});

test("source ranges shut out other clients, also for one of two Services that share an address", async () => {
  const scene = await start("ranges");
  const answered = async (): Promise<number> => {
    const sources = scene.site.clients.slice(0, 4); // 198.51.100.10 to .13
    let count = 0;
    for (const source of sources) {
      const flows = scene.site.flows({ flows: 1, sources: [source], destinations: [destination(FIRST, 80)] });
      await scene.site.advance(300);
      scene.site.remove(flows);
      count += flows.statistics().answeredOnce;
    }
    return count;
  };
  const shared = { "ananta/sharing-key": "front" };
  const ranges = [" 198.51.100.11/31"];
  await scene.create(service("web", { ports: [tcp(80, BACKEND_PORT)], loadBalancerSourceRanges: ranges }, shared));
  expect(await answered()).toBe(2);
  await scene.create(service("open", { ports: [tcp(81, 30_081)] }, shared));
  expect(await answered()).toBe(2);
  await scene.patch("web", { spec: { loadBalancerSourceRanges: ["2001:db8::/32"] } });
  expect(await answered()).toBe(0);
  await scene.patch("web", { spec: { loadBalancerSourceRanges: null } });
  expect([await answered(), await scene.objects("SecurityGroup")]).toEqual([4, []]);
  await scene.stop();
});

test("Services share an address unless they conflict, and one that joins later displaces none", async () => {
  const scene = await start("sharing");
  const shared = { "ananta/sharing-key": "front" };
  await scene.create(service("old"));
  await scene.create(service("web", {}, shared), service("tls", { ports: [tcp(443)] }, shared));
  await scene.create(service("own", { ports: [tcp(22)], loadBalancerIP: "203.0.113.20" }, shared));
  await scene.patch("old", annotated(shared));
  const all = (): readonly string[] => ["old", "web", "tls", "own"].map((name) => scene.statusOf(name));
  expect(all()).toEqual([`SharingConflict ${FIRST}`, `InForce ${SECOND}`, `InForce ${SECOND}`, "SharingConflict"]);
  await scene.delete("web");
  expect(all()).toEqual([`InForce ${SECOND}`, "", `InForce ${SECOND}`, "SharingConflict"]);
  expect(await scene.addresses()).toEqual([SECOND]);
  await scene.stop();
});

test("a Service keeps its address until a request for another one succeeds", async () => {
  const scene = await start("requests");
  await scene.create(service("web"));
  await scene.create(service("other"));
  const after = async (annotations: Readonly<Record<string, string | null>>): Promise<string> => {
    await scene.patch("web", annotated(annotations));
    return scene.statusOf("web");
  };
  expect(await after({ "ananta/addresses": FIRST })).toBe(`InForce ${FIRST}`);
  expect(await after({ "ananta/addresses": "203.0.113" })).toBe(`InvalidAddress ${FIRST}`);
  expect(await after({ "ananta/addresses": "192.0.2.1" })).toBe(`AddressNotInPool ${FIRST}`);
  expect(await after({ "ananta/addresses": SECOND })).toBe(`Refused ${FIRST}`);
  expect(await after({ "ananta/addresses": "203.0.113.20" })).toBe("InForce 203.0.113.20");
  expect(await after({ "ananta/addresses": null, "ananta/sharing-key": "front" })).toBe("InForce 203.0.113.20");
  expect(await after({ "ananta/address-pool": "inner" })).toBe("Refused 203.0.113.20");
  const inner = { metadata: { name: "inner" }, addressPool: { addresses: ["192.0.2.7"], automatic: false } };
  await scene.run(scene.operator.apply([inner]));
  await scene.site.advance(30_000);
  expect([scene.statusOf("web"), await scene.addresses()]).toEqual(["InForce 192.0.2.7", ["192.0.2.7", SECOND]]);
  await scene.stop();
});

test("a Service for which no address is left holds up no other one, and can be deleted", async () => {
  const scene = await start("full", [`${FIRST}-${SECOND}`]);
  const names = ["a", "b", "c", "d", "e"];
  await scene.create(...names.map((name) => service(name)));
  const refused = names.filter((name) => scene.statusOf(name) === "Refused");
  expect([refused.length, await scene.addresses()]).toEqual([3, [FIRST, SECOND]]);
  const patches = scene.api.patches;
  await scene.site.advance(10_000);
  expect(scene.api.patches).toBe(patches);
  await scene.delete(refused[0]!);
  expect(scene.api.all(SERVICES)).toHaveLength(4);
  await scene.stop();
});

test("a Service that no node can serve says so", async () => {
  const scene = await start("no nodes");
  const messageOf = (name: string): string => scene.service(name)?.conditions[0]?.message ?? "";
  const exclude = async (value: string | null, ...nodes: readonly string[]): Promise<void> => {
    const labels = { "node.kubernetes.io/exclude-from-external-load-balancers": value };
    for (const name of nodes) scene.api.patch(`${NODES}/${name}`, { metadata: { labels } });
    await scene.settle();
  };
  const reasons = () => ["web", "local", "idle"].map((name) => scene.service(name)?.conditions[0]?.reason);
  const local = { externalTrafficPolicy: "Local" };
  scene.api.create(SLICES, slice("local", [{ node: "node1", address: "10.244.1.1" }]));
  await scene.create(service("web"), service("local", local), service("idle", { ...local, selector: { app: "none" } }));
  await exclude("", "node1");
  expect(reasons()).toEqual(["InForce", "NoNodes", "NoEndpoints"]);
  await exclude("", "node2");
  expect([reasons(), messageOf("web")]).toEqual([
    ["NoNodes", "NoNodes", "NoEndpoints"],
    expect.stringMatching(/label .* useExcludedNodes/),
  ]);
  await exclude(null, "node1", "node2");
  expect(reasons()).toEqual(["InForce", "InForce", "NoEndpoints"]);
  await scene.create(service("six", { ipFamilies: ["IPv6"] })); // the agents have only the nodes' IPv4 addresses
  expect(messageOf("six")).toMatch(/^every node lacks a Host Agent/);
  await scene.stop();
});

test("a Service with thousands of ports and source ranges is refused, and does not fill the memory", async () => {
  const peers = Array.from({ length: 1_000 }, (_, n) => `10.${n >> 8}.${n & 255}.0/24`);
  const ports = Array.from({ length: 1_000 }, (_, port) => ({ protocol: "TCP", port, peers: port === 0 ? [] : peers }));
  expect(securityRules(ports, "ipv4")?.length).toBe(257);
  const scene = await start("many ranges");
  await scene.create(service("most", { loadBalancerSourceRanges: peers.slice(0, 255) }));
  await scene.create(service("more", { loadBalancerSourceRanges: peers }));
  expect([scene.statusOf("most"), scene.statusOf("more")]).toEqual([`InForce ${FIRST}`, "Refused"]);
  await scene.stop();
});
