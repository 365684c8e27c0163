/** Encoding of items: both ends must have the same values, or their digests differ. */
import { expect, test } from "vitest";
import type { DipId, IpAddress, LogIndex, MuxId, PoolId, VipId } from "../../lib/core/brands.js";
import { hex } from "../../lib/core/hex.js";
import { digestOf, formatDigest } from "../../lib/dataplane/digest.js";
import { type HostItem, hostItemKey } from "../../lib/dataplane/host-items.js";
import type { MuxItem } from "../../lib/dataplane/mux-items.js";
import { viewUpdate } from "../../manager/projection/update-messages.js";
import { MESSAGES } from "../../proto/gen/shapes.js";
import { ananta } from "../../proto/gen/wire.js";
import { HOST_ITEMS as CODEC } from "../../lib/projection/host-item-codec.js";
import type { ItemCodec } from "../../lib/projection/item-codec.js";
import { MUX_ITEMS } from "../../lib/projection/mux-item-codec.js";
import { decoded } from "../kit/decoded.js";
import { HOST_SAMPLES, MUX_SAMPLES } from "./item-samples.js";

const at = { clusterEpoch: 1, index: 5 as LogIndex, digest: "0123456789abcdef" };
const vipId = 3 as VipId;
const dipId = 7 as DipId;
const poolId = 2 as PoolId;
const vip = "2001:db8::10" as IpAddress;

const HOST_ITEMS: readonly HostItem[] = [
  { kind: "dip", dipId, address: vip, locator: vip, tenant: "default" },
  { kind: "dip", dipId: 8 as DipId, address: vip, locator: vip, tenant: "blue", groups: ["blue/web", "blue/ssh"] },
  { kind: "endpoint", vipId, vip, protocol: 6, port: 80, dipId, dipPort: 8080 },
  {
    kind: "endpoint",
    vipId,
    vip,
    protocol: 17,
    port: 0,
    dipId,
    dipPort: 0,
    floating: true,
    hairpin: "drop",
    idleSeconds: 60,
    idleReset: false,
    fastpath: false,
    groups: ["default/web"],
  },
  { kind: "outbound", dipId, vipId, vip },
  {
    kind: "outbound",
    dipId,
    vipId: 4 as VipId,
    vip,
    selection: "paired",
    udpMapping: "endpointIndependent",
    tcpIdleSeconds: 1_200,
    udpIdleSeconds: 60,
    idleReset: false,
    onExhaustion: "drop",
    queueSeconds: 0,
  },
  { kind: "outbound", dipId, vipId: 5 as VipId, vip, destinations: ["0.0.0.0/0"], except: ["10.0.0.0/8"], priority: 7 },
  {
    kind: "probe",
    poolId,
    dipId,
    protocol: "http",
    port: 8080,
    intervalSeconds: 5,
    timeoutSeconds: 3,
    healthyThreshold: 2,
    unhealthyThreshold: 2,
    path: "/",
    host: "",
    expectedStatus: ["200-299"],
    sendText: "a",
    expectText: "b",
    service: "c",
    query: "d",
    queryType: "A",
    command: "e",
    allPorts: true,
    served: [
      { protocol: 6, port: 80 },
      { protocol: 17, port: 0, vip },
    ],
  },
  {
    kind: "group",
    group: "default/web",
    rules: [
      { direction: "in", protocol: "udp", ports: ["8080"], peer: "sg:default/lb", action: "allow", priority: 100 },
      { direction: "out", protocol: "all", ports: [], peer: "0.0.0.0/0", action: "deny", priority: 4_096 },
    ],
  },
  { kind: "mux", muxId: 1 as MuxId, address: "192.0.2.1" as IpAddress },
  { kind: "mux", muxId: 2 as MuxId, address: "192.0.2.2" as IpAddress, addressIpv6: vip, stopped: true },
  { kind: "internal", prefix: "10.0.0.0/8" },
  { kind: "internal", prefix: "10.0.0.0/8", tenant: "blue" },
];

test("an agent has the items that its replica sent, with equal digests", () => {
  const received = CODEC.decode(decoded(ananta.v1.ProjectionUpdate, viewUpdate(CODEC, HOST_ITEMS, at))).upserts;
  expect(received).toEqual(HOST_ITEMS);
  expect(received.map((item) => digestOf(hostItemKey(item), item))).toEqual(
    HOST_ITEMS.map((item) => digestOf(hostItemKey(item), item)),
  );
});

