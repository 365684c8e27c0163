/** Which Service gets which address: pools for namespaces, sharing, MetalLB's annotations, and a new site. */
import { afterEach, describe, expect, test, vi } from "vitest";
import { EGRESS_ADDRESSES, type RawEgressAddress } from "../../kubernetes/egress/resources.js";
import { Namespace, type WithData } from "../../kubernetes/pods/namespace.js";
import { Preparation, prepareSite } from "../../kubernetes/pods/site-upkeep.js";
import { AnantaError } from "../../lib/core/errors.js";
import { parseIdentity } from "../../lib/core/identity.js";
import { egressAddress } from "./egress-resources.js";
import { service } from "./resources.js";
import { Scene } from "./scene.js";

const [FIRST, SECOND, THIRD] = ["203.0.113.10", "203.0.113.11", "203.0.113.12"];
const [OWN, OTHER] = ["192.0.2.7", "192.0.2.8"];
const [ADDRESSES, POOL, KEY] = ["ananta/addresses", "ananta/address-pool", "ananta/sharing-key"];

let scene: Scene;
afterEach(() => scene.stop());

async function start(addresses?: string[]): Promise<void> {
  scene = await Scene.start("addresses", addresses);
  await scene.startController();
}

/** `key` is "namespace/name". */
function at(key: string, annotations: Readonly<Record<string, string>> = {}, port = 80) {
  const [namespace, name = ""] = key.split("/");
  const plain = service(name, { ports: [{ protocol: "TCP", port }] }, annotations);
  return { ...plain, metadata: { ...plain.metadata, namespace } };
}
const having = (ip: string, plain: ReturnType<typeof at>) => ({
  ...plain,
  status: { loadBalancer: { ingress: [{ ip }] } },
});
const statuses = (...names: readonly string[]) => names.map((name) => scene.statusOf(name));
const inForce = (...addresses: readonly string[]) => addresses.map((address) => `InForce ${address}`);
const annotate = (name: string, annotations: object) => scene.patch(name, { metadata: { annotations } });
const applyPool = (name: string, addresses: string[], fields: object = {}) =>
  scene.run(scene.operator.apply([{ metadata: { name }, addressPool: { addresses, ...fields } }]));
const portsAt = async (address: string) =>
  (await scene.objects("Vip")).find(({ vip }) => vip?.address === address)?.vip?.rules?.map(({ port }) => port);

