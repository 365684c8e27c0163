/** An address that a Service has or asks for is never replaced silently (P6 in `kubernetes/translate/placement`). */
import { afterEach, describe, expect, test } from "vitest";
import type { Resource } from "../../kubernetes/api/reflector.js";
import { EGRESS_ADDRESSES, type RawEgressAddress } from "../../kubernetes/egress/resources.js";
import { prepareSite } from "../../kubernetes/pods/site-upkeep.js";
import { markUninstalled } from "../../kubernetes/uninstalled.js";
import { vipObject } from "../site/whole-site.js";
import { egressAddress } from "./egress-resources.js";
import { service, SERVICES } from "./resources.js";
import { Scene } from "./scene.js";

const [FIRST, SECOND, FOREIGN] = ["203.0.113.10", "203.0.113.11", "192.0.2.7"];
const [ADDRESSES, KUBE_VIP] = ["ananta/addresses", "kube-vip.io/loadbalancerIPs"];

let scene: Scene;
afterEach(() => scene.stop());

async function start(addresses = [`${FIRST}-203.0.113.19`]): Promise<void> {
  scene = await Scene.start("kept", addresses);
  await scene.startController();
}

const having = (plain: ReturnType<typeof service>, ...addresses: readonly string[]) => ({
  ...plain,
  status: { loadBalancer: { ingress: addresses.map((ip) => ({ ip })) } },
});
const messageOf = (name: string) => scene.service(name)?.conditions[0]?.message;
const events = (wanted: string) =>
  scene.api
    .all<Resource & { reason: string; message: string }>("/api/v1/events")
    .filter(({ reason }) => reason === wanted);
const onPort = (name: string, port: number, annotations: Readonly<Record<string, string>>) =>
  service(name, { ports: [{ protocol: "TCP", port }] }, annotations);
const annotate = (name: string, annotations: object) => scene.patch(name, { metadata: { annotations } });
const statuses = (...names: readonly string[]) => names.map((name) => scene.statusOf(name));
/** Each Vip as its address and ports. */
const served = async () =>
  (await scene.objects("Vip"))
    .map(({ vip }) => [vip?.address, ...vip!.rules!.map(({ port }) => port)].join(" "))
    .sort();

async function restart(meanwhile?: () => Promise<unknown>): Promise<void> {
  await scene.stopController();
  await meanwhile?.();
  await scene.startController();
}

/** Moves the Services to an empty site. With `isLate`, a pass runs before its pool has FIRST. */
async function rebuild(isLate: boolean, addresses = [FIRST], meanwhile?: () => Promise<unknown>): Promise<void> {
  const services = scene.api.all(SERVICES);
  await scene.stop();
  scene = await Scene.start("kept", isLate ? ["2001:db8:f::7"] : addresses);
  await meanwhile?.();
  await scene.create(...services);
  await scene.startController();
  if (isLate) await addAddress(FIRST);
}

const addAddress = (address: string) => restart(() => scene.run(prepareSite(scene.operator, [address])));

test.each([
  ["192.0.2.96/29", "192.0.2.96"],
  ["192.0.2.96/29", "192.0.2.103"],
  ["192.0.2.0/24", "192.0.2.255"],
  ["2001:db8:f::/120", "2001:db8:f::"],
])("the chart's prefix %s serves %s", async (prefix, address) => {
  await start();
  await scene.run(prepareSite(scene.operator, [prefix]));
  await scene.create(having(service("web", { ipFamilies: [address.includes(":") ? "IPv6" : "IPv4"] }), address));
  expect([await scene.addresses(), scene.service("web")?.ingress]).toMatchObject([[address], [{ ip: address }]]);
});

