/** The condition and Events of a Service, also in clusters whose nodes differ from the usual ones. */
import { afterEach, expect, onTestFinished, test, vi } from "vitest";
import type { Resource } from "../../kubernetes/api/reflector.js";
import { NodeHealthCheck } from "../../kubernetes/reconcile/node-health-check.js";
import { markUninstalled } from "../../kubernetes/uninstalled.js";
import { type EditableObject, ObjectClient } from "../../lib/client/object-client.js";
import type { IpAddress, Port } from "../../lib/core/brands.js";
import { ALL_ROUTED } from "../../lib/dataplane/placement.js";
import { withFields } from "../../lib/rpc/message.js";
import { BACKEND_PORT } from "../../sandbox/site.js";
import { A, answering, B, C, podService, putSlice, setEndpoints, startWithPods } from "./pod-scene.js";
import { NODES, service, SERVICES } from "./resources.js";
import { createService, NODE_ADDRESSES, Scene } from "./scene.js";

let scene: Scene;
afterEach(() => scene.stop());

const said = (): string => scene.service("web")!.conditions.map(({ reason, message }) => `${reason}: ${message}`)[0]!;
const WEB = service("web", { ports: [{ protocol: "TCP", port: 80, nodePort: BACKEND_PORT }] });
const localService = (backends: string) =>
  podService("web", { externalTrafficPolicy: "Local" }, { "ananta/backends": backends });

test.each(["nodes", "pods"])("with %s as DIPs, a Service is ready only while a call can succeed", async (backends) => {
  scene = await startWithPods("ready");
  await scene.create(localService(backends));
  expect(said()).toBe("NoEndpoints: no running pod with an ipv4 address has the labels app=web");
  await setEndpoints(scene, "web", [{ ...A, state: "starting" }]);
  expect(said()).toBe("NoEndpoints: none of its endpoints is ready");
  await setEndpoints(scene, "web", [{ ...A, state: "terminating" }]);
  expect(said()).toMatch(/^InForce/);
  await setEndpoints(scene, "web", [A]);
  scene.site.killHost(1);
  await scene.site.advance(15_000);
  expect(said()).toBe("NoNodes: every node with a ready pod has a Host Agent that does not answer");
  await scene.site.bootHost(1);
  await scene.site.advance(10_000);
  expect(said()).toMatch(/^InForce/);
  await scene.patch("web", { spec: { ports: [{ name: "web", protocol: "TCP", port: 80, targetPort: "htpp" }] } });
  expect(said()).toBe("NoEndpoints: no ready endpoint has the target of port 80");
});

/** Waits for InForce, and stops the MUX at that moment. Returns each object's phase, and a pool's number of members. */
async function objectsWhenReady(): Promise<readonly string[]> {
  for (let ms = 0; ms < 2_000 && !scene.statusOf("web").includes("InForce"); ms++) await scene.site.advance(1);
  expect(said()).toMatch(/^InForce/);
  scene.site.world.pause("mux-1");
  const objects = [...(await scene.objects("Vip")), ...(await scene.objects("BackendPool"))];
  scene.site.world.resume("mux-1");
  return objects.map(({ status, backendPool }) => `${status?.phase} ${backendPool?.members?.length ?? "Vip"}`);
}

test.each(["nodes", "pods"])(
  "with %s as DIPs, an endpoint that comes during a pass counts in the next",
  async (kind) => {
    scene = await startWithPods("endpoint in a pass");
    scene.site.world.pause("mux-1");
    createService(scene.api, localService(kind));
    await scene.site.advance(100);
    putSlice(scene, "web", [A]);
    await scene.site.advance(100);
    scene.site.world.resume("mux-1");
    expect(await objectsWhenReady()).toEqual(["Ready Vip", "Ready 1"]);
  },
);

/** Kills the controller once it has sent the last change. Its successor need not wait for the lease. */
async function replaceController(options: Parameters<Scene["startController"]>[1] = {}): Promise<void> {
  await scene.site.advance(100);
  scene.killController("controller");
  scene.api.delete("/apis/coordination.k8s.io/v1/namespaces/ananta/leases/ananta");
  await scene.startController("successor", options);
}