describe("in a new site a Service gets its address back", () => {
  test.each([
    ["another namespace requests it", at("guest/new", { [ADDRESSES]: FIRST }), {}, ["InForce", "Refused"]],
    ["a new one takes any", at("guest/new"), {}, ["InForce", `InForce ${SECOND}`]],
    ["its own request is wrong", at("guest/new"), { [ADDRESSES]: "x" }, ["InvalidAddress", `InForce ${SECOND}`]],
    [
      "it requests that of another",
      having(THIRD, at("guest/new")),
      { [ADDRESSES]: THIRD },
      ["Refused", `InForce ${THIRD}`],
    ],
  ])("although %s", async (_, other, annotations, [reason, ofOther]) => {
    scene = await Scene.start("new site");
    await scene.create(other, having(FIRST, at("shop/web", annotations)));
    await scene.startController();
    expect(statuses("web", "new")).toEqual([`${reason} ${FIRST}`, ofOther]);
  });

  test("although more new ones come before it than one pass takes", async () => {
    scene = await Scene.start("many", [`${FIRST}-${SECOND}`]);
    const many = Array.from({ length: 500 }, (_, n) => at(`guest/n${n}`, n < 2 ? {} : { [ADDRESSES]: "x" }));
    await scene.create(...many, having(FIRST, at("shop/web")));
    await scene.startController();
    await scene.settle();
    expect(statuses("web")).toEqual(inForce(FIRST));
  });

  test("as an EgressAddress does, although the pool comes after the controller", async () => {
    await start(["2001:db8:f::/120"]);
    scene.api.create(EGRESS_ADDRESSES, { ...egressAddress("out", "shop"), status: { addresses: [FIRST] } });
    await scene.create(having(SECOND, at("shop/web")));
    await scene.site.advance(20_000);
    expect(statuses("web")).toEqual([`AddressNotInPool ${SECOND}`]);
    await applyPool("late", [`${FIRST}-${THIRD}`]);
    await scene.create(at("guest/new"));
    expect(statuses("web", "new")).toEqual(inForce(SECOND, THIRD));
    expect(scene.api.all<RawEgressAddress>(EGRESS_ADDRESSES)[0]?.status?.addresses).toEqual([FIRST]);
  });

  test("although a new one comes before the controller has noticed the loss", async () => {
    await start();
    await applyPool("public", [`${FIRST}-${THIRD}`], { restSeconds: 0 });
    await scene.create(at("shop/web"));
    await scene.run(scene.operator.delete([{ kind: "Vip", name: (await scene.objects("Vip"))[0]!.metadata!.name! }]));
    await scene.create(at("guest/new"));
    await scene.site.advance(2_000);
    expect(statuses("web", "new")).toEqual(inForce(FIRST, SECOND));
  });

  test("with all that have shared it", async () => {
    scene = await Scene.start("shared again");
    await applyPool("front", [OWN], { kubernetes: { shareAcrossNamespaces: true } });
    const [key, both] = [{ [KEY]: "a" }, { [KEY]: "a", [ADDRESSES]: OWN }];
    await scene.create(at("guest/new", both), having(OWN, at("shop/web", key)), having(OWN, at("dns/dns", both, 53)));
    await scene.startController();
    expect(statuses("web", "dns", "new")).toEqual([...inForce(OWN, OWN), "SharingConflict"]);
  });
});

test.each(["operator/olga", "tenant/default/tom"])(
  "a pool serves only its namespaces, and those first, for %s",
  async (path) => {
    scene = await Scene.start("namespaces", [`${FIRST}-${SECOND}`]);
    await applyPool("public", [`${FIRST}-${SECOND}`], { tenants: ["default"] });
    await applyPool("own", [OWN, OTHER], { tenants: ["default"], kubernetes: { namespaces: ["shop"] } });
    scene.site.world.env("controller", { identity: parseIdentity(`spiffe://site/${path}`)! });
    await scene.startController();
    await scene.create(
      at("guest/a", { [ADDRESSES]: OWN }),
      at("guest/b", { [POOL]: "own" }),
      at("guest/c"),
      at("shop/d"),
    );
    await scene.create(at("guest/e", { [POOL]: "public", [ADDRESSES]: OTHER }), at("guest/f"));
    await scene.create(at("guest/g"));
    expect(statuses("a", "b", "c", "d", "e", "f", "g")).toEqual([
      ...["PoolNotAllowed", "PoolNotAllowed", ...inForce(FIRST, OWN)],
      ...["Refused", ...inForce(SECOND), "Refused"],
    ]);
    await scene.delete("g");
    await applyPool("own", [OWN, OTHER], { tenants: ["default"], kubernetes: { namespaces: ["guest"] } });
    await scene.site.advance(10_000);
    expect(statuses("b", "d")).toEqual(inForce(OTHER, OWN));
  },
);

test.each([
  ["any address", {}],
  ["its pool", { [POOL]: "public" }],
])("a full pool gives a resting address only to its namespace, for a Service that asks for %s", async (_, request) => {
  await start([FIRST]);
  await scene.create(at("shop/old"));
  await scene.delete("old");
  await scene.create(at("guest/other", request), at("shop/new", request), at("shop/next", request));
  expect(statuses("other", "new", "next")).toEqual(["Refused", ...inForce(FIRST), "Refused"]);
  await scene.site.advance(40_000);
  expect(scene.service("next")?.conditions[0]?.message).toContain("no IPv4 address is free");
  await scene.delete("new");
  await scene.site.advance(1_500);
  expect(statuses("other", "next")).toEqual(["Refused", ...inForce(FIRST)]);
});