test.each([
  ["is in no pool", FOREIGN, {}, "AddressNotInPool"],
  ["is in no pool, and it names a pool", FOREIGN, { "metallb.io/address-pool": "public" }, "AddressNotInPool"],
  ["is that of another Service", FIRST, {}, "Refused"],
  ["is that of a node", "10.0.1.1", {}, "Refused"],
])("a Service whose address %s keeps it, and says why it is not ready", async (_, address, annotations, reason) => {
  await start([`${FIRST}-${SECOND}`, "10.0.1.1"]);
  await scene.create(service("other"));
  await scene.create(having(service("web", {}, annotations), address));
  await scene.site.advance(40_000);
  expect([scene.statusOf("web"), await scene.addresses()]).toEqual([`${reason} ${address}`, [FIRST]]);
  expect(messageOf("web")).toContain(address);
  await scene.patch("web", { status: { loadBalancer: { ingress: null } } });
  await scene.site.advance(31_000);
  expect(scene.statusOf("web")).toBe(`InForce ${SECOND}`);
});

test("kube-proxy does not lead another Service's address to one that only holds it", async () => {
  await start();
  await scene.create(service("other"));
  await scene.create(having(service("web"), FIRST));
  expect(scene.service("web")?.ingress).toEqual([{ ip: FIRST, ipMode: "Proxy" }]);
});

describe("a Service that only holds an address in its status", () => {
  const key = { "metallb.io/allow-shared-ip": "k" };
  const copy = (port: number, annotations: Readonly<Record<string, string>> = key) => ({
    ...onPort("copy", port, annotations),
    status: { loadBalancer: { ingress: [{ ip: FIRST, ports: [{ protocol: "TCP", port }] }] } },
  });

  test.each([80, 81])("does not take the Vip for port %d, in the first pass or a later one", async (port) => {
    await start();
    await scene.create(service("live"));
    const before = await scene.objects("Vip");
    for (const meanwhile of [() => scene.create(copy(port)), undefined]) {
      await restart(meanwhile);
      expect(statuses("live", "copy")).toEqual([`InForce ${FIRST}`, `Refused ${FIRST}`]);
    }
    expect(await scene.objects("Vip")).toEqual(before);
  });

  test("does not inherit the Vip from those that share it", async () => {
    await start();
    const front = { "metallb.io/allow-shared-ip": "front" };
    await scene.create(onPort("a", 53, front), onPort("b", 80, front));
    await scene.create(copy(80));
    await scene.delete("a");
    await restart();
    expect(statuses("b", "copy")).toEqual([`InForce ${FIRST}`, `Refused ${FIRST}`]);
  });

  test("comes last in a new site", async () => {
    scene = await Scene.start("kept", ["2001:db8:f::7"]);
    const status = { loadBalancer: { ingress: [{ ip: FIRST, ipMode: "Proxy" }] } };
    await scene.create({ ...service("copy"), status } as ReturnType<typeof service>, having(service("live"), FIRST));
    await scene.startController();
    await scene.run(prepareSite(scene.operator, [FIRST]));
    await scene.site.advance(5_000);
    expect(statuses("live", "copy")).toEqual([`InForce ${FIRST}`, `Refused ${FIRST}`]);
  });
});

test("a Service with the mode Proxy gets its address back before an older one that requests it", async () => {
  await start([FIRST]);
  const live = service(
    "live",
    { ports: [{ protocol: "TCP", port: 80, nodePort: 30_080 }] },
    { "ananta/ip-mode": "Proxy" },
  );
  await scene.create(service("older", {}, { [ADDRESSES]: FOREIGN }), live);
  await annotate("older", { [ADDRESSES]: FIRST });
  await rebuild(true);
  expect(statuses("live", "older")).toEqual([`InForce ${FIRST}`, "Refused"]);
});

test.each([
  [null, "later"],
  ["other", "later"],
  [null, "at once"],
])("a Service without an address takes none from one whose key becomes %s %s", async (value, when) => {
  await start();
  const key = "ananta/sharing-key";
  await scene.create(onPort("a", 80, { [key]: "k" }));
  const create = () => scene.create(onPort("new", 80, { [key]: "k" }));
  if (when === "later") await create();
  await restart(async () => {
    if (when === "at once") await create();
    await annotate("a", { [key]: value });
  });
  expect(statuses("a", "new")).toEqual([`InForce ${FIRST}`, `InForce ${SECOND}`]);
});