test.each(["pod", "node", "Service"])("a new controller waits for the MUXes to get a new %s", async (what) => {
  scene = await startWithPods("takeover");
  if (what !== "Service") await scene.create(localService(`${what}s`));
  scene.site.world.pause("mux-1");
  if (what === "Service") createService(scene.api, WEB);
  else putSlice(scene, "web", [A]);
  await replaceController();
  const early = scene.statusOf("web");
  scene.site.world.resume("mux-1");
  expect(early).not.toContain("InForce");
  expect(await objectsWhenReady()).toEqual(["Ready Vip", what === "Service" ? "Ready 2" : "Ready 1"]);
});

test("beside a late MUX, only a Service with none of its endpoints in force waits, also at a takeover", async () => {
  scene = await startWithPods("late write");
  putSlice(scene, "web", [A]);
  await scene.create(podService("web"), service("other", {}, { "ananta/backends": "nodes" }));
  const [env, endpoints] = [scene.site.world.env("successor"), scene.site.managers.apiAddresses];
  const client = new ObjectClient({ env, endpoints, timeoutMs: 500 }); // ends before the MUX counts as lost
  const whileMuxIsLate = async (change: () => Promise<unknown>) => {
    const { patches } = scene.api;
    scene.site.world.pause("mux-1");
    await change();
    const seen = [said(), scene.api.patches - patches];
    scene.site.world.resume("mux-1");
    await scene.settle();
    expect(said()).toMatch(/^InForce/);
    return seen;
  };
  const takeOver = async (): Promise<void> => {
    putSlice(scene, "web", [A, B]);
    await replaceController({ backends: "pods", client });
  };
  expect(await whileMuxIsLate(takeOver)).toEqual([expect.stringMatching(/^InForce/), 0]);
  const replacePods = () => setEndpoints(scene, "web", [C]);
  expect(await whileMuxIsLate(replacePods)).toEqual(["Pending: not all MUXes have its endpoints yet", 1]);
  await scene.stopController("successor");
  client.close();
});

test.each([
  ["a finalizer", { metadata: { finalizers: ["example.com/backup"] } }],
  ["a label", { metadata: { labels: { team: "shop" } } }],
  ["another status", { status: { conditions: [{ type: "example.com/Dns", status: "True", reason: "Published" }] } }],
])("a refused Service becomes ready although it gets %s during the pass that serves it", async (_, patch) => {
  scene = await startWithPods("write in a pass");
  for (const name of ["first", "web"])
    await scene.create(service(name, {}, { "ananta/backends": "nodes", "ananta/addresses": "203.0.113.10" }));
  expect(scene.statusOf("web")).toBe("Refused");
  scene.site.world.pause("mux-1");
  scene.api.patch(`${SERVICES}/web`, { metadata: { annotations: { "ananta/addresses": "203.0.113.11" } } });
  await scene.site.advance(100);
  scene.api.patch(`${SERVICES}/web`, patch);
  await scene.site.advance(100);
  scene.site.world.resume("mux-1");
  await scene.settle();
  expect(scene.statusOf("web")).toBe("InForce 203.0.113.11");
});

const [ROUTER, VIP] = ["10.0.0.1" as IpAddress, "203.0.113.10" as IpAddress];

/** Declares for the site's MUX what one with BGP would. */
async function setSessions(state: "up" | "down", address = ALL_ROUTED.ipv4): Promise<void> {
  const { pipeline, state: site } = scene.site.managers.running[0]!;
  const { name, bootId } = site.muxes()[0]!;
  const faults = state === "up" ? [] : [{ address, cause: "router" as const }];
  const interfaces = [{ name: "eth0", addresses: ["10.0.0.2/24"], routers: [ROUTER] }];
  const command = { kind: "declare-networks", name, bootId, routes: "bgp", interfaces, faults } as const;
  pipeline.submit({ submitted: { origin: null, command }, deadlineAtMs: Infinity, reply: () => undefined });
  await scene.site.advance(3_000);
}

test("a Service follows the BGP sessions from its first status on, and names other faults first", async () => {
  scene = await startWithPods("sessions");
  await setSessions("down");
  createService(scene.api, WEB);
  for (let step = 0; step < 100; step++) {
    await scene.site.advance(30);
    expect(scene.statusOf("web")).not.toContain("InForce");
  }
  expect(said()).toMatch(/^NoBgpSession: .*mux-1 has no BGP session for it/);
  await setSessions("up");
  expect(said()).toMatch(/^InForce/);
  await setSessions("down");
  expect(said()).toMatch(/^NoBgpSession/);
  for (const host of NODE_ADDRESSES.keys()) scene.site.killHost(host + 1);
  await scene.site.advance(30_000);
  expect(said()).toMatch(/^NoNodes/);
});