test.each([{ destinations: ["0.0.0.0/0"] }, { except: ["10.0.0.0/8"] }, { priority: 1 }])(
  "a VIP with %j is not sent as the item that an older agent would use for all destinations",
  (fields) => {
    const { hostItems } = viewUpdate(CODEC, [{ kind: "outbound", dipId, vipId, vip, ...fields }], at);
    expect(hostItems?.map((item) => Object.keys(item))).toEqual([["restrictedOutbound"]]);
  },
);

const SAMPLES = [
  ...MUX_SAMPLES.map((item) => ({ item, codec: MUX_ITEMS as ItemCodec<MuxItem | HostItem>, type: "MuxItem" })),
  ...HOST_SAMPLES.map((item) => ({ item, codec: CODEC as ItemCodec<MuxItem | HostItem>, type: "HostItem" })),
].map((sample) => ({ ...sample, update: decoded(ananta.v1.ProjectionUpdate, sample.codec.encode({}, [sample.item])) }));

test("each kind of item arrives as it was sent, with all of its fields and with the fewest", () => {
  for (const { item, codec, update } of SAMPLES) expect(codec.decode(update).upserts).toStrictEqual([item]);
});

test("keys, digests and bytes of items are those that released receivers expect", async () => {
  const lines = SAMPLES.map(({ item, codec, type, update }) => {
    const bytes = hex(ananta.v1.ProjectionUpdate.encode(update).finish());
    return `${type} ${codec.key(item)} ${formatDigest(digestOf(codec.key(item), item))} ${bytes}\n`;
  });
  await expect(lines.join("")).toMatchFileSnapshot("golden-items.txt");
});

test("each field of the items' messages is set by an item", () => {
  const fields = new Set<string>();
  const set = new Set<string>();
  const visit = (type: string, message: object): void => {
    for (const { name, type: inner } of MESSAGES[type]?.fields ?? []) {
      fields.add(`${type}.${name}`);
      if (!Object.hasOwn(message, name)) continue;
      for (const value of [(message as Record<string, unknown>)[name]].flat()) {
        set.add(`${type}.${name}`);
        visit(inner, value as object);
      }
    }
  };
  for (const { type, update } of SAMPLES) for (const one of [...update.muxItems, ...update.hostItems]) visit(type, one);
  expect(fields.size).toBeGreaterThan(200);
  expect([...fields].filter((name) => !set.has(name))).toEqual([]);
});

test("a host does not get the key of the MUXes", () => {
  const site = { kind: "site", hashKey: new Uint8Array(8), muxKey: new Uint8Array(16) } as const;
  const [sent] = decoded(ananta.v1.ProjectionUpdate, CODEC.encode({}, [site])).hostItems;
  expect(sent?.site?.muxKey).toHaveLength(0);
});

const endpoint = { vipId, vip, protocol: 6, dipId };

test.each<[string, ananta.v1.HostItem.$Properties]>([
  ['"moon" is not known; this agent is too old for its Managers', { endpoint: { ...endpoint, hairpin: "moon" } }],
  ["ids count from 1", { endpoint: { ...endpoint, dipId: 0 } }],
  ['"moon" is not an IP address', { range: { ...endpoint, vip: "moon" } }],
  ["65536 is no port", { endpoint: { ...endpoint, endPort: 65_536 } }],
  [
    "a table has 1 to max_members members of weight above 0",
    { table: { poolId, maxMembers: 1, members: [{ dipId }] } },
  ],
  ["the kind of an item is not known", { gate: { poolId, dipId } }],
  ["the kind of an item is not known", {}],
])("an invalid item ends an agent's stream with a reason: %s", (reason, item) => {
  const update = decoded(ananta.v1.ProjectionUpdate, { hostItems: [item] });
  expect(() => CODEC.decode(update)).toThrow(`host_items: ${reason}`);
});

test.each<[string, ananta.v1.MuxItem.$Properties]>([
  ["protocol 0 has no ports", { rule: { vipId, poolId, port: 80 } }],
  ["distribution 3 is not known; this MUX is too old", { rule: { vipId, poolId, distribution: 3 } }],
  ["member state 4 is not known", { pool: { poolId, members: [{ dipId, state: 4 }] } }],
])("an invalid item ends a MUX's stream with a reason: %s", (reason, item) => {
  const update = decoded(ananta.v1.ProjectionUpdate, { muxItems: [item] });
  expect(() => MUX_ITEMS.decode(update)).toThrow(`mux_items: ${reason}`);
});
