/** Forms of files that people and programs write, files beyond the limits, and sets that need several requests. */
import { describe, expect, it } from "vitest";
import { stepsOf } from "../../cli/objects/apply-steps.js";
import { checkManifests, type ManifestObject, parseManifest } from "../../cli/objects/manifests.js";
import { scanJson } from "../../lib/core/json-text.js";
import { createRandom } from "../../lib/core/random.js";
import { testSeed } from "../kit/virtual-world.js";
import { CliSite } from "./cli-site.js";

function check(text: string) {
  const read: ManifestObject[] = [];
  const problems: string[] = [];
  parseManifest("a", text, read, problems);
  const checked = checkManifests(read, null);
  return { objects: checked.objects.map(({ object }) => object), problems: [...problems, ...checked.problems] };
}

const object = (kind: string, name: string, spec: object) => ({
  apiVersion: "ananta/v1",
  kind,
  metadata: { name },
  spec,
});
const pool = (name: string, port = 80) => object("BackendPool", name, { probe: { protocol: "tcp", port } });
const json = (value: unknown, indent = 0): string => JSON.stringify(value, null, indent);
const lines = (objects: readonly object[]): string => objects.map((one) => `${json(one)}\n`).join("");
const item = (name: string, spec: string): string =>
  `- {apiVersion: ananta/v1, kind: BackendPool, metadata: {name: ${name}}, spec: ${spec}}\n`;
const many = <Item>(count: number, make: (at: number) => Item): Item[] =>
  Array.from({ length: count }, (_, at) => make(at));

describe("the same objects are read from", () => {
  const both = [pool("a"), pool("b")];
  const expected = check(both.map((one) => json(one)).join("\n---\n"));
  const first = item("a", "{probe: &p {protocol: tcp, port: 80}}");
  it.each([
    ["a JSON array", json(both, 2)],
    ["JSON Lines", `${lines(both)}\n`],
    ["JSON values one after the other, as from jq", both.map((one) => json(one, 2)).join("\n")],
    ["joined arrays with byte order marks", both.map((one) => `\ufeff${json([one])}`).join("")],
    ["joined YAML files with byte order marks", both.map((one) => `\ufeff---\r\n${json(one)}\r\n`).join("")],
    ["a list with a reference", first + item("b", "{probe: *p}")],
    ["a merge key", first + item("b", "{probe: {<<: *p}}")],
    [
      "a merge below the own fields",
      first + item("b", "{probe: {port: 80, <<: [{protocol: tcp, port: 1}, {protocol: udp}]}}"),
    ],
    ["a merge key in YAML 1.1", `%YAML 1.1\n---\n${first}${item("b", "{probe: {<<: *p}}")}`],
  ])("%s", (_form, text) => {
    expect(expected.objects).toHaveLength(2);
    expect(check(text)).toEqual(expected);
  });
});

it("900 pools share one health check", () => {
  const text = many(900, (at) => item(`p${at}`, at === 0 ? "&s {probe: {protocol: tcp, port: 80}}" : "*s")).join("");
  expect(check(text).objects).toHaveLength(900);
});

const doubling = many(40, (at) => `a${at + 1}: &a${at + 1} [*a${at}, *a${at}]\n`).join("");
it.each([
  ["a reference to itself", "a: 1\nb: &x {c: [*x]}", /^a:2:12: \*x refers to the value that it is a part of$/],
  ["a merge of itself", "a: &x\n  <<: *x", /^a:2:7: \*x refers/],
  ["a merge of a number", "a:\n  <<: 1", /^a:2:3: << takes a mapping/],
  [
    "an anchor of another document",
    `${item("a", "&s {}")}---\n${item("b", "*s")}`,
    /^a:3:\d+: &s is in another document/,
  ],
  ["references that double 40 times", `a0: &a0 x\n${doubling}`, /^a:\d+:\d+: too many values/],
  [
    "merges that double 40 times",
    `a0: &a0 {b: 1}\n${doubling.replaceAll("[", "{<<: [").replaceAll("]", "]}")}`,
    /too many values/,
  ],
  ["a very long text", `a: 1\nb: "${"x".repeat(2_000_000)}"`, /^a:2:4: more than 1000000 characters/],
  ["deep brackets", "[".repeat(1_000_000), /^a:1:\d+: more than 64 levels/],
  ["deep lists", "- ".repeat(1_000_000), /^a:1:\d+: more than 64 levels/],
  [
    "depth by references",
    `a0: &a0 x\n${many(70, (at) => `a${at + 1}: &a${at + 1} [*a${at}]\n`).join("")}`,
    /more than 64 levels/,
  ],
  [
    "a wrong value that is merged",
    `${item("a", "{}")}${item("b", "{probe: {protocol: tcp,\n    <<: {port: 0.5}}}")}`,
    /^a:3:16: spec.probe.port/,
  ],
  ["a wrong value in JSON Lines", lines([pool("a"), pool("b"), pool("c", 70_000)]), /^a:3:\d+: spec.probe.port/],
  ["a wrong value in an array", json([pool("a"), pool("b", 70_000)], 1), /^a:24:13: spec.probe.port/],
  ["a line that is cut off", `${lines([pool("a")])}{"kind": \n${lines([pool("b")])}`, /^a:2:\d+: not JSON/],
])("%s is refused with its place", (_what, text, expected) => {
  expect(check(text).problems).toEqual([expect.stringMatching(expected)]);
});