/** Removes from each listing the condition that Managers of release 0.4.0 lack. */
function hideSessionCondition(): void {
  const list = Reflect.get(ObjectClient.prototype, "list");
  const spy = vi.spyOn(ObjectClient.prototype, "list");
  onTestFinished(() => spy.mockRestore());
  spy.mockImplementation(async function (this: ObjectClient, ...request) {
    return (await list.apply(this, request)).map((one) => {
      const conditions = one.status?.conditions.filter(({ type }) => type !== "BgpSession") ?? [];
      return one.status ? { ...one, status: withFields(one.status, { conditions }) } : one;
    });
  });
}

test.each(["this release", "0.4.0"])(
  "with Managers of %s, ananta/NoBgpSession follows the session",
  async (release) => {
    scene = await startWithPods("named routers");
    if (release === "0.4.0") hideSessionCondition();
    const reasons = () => scene.service("web")!.conditions.map(({ type, reason }) => `${type} ${reason}`);
    const lacking = ["ananta/Ready CannotAnnounce", "ananta/NoBgpSession NoBgpSession"];
    const addressPool = { addresses: [VIP], announce: { routers: [ROUTER] } };
    await setSessions("down", VIP);
    await scene.run(scene.operator.apply([{ metadata: { name: "public" }, addressPool }]));
    await scene.create(WEB);
    await setSessions("down", VIP);
    expect(reasons()).toEqual(lacking);
    await setSessions("up");
    expect(reasons()).toEqual(["ananta/Ready InForce"]);
    await setSessions("down", VIP);
    expect(reasons()).toEqual(lacking);

    await scene.stopController();
    const guest = { type: "ananta/SharingKeyChanged", status: "True", reason: "SharingKeyChanged", message: "" };
    scene.api.patch(`${SERVICES}/web`, { status: { conditions: [...scene.service("web")!.conditions, guest] } });
    await scene.run(markUninstalled(scene.api.client(scene.site.world.env("hook").clock), "ananta", "now"));
    expect(reasons()).toEqual(["ananta/Ready Uninstalled", "ananta/SharingKeyChanged SharingKeyChanged"]);
  },
);

test("a notice is posted when the API server takes Events again", async () => {
  scene = await Scene.start("lost notice");
  await scene.startController();
  scene.api.breakDown((path) => path.endsWith("/events"));
  await scene.site.advance(5_000);
  await scene.create(service("web", {}, { "ananta/adresses": "203.0.113.15" }));
  scene.api.recover();
  await scene.site.advance(10_000);
  const events = scene.api.all<Resource & { reason: string }>("/api/v1/events");
  expect(events.filter(({ reason }) => reason === "UnknownAnnotation")).toHaveLength(1);
});

test("a misspelt annotation gives one Event, and the Service is served", async () => {
  scene = await startWithPods("misspelt");
  const keys = ["ananta/adresses", "ananta.dev/backends", "anatna/ip-mode", "ananta/colour", "example.com/backends"];
  keys.push("metallb.io/loadBalancerIP", "metallb.universe.tf/addresspool", "metallb.io/ip-allocated-from-pool");
  await scene.create(...keys.map((key, at) => service(at === 0 ? "web" : `s${at}`, {}, { [key]: "x" })));
  await scene.patch("web", { spec: { sessionAffinity: "ClientIP" } });
  const events = scene.api.all<Resource & { reason: string; message: string }>("/api/v1/events");
  expect(events.flatMap(({ reason, message }) => (reason === "UnknownAnnotation" ? message : []))).toEqual([
    "the annotation ananta/adresses has no effect; did you mean ananta/addresses?",
    "the annotation ananta.dev/backends has no effect; did you mean ananta/backends?",
    "the annotation anatna/ip-mode has no effect; did you mean ananta/ip-mode?",
    "the annotation ananta/colour has no effect",
    "the annotation metallb.io/loadBalancerIP has no effect; did you mean metallb.io/loadBalancerIPs?",
    "the annotation metallb.universe.tf/addresspool has no effect; did you mean metallb.universe.tf/address-pool?",
  ]);
  expect(said()).toMatch(/^InForce/);
});

test("useExcludedNodes serves through labelled nodes, but not through one that the autoscaler removes", async () => {
  scene = await Scene.start("excluded");
  const labels = { "node.kubernetes.io/exclude-from-external-load-balancers": "" };
  scene.api.patch(`${NODES}/node1`, { metadata: { labels } });
  scene.api.patch(`${NODES}/node2`, { spec: { taints: [{ key: "ToBeDeletedByClusterAutoscaler" }] } });
  await scene.startController("controller", { useExcludedNodes: true });
  await scene.create(WEB);
  expect(await answering(scene)).toEqual([NODE_ADDRESSES[0]]);
});