test("a Service that waits for another one's address does not pull that one to its own in a new site", async () => {
  await start([FIRST, SECOND]);
  const at = (address: string) => ({ "metallb.io/allow-shared-ip": "k", [ADDRESSES]: address });
  await scene.create(onPort("c", 80, at(SECOND)), onPort("a", 53, at(FIRST)), onPort("b", 80, at(FIRST)));
  await annotate("b", at(SECOND));
  await rebuild(false, [FIRST, SECOND]);
  expect(statuses("a", "c")).toEqual([`InForce ${FIRST}`, `InForce ${SECOND}`]);
});

test("a Service may leave a shared address that the new site has given away", async () => {
  await start([FIRST]);
  const key = { "metallb.io/allow-shared-ip": "k" };
  await scene.create(onPort("a", 53, key), onPort("b", 80, key));
  await rebuild(false, [FIRST, SECOND], () => scene.site.apply(vipObject("other", FIRST, {})));
  await annotate("a", { [ADDRESSES]: SECOND });
  expect(scene.statusOf("a")).toBe(`InForce ${SECOND}`);
});

test("a Service whose move is refused gets the shared address back in a new site", async () => {
  await start([FIRST]);
  const key = { "metallb.io/allow-shared-ip": "k" };
  await scene.create(onPort("a", 53, key), onPort("b", 80, key));
  await annotate("a", { [ADDRESSES]: FOREIGN });
  await rebuild(true);
  expect([scene.statusOf("b"), await served()]).toEqual([`InForce ${FIRST}`, [`${FIRST} 53 80`]]);
});

test("a Service that joins a key and conflicts there is served at its own address, also in a new site", async () => {
  await start([FIRST, SECOND]);
  const key = { "ananta/sharing-key": "k" };
  await scene.create(onPort("a", 80, {}), onPort("b", 80, key));
  await annotate("a", key);
  await rebuild(false, [FIRST, SECOND]);
  expect(statuses("a", "b")).toEqual([`SharingConflict ${FIRST}`, `InForce ${SECOND}`]);
  expect(await served()).toEqual([`${FIRST} 80`, `${SECOND} 80`]);
});

test("a Service that the Managers refuse at a shared address keeps its own, and blocks no other", async () => {
  await start();
  const key = { "ananta/sharing-key": "k" };
  await scene.create(onPort("a", 53, {}), onPort("b", 80, key));
  const loadBalancerSourceRanges = (net: number) => Array.from({ length: 200 }, (_, n) => `198.${net}.${n}.7/32`);
  await scene.patch("a", { spec: { loadBalancerSourceRanges: loadBalancerSourceRanges(18) } });
  await scene.patch("b", { spec: { loadBalancerSourceRanges: loadBalancerSourceRanges(19) } });
  await annotate("a", key);
  await scene.patch("b", { spec: { ports: [{ protocol: "TCP", port: 81 }] } });
  expect(statuses("a", "b")).toEqual([`Refused ${FIRST}`, `InForce ${SECOND}`]);
  expect(await served()).toEqual([`${FIRST} 53`, `${SECOND} 81`]);
});

test("Services with one key move when the oldest one requests it too", async () => {
  await start();
  const key = { "ananta/sharing-key": "k" };
  await scene.create(onPort("a", 53, key), onPort("b", 80, key));
  await annotate("b", { [ADDRESSES]: SECOND });
  expect([scene.statusOf("b"), await served()]).toEqual([`SharingConflict ${FIRST}`, [`${FIRST} 53 80`]]);
  await annotate("a", { [ADDRESSES]: SECOND });
  expect([scene.statusOf("a"), await served()]).toEqual([`InForce ${SECOND}`, [`${SECOND} 53 80`]]);
});