test("a full pool gives the address of a Service that changes its type to one that waits", async () => {
  await start([FIRST]);
  await scene.create(at("shop/old"));
  await scene.create(at("shop/new"));
  await scene.patch("old", { spec: { type: "ClusterIP" } });
  await scene.site.advance(1_500);
  expect(statuses("old", "new")).toEqual(["", ...inForce(FIRST)]);
});

describe.each([KEY, "metallb.io/allow-shared-ip"])("with %s, namespaces", (key) => {
  const front = { [key]: "front", [ADDRESSES]: OWN };
  async function share(kubernetes: object): Promise<void> {
    await start();
    await applyPool("front", [OWN, OTHER], { automatic: false, kubernetes });
    await scene.create(at("guest/old", { [key]: "front" }));
    await scene.create(at("shop/web", front));
    await scene.create(at("dns/dns", front, 53));
  }

  test("share no address unless its pool allows it, and none that does not list them", async () => {
    await share({});
    expect(statuses("web", "dns")).toEqual([...inForce(OWN), "SharingConflict"]);
    await applyPool("front", [OWN], { kubernetes: { shareAcrossNamespaces: true, namespaces: ["shop", "dns"] } });
    await scene.create(at("mail/smtp", front, 25), at("dns/keyless", { [ADDRESSES]: OWN }, 54));
    expect(statuses("dns", "smtp", "keyless")).toEqual([...inForce(OWN), "PoolNotAllowed", "Refused"]);
    expect(await portsAt(OWN)).toEqual([53, 80]);
  });

  test("take no port from each other, and leave with their own", async () => {
    await share({ shareAcrossNamespaces: true });
    await annotate("old", front);
    expect(statuses("old", "web", "dns")).toEqual([`SharingConflict ${FIRST}`, ...inForce(OWN, OWN)]);
    await scene.delete("dns");
    expect([scene.service("dns"), await portsAt(OWN)]).toEqual([undefined, [80]]);
  });

  test.each(
    ["web", "dns"].flatMap((name) => [
      [name, { [ADDRESSES]: "x" }, "InvalidAddress"] as const,
      [name, { [ADDRESSES]: "198.18.0.1" }, "AddressNotInPool"] as const,
      [name, { [ADDRESSES]: SECOND }, "Refused"] as const,
      [name, { [ADDRESSES]: null, [POOL]: "fornt" }, "Refused"] as const,
    ]),
  )("go on sharing when %s asks in vain for %j", async (name, request, reason) => {
    await share({ shareAcrossNamespaces: true });
    await scene.create(at("guest/keyless"));
    const before = await scene.objects("Vip");
    await annotate(name, request);
    await scene.site.advance(10_000);
    expect(statuses("web", "dns")).toEqual(["web", "dns"].map((one) => `${one === name ? reason : "InForce"} ${OWN}`));
    expect((await scene.objects("Vip")).map(({ metadata }) => metadata)).toEqual(
      before.map(({ metadata }) => metadata),
    );
  });

  test("keep their own addresses when a common one is refused", async () => {
    await start();
    await applyPool("front", [OWN], { automatic: false, kubernetes: { shareAcrossNamespaces: true } });
    await scene.create(at("guest/keyless", { [ADDRESSES]: OWN }), at("shop/web", { [key]: "front" }));
    await scene.create(at("dns/dns", { [key]: "front" }, 53));
    for (const name of ["web", "dns"]) await annotate(name, front);
    expect(statuses("web", "dns")).toEqual([`Refused ${FIRST}`, `Refused ${SECOND}`]);
    await scene.delete("keyless");
    await scene.site.advance(40_000);
    expect([statuses("web", "dns"), await scene.addresses()]).toEqual([inForce(OWN, OWN), [OWN]]);
  });

  test("give no address of another pool to one that leaves for a wrong pool", async () => {
    await share({ shareAcrossNamespaces: true });
    await annotate("dns", { [key]: "other", [ADDRESSES]: null, [POOL]: "fornt" });
    expect(statuses("web", "dns")).toEqual([...inForce(OWN), `Refused ${OWN}`]);
  });

  test("keep their Vip when the first Service is deleted unseen, among more than one pass takes", async () => {
    await share({ shareAcrossNamespaces: true });
    const ids = scene.site.vipIds();
    await scene.stopController();
    await scene.delete("web");
    await scene.create(...Array.from({ length: 500 }, (_, n) => at(`guest/n${n}`, { [ADDRESSES]: "x" })));
    await scene.startController();
    await scene.settle();
    expect([statuses("dns"), await portsAt(OWN), scene.site.vipIds()]).toEqual([inForce(OWN), [53], ids]);
  });

  test("never get the source ranges of one that moves on", async () => {
    await share({ shareAcrossNamespaces: true });
    await scene.patch("web", { spec: { loadBalancerSourceRanges: ["198.51.100.0/24"] } });
    await scene.patch("dns", { spec: { loadBalancerSourceRanges: ["198.18.0.0/24"] } });
    const groupsAt = async (address: string) =>
      (await scene.objects("Vip")).find(({ vip }) => vip?.address === address)?.vip?.securityGroups;
    const shared = await groupsAt(OWN);
    await annotate("web", { [ADDRESSES]: OTHER });
    expect(await groupsAt(OWN)).toEqual(shared);
    expect(await groupsAt(OTHER)).not.toEqual(shared);
    expect(await scene.objects("SecurityGroup")).toHaveLength(2);
  });

  test("keep a port that an older Service adds", async () => {
    await share({ shareAcrossNamespaces: true });
    await scene.patch("web", { spec: { ports: [80, 53].map((port) => ({ protocol: "TCP", port })) } });
    expect([statuses("web", "dns"), await portsAt(OWN)]).toEqual([[`SharingConflict ${OWN}`, ...inForce(OWN)], [53]]);
  });

  test("go on sharing while their pool is missing", async () => {
    await share({ shareAcrossNamespaces: true });
    await scene.run(scene.operator.delete([{ kind: "AddressPool", name: "front" }]));
    await scene.site.advance(40_000);
    expect(statuses("web", "dns")).toEqual(inForce(OWN, OWN));
  });

  test.each([
    ["is deleted", () => scene.delete("web"), ""],
    ["moves on", () => annotate("web", { [ADDRESSES]: OTHER }), `InForce ${OTHER}`],
    ["stops sharing", () => annotate("web", { [ADDRESSES]: OTHER, [key]: null }), `InForce ${OTHER}`],
  ])("keep their Vip when the first Service %s", async (_, leave, status) => {
    await share({ shareAcrossNamespaces: true });
    const ids = scene.site.vipIds();
    await leave();
    expect([statuses("web", "dns"), await portsAt(OWN)]).toEqual([[status, ...inForce(OWN)], [53]]);
    expect(scene.site.vipIds()).toEqual(expect.arrayContaining([...ids]));
  });
});

