/** Requests of Services that share an address: whose request moves whom, and in which family. */
import { afterEach, expect, test } from "vitest";
import type { Resource } from "../../kubernetes/api/reflector.js";
import { prepareSite } from "../../kubernetes/pods/site-upkeep.js";
import { service, SERVICES } from "./resources.js";
import { Scene } from "./scene.js";

const [FIRST, SECOND, SPARE] = ["203.0.113.10", "203.0.113.11", "203.0.113.50"];
const [FIRST_V6, SECOND_V6] = ["2001:db8:f::1", "2001:db8:f::2"];
const [ADDRESSES, POOL, METALLB] = ["ananta/addresses", "ananta/address-pool", "metallb.io/allow-shared-ip"];
const KEY = { "ananta/sharing-key": "k" };

let scene: Scene;
afterEach(() => scene.stop());

type Annotations = Readonly<Record<string, string>>;
const onPort = (name: string, port: number, annotations: Annotations, ipFamilies = ["IPv4"]) =>
  service(name, { ports: [{ protocol: "TCP", port }], ipFamilies }, annotations);
const dual = (name: string, port: number, annotations: Annotations) =>
  onPort(name, port, annotations, ["IPv4", "IPv6"]);
const annotate = (name: string, annotations: object) => scene.patch(name, { metadata: { annotations } });
const statuses = (...names: readonly string[]) => names.map((name) => scene.statusOf(name));
const changes = () =>
  scene.api.all<Resource & { reason: string }>("/api/v1/events").filter(({ reason }) => reason === "AddressChanged");

async function start(addresses = [FIRST, SECOND]): Promise<void> {
  scene = await Scene.start("sharing", addresses);
  await scene.run(prepareSite(scene.operator, [], { spare: { addresses: [SPARE], automatic: false } }));
  await scene.startController();
}

/** Gives FIRST to the Services a, b and c, of which a is the oldest. */
async function share(): Promise<void> {
  await start();
  await scene.create(onPort("a", 53, KEY), onPort("b", 80, KEY), onPort("c", 81, KEY));
}

test.each([
  [{ [ADDRESSES]: SPARE }, {}],
  [{ [POOL]: "spare" }, {}],
  [{ [ADDRESSES]: SPARE }, { [ADDRESSES]: SPARE, [POOL]: "spare" }],
  [{ [ADDRESSES]: SPARE }, { [POOL]: "spare" }],
  [{ [POOL]: "spare" }, { [ADDRESSES]: SPARE }],
])("all move with an Event when the oldest requests %j, and a younger one %j", async (oldest, younger) => {
  await share();
  await annotate("b", younger);
  expect(await scene.addresses()).toEqual([FIRST]);
  await annotate("a", oldest);
  expect(statuses("a", "b", "c")).toEqual(Array(3).fill(`InForce ${SPARE}`));
  expect([await scene.addresses(), changes().length]).toEqual([[SPARE], 3]);
});

test("nobody moves for a younger Service's request, against one's own, or for a wrong one", async () => {
  await share();
  for (const [name, annotations, text] of [
    ["b", { [POOL]: "spare" }, "AddressPool spare"],
    ["b", { [POOL]: null, [ADDRESSES]: SECOND }, SECOND],
    ["a", { [POOL]: "public" }, FIRST],
    ["a", { [POOL]: null, [ADDRESSES]: SPARE }, SPARE],
    ["b", { [ADDRESSES]: "x" }, '"x"'],
    ["a", { [ADDRESSES]: "192.0.2.7" }, "192.0.2.7"],
    ["b", { [ADDRESSES]: null }, FIRST],
  ] as const) {
    await annotate(name, annotations);
    expect([scene.statusOf("c"), await scene.addresses()]).toEqual([`InForce ${FIRST}`, [FIRST]]);
    expect(scene.service(name)?.conditions[0]?.message).toContain(text);
  }
});

/** Moves a, b and c to the address of "host", and restarts the controller as if only one status had been written. */
async function interruptMove(name: string): Promise<void> {
  await scene.create(onPort("host", 443, { [METALLB]: "k", [ADDRESSES]: SECOND }));
  const before = new Map(["a", "b", "c"].map((one) => [one, scene.service(one)!.ingress]));
  const [vip] = (await scene.objects("Vip")).filter((one) => one.vip?.address === FIRST);
  await annotate("a", { [ADDRESSES]: SECOND });
  await scene.stopController();
  await scene.run(scene.operator.apply([{ metadata: { ...vip!.metadata, generation: 0 }, vip: vip!.vip! }]));
  before.delete(name);
  for (const [one, former] of before)
    scene.api.patch(`${SERVICES}/${one}`, { status: { loadBalancer: { ingress: former } } });
  await scene.startController();
}