it("the scanner of JSON agrees with JSON.parse on damaged text", () => {
  const random = createRandom(testSeed("json"));
  const sample = json({ a: [1, -0.5e3, true, null, [], {}], 'b"\\': { c: "d\n\u0001" } }, 1);
  for (let round = 0; round < 5_000; round++) {
    const at = random.below(sample.length);
    const text = sample.slice(0, at) + '{}[],:"\\0e.- \n'.charAt(random.below(16)) + sample.slice(at + random.below(3));
    const scan = scanJson(text, 0);
    const parse = expect(() => JSON.parse(text) as unknown, text);
    if ("end" in scan && text.slice(scan.end).trim() === "") parse.not.toThrow();
    else parse.toThrow();
  }
});

describe("advice works when it is followed", () => {
  const address = "{apiVersion: ananta/v1, kind: Vip, metadata: {name: a}, spec: {address: @}}";
  const space = "{apiVersion: ananta/v1, kind: Tenant, metadata: {name: a}, spec: {addressSpaces: [@]}}";
  const label = "{apiVersion: ananta/v1, kind: Tenant, metadata: {name: a, labels: {b: @}}, spec: {}}";
  const mapped = ["0:0:0:0:0:ffff:c633:640c", "::FFFF:198.51.100.12", "::ffff:c633:640c"];
  it.each<readonly [string, string, boolean]>([
    ...[...mapped, "2001:DB8:0::1"].map((text) => [address, `"${text}"`, true] as const),
    ...["::ffff:127.0.0.1", "FE80:0::1"].map((text) => [address, `"${text}"`, false] as const),
    [space, "10.1.2.3/8", true],
    [space, '"0:0:0:0:0:ffff:a00:1/104"', false],
    ...["1.10", "+7", "True"].map((text) => [label, text, true] as const),
    [label, "-7", false],
  ])("%s with %s", (template, written, hasAdvice) => {
    const [problem = ""] = check(template.replace("@", written)).problems;
    const advised = /; write "?([^ "]+)(?:" in quotes)?$/.exec(problem)?.[1];
    expect([problem === "", advised !== undefined]).toEqual([false, hasAdvice]);
    if (advised !== undefined) expect(check(template.replace("@", `"${advised}"`)).problems).toEqual([]);
  });
});

describe("apply --in-steps", () => {
  const vip = (at: number) =>
    object("Vip", `v${at}`, {
      address: `203.0.${at >> 8}.${at & 255}`,
      rules: [{ name: "http", protocol: "tcp", port: 80, pool: `p${at}` }],
    });
  const files = { "all.jsonl": lines([...many(600, vip), ...many(600, (at) => pool(`p${at}`))]) };

  it("applies pools before the VIPs that name them, and shows each step", async () => {
    const site = await CliSite.start("steps", { muxes: 0, hosts: [] });
    const run = await site.run("apply --in-steps --no-wait -f all.jsonl", { files });
    const warning = "warning: no MUX is live: nothing is in force until one joins\n";
    expect(run).toMatchObject({
      code: 0,
      err: `step 1 of 2: 1000 objects\n${warning}step 2 of 2: 200 objects\n${warning}`,
    });
    expect([site.stored.length, run.out.split("\n")[0]]).toEqual([1_200, "backendpool/p0 created"]);
  });

  it("keeps security groups that name each other in one step, behind those that they name", () => {
    const rule = (peer: number, priority: number) => ({
      direction: "in",
      protocol: "all",
      action: "allow",
      peer: `sg:g${peer}`,
      priority,
    });
    // Circles of three, each of which also names the next one.
    const peersOf = (at: number): number[] => [at - (at % 3) + ((at + 1) % 3), ...(at < 2_397 ? [at + 3] : [])];
    const groups = many(2_400, (at) =>
      object("SecurityGroup", `g${at}`, { rules: peersOf(at).map((peer, n) => rule(peer, n + 1)) }),
    );
    const steps = stepsOf(check(lines(groups)).objects);
    const stepOf = new Map(steps.flatMap((step, n) => step.map((at) => [at, n] as const)));
    expect(steps.map(({ length }) => length)).toEqual([999, 999, 402]);
    for (const [at, step] of stepOf) for (const peer of peersOf(at)) expect(stepOf.get(peer)).toBeLessThanOrEqual(step);
  });
});