test("a request for another Service's address does not block the changes of that Service", async () => {
  await start();
  await scene.create(onPort("older", 53, { [ADDRESSES]: SECOND }), onPort("live", 80, { [ADDRESSES]: FIRST }));
  await annotate("older", { [ADDRESSES]: FIRST });
  await restart(() => scene.patch("live", { spec: { ports: [{ protocol: "TCP", port: 81 }] } }));
  expect([scene.statusOf("live"), await served()]).toEqual([`InForce ${FIRST}`, [`${FIRST} 81`, `${SECOND} 53`]]);
});

describe.each(["ananta/sharing-key", "metallb.io/allow-shared-ip"])("with %s", (key) => {
  const edits = ["a", "b"].flatMap((name) => [null, "other"].map((value) => [name, value] as const));
  const split = (name: string) => (name === "a" ? [`${FIRST} 80`, `${SECOND} 53`] : [`${FIRST} 53`, `${SECOND} 80`]);
  async function share(addresses?: string[]): Promise<void> {
    await start(addresses);
    await scene.create(onPort("a", 53, { [key]: "k" }), onPort("b", 80, { [key]: "k" }));
  }

  test.each(edits)("%s gets its own address when its key becomes %s", async (name, value) => {
    await share();
    await annotate(name, { [key]: value });
    expect([scene.statusOf(name), await served()]).toEqual([`InForce ${SECOND}`, split(name)]);
    expect(events("AddressChanged")).toHaveLength(1);
  });

  test.each(edits)("%s is served until an address is free when its key becomes %s", async (name, value) => {
    await share([FIRST]);
    await annotate(name, { [key]: value });
    await scene.patch(name === "a" ? "b" : "a", { spec: { sessionAffinity: "ClientIP" } });
    expect([scene.statusOf(name), await served()]).toEqual([`Refused ${FIRST}`, [`${FIRST} 53 80`]]);
    await restart(() => scene.run(prepareSite(scene.operator, [SECOND])));
    expect([scene.statusOf(name), await served()]).toEqual([`InForce ${SECOND}`, split(name)]);
  });

  test("a Service that is left out for a port gets its own address when it drops its key", async () => {
    await share();
    await scene.patch("a", { spec: { ports: [{ protocol: "TCP", port: 80 }] } });
    expect(scene.statusOf("a")).toBe(`SharingConflict ${FIRST}`);
    await annotate("a", { [key]: null });
    expect(statuses("a", "b")).toEqual([`InForce ${SECOND}`, `InForce ${FIRST}`]);
  });

  test.each([false, true])(
    "one that is left out and drops its key gets a free address; new site: %s",
    async (isNew) => {
      await share([FIRST]);
      await scene.patch("a", { spec: { ports: [{ protocol: "TCP", port: 80 }] } });
      await annotate("a", { [key]: null });
      if (isNew) await rebuild(true);
      await addAddress(SECOND);
      expect(statuses("a", "b")).toEqual([`InForce ${SECOND}`, `InForce ${FIRST}`]);
    },
  );

  test("a Service that is left out does not take the port in a new site", async () => {
    await share([FIRST]);
    await scene.patch("a", { spec: { ports: [{ protocol: "TCP", port: 80 }] } });
    await rebuild(true);
    expect(statuses("a", "b")).toEqual([`SharingConflict ${FIRST}`, `InForce ${FIRST}`]);
  });

  test.each([
    ["a", "other", true],
    ["b", null, false],
  ])("%s, whose key is %s, waits at the shared address also in a new site", async (name, value, isLate) => {
    await share([FIRST]);
    await annotate(name, { [key]: value });
    await rebuild(isLate);
    expect(await served()).toEqual([`${FIRST} 53 80`]);
    await addAddress(SECOND);
    expect([scene.statusOf(name), await served()]).toEqual([`InForce ${SECOND}`, split(name)]);
  });

  test("a Service that drops its key and requests the shared address is served there", async () => {
    await share();
    await annotate("a", { [key]: null, [ADDRESSES]: FIRST });
    expect([scene.statusOf("a"), await served()]).toEqual([`Refused ${FIRST}`, [`${FIRST} 53 80`]]);
  });

  test("a Service that waits for its own address does not follow the other one to a new address", async () => {
    await share([FIRST]);
    await scene.run(prepareSite(scene.operator, [], { spare: { addresses: [SECOND], automatic: false } }));
    await annotate("b", { [key]: null });
    await annotate("a", { [ADDRESSES]: SECOND });
    expect([scene.statusOf("b"), await served()]).toEqual([`InForce ${FIRST}`, split("a")]);
  });

  test.each([
    [null, [`${FIRST} 53`, `${SECOND} 80`]],
    ["other", [`${FIRST} 53 80`]],
  ])("the Vip stays when both keys become %s at once", async (value, vips) => {
    await share();
    const ids = scene.site.vipIds();
    for (const name of ["a", "b"])
      scene.api.patch(`${SERVICES}/${name}`, { metadata: { annotations: { [key]: value } } });
    await scene.settle();
    expect([await served(), scene.site.vipIds()]).toEqual([vips, expect.arrayContaining([...ids])]);
  });
});