test.each(["a", "b"])("a move to a shared address goes on if only the status of %s was written", async (name) => {
  await share();
  await interruptMove(name);
  expect(statuses("a", "b", "c")).toEqual(Array(3).fill(`InForce ${SECOND}`));
  expect(changes()).toHaveLength(3 + 2);
});

test("an interrupted move goes on although a Service with another request has taken the key", async () => {
  await share();
  await scene.create(onPort("guest", 82, { [ADDRESSES]: SPARE }));
  await annotate("guest", KEY);
  await interruptMove("a");
  expect(statuses("a", "b", "c")).toEqual(Array(3).fill(`InForce ${SECOND}`));
});

test("nobody follows the oldest Service to an address at which its port is taken", async () => {
  await share();
  await scene.create(onPort("host", 53, { [METALLB]: "k", [ADDRESSES]: SECOND }));
  await annotate("a", { [ADDRESSES]: SECOND });
  expect([statuses("a", "b"), changes()]).toEqual([[`SharingConflict ${FIRST}`, `InForce ${FIRST}`], []]);
  expect(scene.service("a")?.conditions[0]?.message).toContain(
    `host and default/a would both have TCP port 53 of ${SECOND}`,
  );
});

test("Services that all request an address at which one port is taken stay together, and can withdraw", async () => {
  await share();
  await scene.create(onPort("host", 53, { [METALLB]: "k", [ADDRESSES]: SECOND }));
  for (const name of ["c", "b", "a"]) await annotate(name, { [ADDRESSES]: SECOND });
  expect(statuses("a", "b", "c")).toEqual(Array(3).fill(`SharingConflict ${FIRST}`));
  for (const name of ["c", "b", "a"]) await annotate(name, { [ADDRESSES]: FIRST });
  expect([statuses("a", "b", "c"), changes()]).toEqual([Array(3).fill(`InForce ${FIRST}`), []]);
});

test.each([53, 81])("nobody follows two Services to an address at which port %i is taken", async (port) => {
  await share();
  await scene.create(onPort("host", port, { [METALLB]: "k", [ADDRESSES]: SECOND }));
  for (const name of ["b", "a"]) await annotate(name, { [ADDRESSES]: SECOND });
  expect([scene.statusOf("c"), changes()]).toEqual([`InForce ${FIRST}`, []]);
  expect(scene.service("a")?.conditions[0]?.message).toContain(SECOND);
});

test("nobody follows a Service that wants the port of another one", async () => {
  await share();
  await scene.patch("a", { spec: { ports: [{ protocol: "TCP", port: 80 }] } });
  await annotate("a", { [ADDRESSES]: SECOND });
  expect([statuses("b", "c"), changes()]).toEqual([Array(2).fill(`InForce ${FIRST}`), []]);
});

test("an older Service that takes the key moves nobody against a request", async () => {
  await start();
  await scene.create(onPort("a", 53, { [METALLB]: "k", [ADDRESSES]: FIRST }));
  await scene.create(onPort("b", 80, { ...KEY, [ADDRESSES]: SECOND }), onPort("c", 81, KEY));
  await annotate("a", { [METALLB]: null, ...KEY });
  expect([statuses("b", "c"), changes()]).toEqual([Array(2).fill(`InForce ${SECOND}`), []]);
});

test.each([
  ["it", 80, 443],
  ["another Service at its address", 53, 81],
])("an older Service that takes the key moves nobody if %s has one of their ports", async (_, own, other) => {
  await start();
  const atFirst = { [METALLB]: "k", [ADDRESSES]: FIRST };
  await scene.create(onPort("a", own, atFirst), onPort("other", other, atFirst));
  await scene.create(onPort("b", 80, { ...KEY, [ADDRESSES]: SECOND }), onPort("c", 81, KEY));
  await annotate("b", { [ADDRESSES]: null });
  await annotate("a", { [METALLB]: null, ...KEY });
  expect([statuses("b", "c"), changes()]).toEqual([Array(2).fill(`InForce ${SECOND}`), []]);
});