test.each(["metallb.io", "metallb.universe.tf"])(
  "the annotations of %s count, unless there is one of ours",
  async (prefix) => {
    await start();
    await applyPool("own", [OWN], { automatic: false });
    const [pinned, shared] = [`${prefix}/loadBalancerIPs`, { [`${prefix}/allow-shared-ip`]: "yes" }];
    await scene.create(at("shop/a", shared), at("shop/b", shared, 443));
    await scene.create(
      at("shop/c", shared),
      at("shop/d", { ...shared, [pinned]: "203.0.113.20" }),
      at("shop/e", { [`${prefix}/address-pool`]: "own" }),
      at("shop/f", { [pinned]: "203.0.113.21", [ADDRESSES]: "203.0.113.22" }),
    );
    expect(statuses("a", "b", "c", "d", "e", "f")).toEqual(
      inForce(FIRST, FIRST, SECOND, "203.0.113.20", OWN, "203.0.113.22"),
    );
    await scene.delete("a");
    await scene.create(at("shop/a")); // the Vip of b was named after it
    expect([statuses("a", "b"), await portsAt(FIRST)]).toEqual([inForce(THIRD, FIRST), [443]]);
  },
);

test("the chart's pools can be renamed under their Services, and one that a Service names holds up no other", async () => {
  await start();
  const own = { addresses: [OWN], namespaces: ["shop"] };
  await scene.run(prepareSite(scene.operator, [OTHER], { own }));
  await scene.create(at("shop/web"), at("guest/named", { [POOL]: "kubernetes" }));
  await expect(scene.run(prepareSite(scene.operator, [], { renamed: own }))).rejects.toThrow(
    /guest-named.*keep the pool/,
  );
  const names = (await scene.objects("AddressPool")).map(({ metadata }) => metadata?.name);
  expect([names, statuses("web", "named")]).toEqual([["kubernetes", "public", "renamed"], inForce(OWN, OTHER)]);
});