describe.each([
  [KUBE_VIP, {}],
  ["lbipam.cilium.io/ips", { "lbipam.cilium.io/sharing-key": "k" }],
])("Services that share the address in %s", (request, key) => {
  async function share(): Promise<void> {
    await start();
    const annotations = { [request]: FIRST, ...key };
    await scene.create(having(onPort("a", 53, annotations), FIRST), having(onPort("b", 80, annotations), FIRST));
  }

  test.each(["a", "b"])("keep it when that of %s names another one, or none", async (name) => {
    await share();
    for (const text of [SECOND, "x"]) {
      await annotate(name, { [request]: text });
      expect([scene.statusOf(name), await served()]).toEqual([`AddressConflict ${FIRST}`, [`${FIRST} 53 80`]]);
    }
  });

  test.each([
    ["a", "b"],
    ["b", "a"],
  ])("move to another one, first %s and then %s", async (...names) => {
    await share();
    await annotate(names[0], { [ADDRESSES]: FOREIGN });
    expect(await served()).toEqual([`${FIRST} 53 80`]);
    for (const name of names) await annotate(name, { [ADDRESSES]: SECOND });
    await restart();
    expect([statuses("a", "b"), await served()]).toEqual([names.map(() => `InForce ${SECOND}`), [`${SECOND} 53 80`]]);
  });
});

test("loadBalancerIP comes before another balancer's annotation, unless the Service has that address", async () => {
  await start();
  const asking = (name: string, own: string, other: string) =>
    service(name, { loadBalancerIP: own }, { [KUBE_VIP]: other });
  await scene.create(
    asking("new", "203.0.113.17", FOREIGN),
    having(asking("old", FIRST, "203.0.113.18"), FIRST),
    having(asking("moved", "203.0.113.19", SECOND), SECOND),
  );
  expect(statuses("new", "old", "moved")).toEqual(["203.0.113.17", FIRST, SECOND].map((ip) => `InForce ${ip}`));
  expect(events("FieldWithoutEffect").filter(({ message }) => message.startsWith(KUBE_VIP))).toHaveLength(2);
});

test("an EgressAddress keeps an address that is in no pool", async () => {
  await start();
  scene.api.create(EGRESS_ADDRESSES, { ...egressAddress("out", "shop"), status: { addresses: [FOREIGN] } });
  await scene.site.advance(5_000);
  const status = { addresses: [FOREIGN], conditions: [{ reason: "AddressNotInPool" }] };
  expect(scene.api.all<RawEgressAddress>(EGRESS_ADDRESSES)).toMatchObject([{ status }]);
});