test("a health port that no node has is not checked, and a dead node still loses its share", async () => {
  scene = await Scene.start("closed health port");
  await scene.startController("controller", { nodeHealthPort: 10_256 });
  await scene.create(WEB);
  await scene.site.advance(5_000);
  const [pool] = await scene.objects("BackendPool");
  expect([pool?.backendPool?.probe ?? null, pool?.status?.members.map(({ health }) => health)]).toEqual([
    null,
    ["up", "up"],
  ]);
  scene.site.killHost(2);
  await scene.site.advance(10_000);
  expect([await answering(scene), said()]).toEqual([[NODE_ADDRESSES[0]], expect.stringMatching(/^InForce/)]);
});

test("a Service is not ready when kube-proxy has ended on all nodes", async () => {
  scene = await Scene.start("dead kube-proxy");
  const port = 10_256 as Port;
  const nodes = [1, 2].map((host) => scene.site.backend(host));
  for (const node of nodes)
    node.listen(port, {
      received: (connection) => connection.send(Buffer.from("HTTP/1.0 200 OK\r\n\r\n")),
      peerClosed: (connection) => connection.close(),
      ended: () => undefined,
    });
  await scene.startController("controller", { nodeHealthPort: port });
  await scene.create(WEB);
  await scene.site.advance(35_000);
  expect(said()).toMatch(/^InForce/);
  for (const node of nodes) node.unlisten(port);
  await scene.site.advance(10_000);
  expect(said()).toBe("NoNodes: every node fails the health check of kube-proxy");
});

test.each([
  [["unanswered silent"], null],
  [["closed up"], 10_256],
  [["closed pending"], 10_256],
  [["failing failing"], 10_256],
  [["up up", "closed closed"], 10_256],
])("after the results %j, half a minute apart, the checked port is %s", async (rounds, port) => {
  scene = await Scene.start("node probe");
  const probe = new NodeHealthCheck(scene.site.world.env("probe"), 10_256);
  for (const [at, round] of rounds.entries()) {
    if (at > 0) await scene.site.advance(30_000);
    const members = round
      .split(" ")
      .map((one) => (/up|silent|pending/.test(one) ? { health: one } : { health: "down", verdict: one }));
    probe.observe({ backendPool: { probe: { port: 10_256 } }, status: { members } } as EditableObject);
  }
  expect(probe.port).toBe(port);
});

test.each([
  ["default", /^Refused: .*its share of AddressPool public is 1/, "InForce"],
  ["shop", /^SiteError: tenant\/shop\/k8s may not .* tenant "default"/, "SiteError"],
])("as the operator of tenant %s, the controller says what it may not do", async (tenant, expected, ofFirst) => {
  scene = await Scene.start("tenant", ["203.0.113.10-203.0.113.11"]);
  scene.site.world.env("controller", { identity: { trustDomain: "site", role: "tenant", tenant, name: "k8s" } });
  await scene.startController();
  await scene.create(service("first"), WEB);
  await scene.site.advance(5_000);
  expect([said(), scene.service("first")?.conditions[0]?.reason]).toEqual([expect.stringMatching(expected), ofFirst]);
});

test.each([30, 250, 1_100])(
  "a node serves its first pod within 150 ms of a kube-proxy that needs %d ms",
  async (ms) => {
    scene = await startWithPods("first pod");
    let status = 503;
    scene.site.backend(1).listen(31_000 as Port, {
      received: (connection) => connection.send(Buffer.from(`HTTP/1.0 ${status} Pods\r\n\r\n`)),
      peerClosed: (connection) => connection.close(),
      ended: () => undefined,
    });
    const local = { externalTrafficPolicy: "Local", healthCheckNodePort: 31_000, ports: WEB.spec.ports };
    await scene.create(podService("web", local, { "ananta/backends": "nodes" }));
    putSlice(scene, "web", [A]);
    await scene.site.advance(ms);
    expect(said()).not.toMatch(/^InForce/);
    status = 200;
    await scene.site.advance(150);
    expect((await scene.objects("BackendPool"))[0]?.status?.members).toMatchObject([{ health: "up" }]);
    await scene.settle();
    expect(said()).toMatch(/^InForce/);
  },
);
