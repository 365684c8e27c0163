/**
 * Every method of a Manager, Raft's among them, gets messages that are made from its definition with odd values, and
 * the same with damaged bytes. No replica may end or log a defect.
 *
 * Raft believes a peer that claims a new term, and a replica stops on purpose if that leader's log contradicts its own.
 * Raft messages after the hello therefore have no term that could be the next here, and are cut off but not altered.
 * `test/raft/impossible.test.ts` has new terms, too.
 */
import protobuf from "protobufjs";
import { expect, test } from "vitest";
import { AnantaError } from "../../../lib/core/errors.js";
import { createRandom } from "../../../lib/core/random.js";
import * as methods from "../../../manager/api/methods.js";
import { FEATURE_LEVEL_MAX } from "../../../lib/core/feature-level.js";
import { ananta } from "../../../proto/gen/wire.js";
import type { Method } from "../../../lib/runtime/env.js";
import { callsOf } from "../../../lib/rpc/method.js";
import { VirtualWorld, testSeed } from "../../kit/virtual-world.js";
import { CLUSTER_ID, VirtualManagers } from "../../site/virtual-managers.js";
import { poolObject, ruleObject, vipObject } from "../../site/whole-site.js";

const ROUNDS = 100;
const seed = testSeed("odd-requests");
const random = createRandom(seed);
const oneOf = <Item>(items: readonly Item[]): Item => items[random.below(items.length)]!;

const root = new protobuf.Root();
root.resolvePath = (_origin, target) => new URL(`../../../proto/${target}`, import.meta.url).pathname;
root.loadSync([
  ...["operator", "cluster", "servers", "agent", "replica"].map((name) => `ananta/v1/${name}.proto`),
  "raft/v1/raft.proto",
]);
root.resolveAll();

const servedOf = (wire: Readonly<Record<string, unknown>>): readonly Method<unknown, unknown>[] =>
  Object.entries(wire).flatMap(([name, service]) =>
    /(Service|Transport)$/.test(name) ? Object.values(callsOf(service as { readonly prototype: object }, wire)) : [],
  );

const ODD_TEXTS = ["", "web", "default", "Vip", "__proto__", "constructor", "\0", "%", "\u{1f600}", "x".repeat(5_000)];
const ODD_ADDRESSES = ["203.0.113.1", "10.0.0.1", "::", "2001:db8::1", "10.0.0.0/0", "a:0", "a:99999", "999.1.1.1"];
const NUMBERS = [0, 1, 1, 2, 6, 17, 80, 255, 65_535, 65_536, 2 ** 31 - 1, 2 ** 32 - 1];
let sessionCount = 0;
/** Values that pass the first checks, so that the odd ones reach the code behind them. */
const FITTING: Readonly<Record<string, () => unknown>> = {
  origin: () => ({ session: String(++sessionCount).padStart(32, "0"), sequence: 1 }),
  identity: () => ({
    clusterId: CLUSTER_ID,
    clusterEpoch: 1,
    node: String(2 + random.below(2)),
    bootId: "b".repeat(32),
  }),
  protocolVersion: () => 1,
  clusterId: () => CLUSTER_ID,
  clusterEpoch: () => 1,
  version: () => 1,
  featureLevel: () => FEATURE_LEVEL_MAX,
  from: () => 2,
  to: () => 1,
  protocolVersionMin: () => 1,
  bootId: () => "b".repeat(32),
  tenant: () => "default",
  host: () => "2",
  capacity: () => ({ rules: 1_000, snatRanges: 100_000 }),
  addressIpv6: () => "",
  term: () => 1,
  name: () => "web",
  kind: () => "Vip",
  vip: () => "203.0.113.1",
  destination: () => "203.0.113.1",
  dip: () => "10.0.0.1",
  address: () => `10.0.0.${1 + random.below(3)}`,
  protocol: () => 6,
};

function valueOf({ name, fullName, type, resolvedType }: protobuf.Field, depth: number): unknown {
  if (name === "term" && fullName.startsWith(".ananta.raft.")) return oneOf([0, 1, 1, 1, 2 ** 52, 2 ** 63]);
  const fitting = random.below(8) > 0 ? FITTING[name]?.() : undefined;
  if (resolvedType instanceof protobuf.Type)
    return typeof fitting === "object" ? fitting : messageOf(resolvedType, depth + 1);
  if (type === "string") return typeof fitting === "string" ? fitting : oneOf([...ODD_TEXTS, ...ODD_ADDRESSES]);
  if (type === "bytes") return Uint8Array.from({ length: oneOf([0, 1, 4, 16, 17]) }, () => random.below(256));
  if (type === "bool") return random.below(2) === 0;
  if (typeof fitting === "number") return fitting;
  return oneOf([
    ...NUMBERS,
    ...(type.endsWith("64") ? [2 ** 53, 2 ** 63] : []),
    ...(type === "double" ? [NaN, -1] : []),
  ]);
}