test("a second address of one family stays until the Service chooses, and a change gives an Event", async () => {
  await start();
  await scene.create(having(service("web"), FIRST, SECOND));
  expect(scene.statusOf("web")).toBe(`AddressConflict ${FIRST} ${SECOND}`);
  await scene.patch("web", { metadata: { annotations: { "ananta/addresses": "203.0.113.15" } } });
  expect(scene.statusOf("web")).toBe("InForce 203.0.113.15");
  expect(events("AddressChanged")).toMatchObject([{ message: `203.0.113.15 replaces ${FIRST}, as the Service asks` }]);
});

test.each([
  ["kube-vip.io/loadbalancerIPs", (ip: string) => ip],
  ["lbipam.cilium.io/ips", (ip: string) => ip],
  ["io.cilium/lb-ipam-ips", (ip: string) => ip],
  ["purelb.io/addresses", (ip: string) => ip],
  ["loxilb.io/staticIP", (ip: string) => ip],
  ["projectcalico.org/loadBalancerIPs", (ip: string) => `["${ip}"]`],
])("%s asks for an address, but takes no Service from its own", async (key, written) => {
  await start();
  const asking = (name: string, ip: string) => service(name, {}, { [key]: written(ip) });
  await scene.create(asking("new", "203.0.113.17"), asking("wrong", FOREIGN), having(asking("old", SECOND), FIRST));
  expect(["new", "wrong", "old"].map((name) => scene.statusOf(name))).toEqual([
    "InForce 203.0.113.17",
    "AddressNotInPool",
    `AddressConflict ${FIRST}`,
  ]);
});

test.each([
  ["PreferDualStack", ["IPv4", "IPv6"], {}, "InForce"],
  ["PreferDualStack", ["IPv6", "IPv4"], {}, "InForce"],
  ["PreferDualStack", ["IPv4", "IPv6"], { "ananta/addresses": "2001:db8:f::7" }, "AddressNotInPool"],
  ["RequireDualStack", ["IPv4", "IPv6"], {}, "Refused"],
])("with a pool of one family, %s of %j and %j says %s", async (ipFamilyPolicy, ipFamilies, annotations, reason) => {
  await start();
  await scene.create(service("web", { ipFamilyPolicy, ipFamilies }, annotations));
  expect(scene.statusOf("web")).toBe(`${reason} ${FIRST}`);
});

test("a Service that prefers both families gets the second one when a pool has it", async () => {
  await start();
  await scene.create(service("web", { ipFamilyPolicy: "PreferDualStack", ipFamilies: ["IPv4", "IPv6"] }));
  await scene.run(prepareSite(scene.operator, ["2001:db8:f::7"]));
  await scene.site.advance(31_000);
  expect(scene.service("web")?.ingress).toMatchObject([{ ip: FIRST }, { ip: "2001:db8:f::7" }]);
});

test("a full pool gives a resting address to its namespace also after a restart of the controller", async () => {
  await start([FIRST]);
  await scene.create(service("old"));
  await scene.delete("old");
  await scene.stopController();
  await scene.startController();
  await scene.create(service("new"));
  expect(scene.statusOf("new")).toBe(`InForce ${FIRST}`);
});

test("after an uninstall nothing is ready, and the next installation goes on with the addresses", async () => {
  await start();
  await scene.create(service("web"), service("foreign", { loadBalancerClass: "other" }));
  scene.api.create(EGRESS_ADDRESSES, egressAddress("out", "shop"));
  await scene.settle();
  await scene.stopController();
  const api = scene.api.client(scene.site.world.env("hook").clock);
  const mark = () => scene.run(markUninstalled(api, "ananta", "now"));
  expect([await mark(), await mark(), scene.statusOf("web")]).toEqual([2, 0, `Uninstalled ${FIRST}`]);
  await scene.startController();
  expect([scene.statusOf("web"), scene.statusOf("foreign")]).toEqual([`InForce ${FIRST}`, ""]);
});