test("the chart's pools stay when their successors are refused", async () => {
  await start();
  await scene.run(prepareSite(scene.operator, [], { own: { addresses: [OWN] } }));
  await expect(scene.run(prepareSite(scene.operator, [], { next: { addresses: [OWN, "x"] } }))).rejects.toThrow('"x"');
  await scene.create(at("shop/web", { [POOL]: "own" }));
  expect(statuses("web")).toEqual(inForce(OWN));
});

test.each([
  ["a typo", "x", '"x"'],
  ["the range of an operator's pool", FIRST, "public"],
  ["the range of a former pool that a Service names", OTHER, "kubernetes"],
])("no pool of the chart is deleted for a successor with %s", async (_, range, hint) => {
  await start();
  await scene.run(prepareSite(scene.operator, [OTHER], { own: { addresses: [OWN] } }));
  await scene.create(at("guest/named", { [POOL]: "kubernetes" }));
  const deletion = vi.spyOn(scene.operator, "delete");
  await expect(scene.run(prepareSite(scene.operator, [], { next: { addresses: [OWN, range] } }))).rejects.toThrow(hint);
  expect(deletion).not.toHaveBeenCalled();
});

test.each([
  [`${OTHER} - ${OWN}`, `write ${OWN}-${OTHER}`],
  ["127.0.0.0/28", "which no service can have"],
  [FIRST, "public"],
])("the chart's range %s gives one Event that says what is wrong", async (range, hint) => {
  await start();
  const env = scene.site.world.env("keeper");
  const namespace = new Namespace(scene.api.client(env.clock), "ananta");
  scene.api.create(namespace.pathOf("podtemplates"), { metadata: { name: "ananta-manager" } });
  const preparation = new Preparation(env, namespace);
  const step = (text: string, epoch = 1) =>
    scene.run(preparation.step(epoch, () => prepareSite(scene.operator, [text])));
  const afterRebuild = () => Promise.reject(new AnantaError("SESSION_EXPIRED", "the session has ended"));
  await expect(scene.run(preparation.step(1, afterRebuild))).rejects.toThrow("session");
  for (let attempt = 0; attempt < 2; attempt++) await expect(step(range)).rejects.toThrow(hint);
  expect(preparation.problem).toContain(hint);
  expect(scene.api.all("/api/v1/events")).toMatchObject([{ reason: "AddressesRefused", message: preparation.problem }]);
  const published = () => scene.api.all<WithData>(namespace.pathOf("configmaps")).map(({ data }) => data);
  expect(published()).toEqual([{ "problem.addresses": preparation.problem }]);
  await step(`${OWN} - ${OTHER}`);
  expect([preparation.epoch, published()]).toEqual([1, [{}]]);
  await expect(step(range, 2)).rejects.toThrow(hint); // the same refusal after a rebuild is reported again
  expect(published()).toEqual([{ "problem.addresses": expect.stringContaining(hint) as string }]);
});

test("a range that includes the address of a node gives it to no Service", async () => {
  await start(["10.0.1.1-10.0.1.2"]);
  await scene.create(at("shop/web"), at("shop/pinned", { [ADDRESSES]: "10.0.1.1" }));
  expect(statuses("web", "pinned")).toEqual([...inForce("10.0.1.2"), "Refused"]);
});