function messageOf(type: protobuf.Type, depth = 0, only?: string): Record<string, unknown> {
  const chosen = new Set(
    type.oneofsArray.map(({ oneof }) => (only !== undefined && oneof.includes(only) ? only : oneOf(oneof))),
  );
  const message: Record<string, unknown> = {};
  for (const field of type.fieldsArray) {
    const isLeftOut =
      field.partOf === null ? random.below(field.name in FITTING ? 20 : 2) === 0 : !chosen.has(field.name);
    if (isLeftOut || depth > 5) continue;
    if (field.map) message[field.name] = { [oneOf(ODD_TEXTS)]: valueOf(field, depth) };
    else if (field.repeated) message[field.name] = Array.from({ length: random.below(3) }, () => valueOf(field, depth));
    else message[field.name] = valueOf(field, depth);
  }
  return type.name === "Hello" ? { ...message, address: "visitor:7100" } : message;
}

function damaged(bytes: Uint8Array): Uint8Array {
  const copy = Uint8Array.from(bytes);
  copy[random.below(Math.max(1, copy.length))] = random.below(256);
  return random.below(2) === 0 ? copy : copy.subarray(0, random.below(copy.length + 1));
}

const served = [...servedOf(ananta.v1), ...servedOf(ananta.raft.v1)];

test.each(served.map((method) => [method.path, method] as const))("%s", async (path, method) => {
  const world = new VirtualWorld({ seed });
  const managers = new VirtualManagers(world, { count: 1 });
  await managers.startAll();
  const origin = FITTING["origin"] as () => ananta.v1.Origin.$Properties;
  const vip = vipObject("web", "203.0.113.1", {
    rules: [ruleObject("tcp/80 -> web:80")],
    outbound: { pools: ["web"] },
  });
  await managers.call(1, methods.OPERATOR_APPLY, { origin: origin(), objects: [poolObject("web", ["10.0.0.1"]), vip] });

  const [, service = "", name = ""] = path.split("/");
  const type = root.lookupService(service).methods[name]!.resolvedRequestType!;
  const isRaft = service.startsWith("ananta.raft.");
  const request = (only?: string): Uint8Array => {
    const bytes = type.encode(messageOf(type, 0, only)).finish();
    if (random.below(5) > 0) return bytes;
    return isRaft && only !== "hello" ? bytes.subarray(0, random.below(bytes.length + 1)) : damaged(bytes);
  };
  const raw = { ...method, request: { encode: (bytes: Uint8Array) => bytes, decode: (bytes: Uint8Array) => bytes } };
  const channel = world.env("client").network.connect(`manager-1:${isRaft ? 7100 : 7400}`);
  const defects: string[] = [];
  const welcomed = new Set<number>();
  const ended = (error: unknown): void => {
    if (error instanceof AnantaError && error.code === "INTERNAL") defects.push(error.message);
  };
  for (let round = 0; round < ROUNDS; round++) {
    if (method.kind === "unary") channel.call(raw, request(), { deadlineMs: 1_000 }).catch(ended);
    else if (method.kind === "server-stream")
      channel.subscribe(raw, request()).listen({ message: () => {}, closed: ended });
    else {
      const stream = channel.open(raw);
      stream.listen({ message: () => welcomed.add(round), closed: ended });
      stream.send(request("hello"));
      await world.advance(20);
      for (let count = 0; count < 8; count++) stream.send(request());
    }
    await world.advance(20);
  }
  await world.advance(1_500);
  channel.close();
  expect(method.kind !== "bidi" || welcomed.size > 0, "some streams pass the hello").toBe(true);
  expect(managers.manager(1).raftStatus().droppedMessages > 0, "impossible messages are counted").toBe(
    isRaft && method.kind === "bidi",
  );
  expect([...managers.failures, ...defects]).toEqual([]);
  expect(world.log.lines.filter(({ level }) => level === "error")).toEqual([]);
  expect((await managers.call(1, methods.OPERATOR_LIST, { kind: "Vip" })).index).toBeGreaterThan(0);
});