test("a Service that requests nothing does not report that the oldest one's request is refused", async () => {
  await start([FIRST, FIRST_V6]);
  await scene.create(dual("a", 53, KEY), dual("b", 80, KEY));
  expect(scene.statusOf("b")).toBe(`NoNodes ${FIRST} ${FIRST_V6}`); // this site's hosts have no IPv6 backends
  await annotate("a", { [POOL]: "spare" }); // it has no IPv6 address
  expect(statuses("a", "b")).toEqual([`Refused ${SPARE} ${FIRST_V6}`, `NoNodes ${SPARE} ${FIRST_V6}`]);
});

test.each([
  ["alone", "a", {}, []],
  ["with Ananta's key", "a", KEY, ["b"]],
  ["as the younger one with MetalLB's key", "b", { [METALLB]: "k" }, ["b"]],
])("a Service that names its pool later, %s, keeps an address that leaves the pool", async (_, name, key, others) => {
  await start();
  await scene.create(onPort("a", 53, key), ...others.map((other) => onPort(other, 80, key)));
  await annotate(name, { [POOL]: "public" });
  await scene.run(scene.operator.apply([{ metadata: { name: "public" }, addressPool: { addresses: [SECOND] } }]));
  await scene.site.advance(31_000);
  expect([await scene.addresses(), changes()]).toEqual([[FIRST], []]);
});

test("a Service keeps an address that has changed its pool when another one there names the new pool", async () => {
  await start();
  const annotations = { [METALLB]: "k", [POOL]: "public" };
  await scene.create(onPort("a", 53, annotations), onPort("b", 80, annotations));
  await scene.run(scene.operator.apply([{ metadata: { name: "public" }, addressPool: { addresses: [SECOND] } }]));
  await scene.run(prepareSite(scene.operator, [], { spare: { addresses: [SPARE, FIRST], automatic: false } }));
  await annotate("a", { [POOL]: "spare" });
  await scene.site.advance(31_000);
  expect([statuses("a", "b"), changes()]).toEqual([Array(2).fill(`InForce ${FIRST}`), []]);
});

test.each([{ [POOL]: "spaer" }, { [ADDRESSES]: "x" }])("the wrong request %j leaves the Vip as it is", async (typo) => {
  await start();
  await scene.create(onPort("a", 80, { [POOL]: "spare" }));
  const before = await scene.objects("Vip");
  await annotate("a", typo);
  expect(await scene.objects("Vip")).toEqual(before);
});

test("a Service that waits to leave its IPv6 address keeps the IPv4 address of its new key", async () => {
  await start([FIRST, SECOND, FIRST_V6]);
  await scene.create(dual("stays", 53, { [METALLB]: "k1" }), dual("x", 80, { [METALLB]: "k1" }));
  await scene.create(onPort("y", 81, { [METALLB]: "k2" }));
  await annotate("x", { [METALLB]: "k2" });
  expect(scene.statusOf("x")).toBe(`Refused ${SECOND} ${FIRST_V6}`);
  await scene.run(prepareSite(scene.operator, ["203.0.113.12"]));
  await annotate("y", { [METALLB]: "k3" });
  expect(statuses("x", "y")).toEqual([`Refused ${SECOND} ${FIRST_V6}`, "InForce 203.0.113.12"]);
});

test.each([{}, { [METALLB]: "other" }])("a conflict in IPv4 replaces no IPv6 address held with %j", async (key) => {
  await start([FIRST, FIRST_V6, SECOND_V6]);
  await scene.create(onPort("peer", 80, KEY), onPort("holder", 80, key, ["IPv6"]));
  const status = { loadBalancer: { ingress: [{ ip: FIRST }, { ip: FIRST_V6 }] } };
  await scene.create(Object.assign(dual("t", 80, KEY), { status }));
  await scene.site.advance(3_000);
  expect(scene.statusOf("t")).toBe(`Refused ${FIRST} ${FIRST_V6}`);
});

test("a Service that is left out in both families gets two addresses when it drops its key", async () => {
  await start([FIRST, SECOND, FIRST_V6, SECOND_V6]);
  await scene.create(dual("a", 53, KEY), dual("b", 80, KEY));
  await scene.patch("a", { spec: { ports: [{ protocol: "TCP", port: 80 }] } });
  await annotate("a", { "ananta/sharing-key": null });
  expect(scene.service("a")?.ingress).toMatchObject([{ ip: SECOND }, { ip: SECOND_V6 }]);
});
