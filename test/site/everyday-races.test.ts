/** Operators who use the everyday verbs at the same moment, on real Managers. */
import { afterEach, beforeEach, expect, test } from "vitest";
import { OPERATOR_GET } from "../../manager/api/methods.js";
import type { Run } from "./desk.js";
import { type EverydaySite, everydaySite } from "./everyday-site.js";

let made: EverydaySite;
beforeEach(async () => {
  made = await everydaySite("races", { clients: 1, muxLayout: { dips: 8_192, members: 16_384 } });
  await made.ok("expose web --port 80 --to host-1,host-2");
});
afterEach(() => made.site.stop());

const get = async (kind: string, name = "web") =>
  (await made.site.managers.call(1, OPERATOR_GET, { ref: { kind, name } })).object;
const weights = async () =>
  Object.fromEntries(
    ((await get("BackendPool"))?.backendPool?.members ?? []).map(({ dip, weight }) => [dip ?? "", weight] as const),
  );
const codes = (runs: readonly Run[]): readonly number[] => runs.map(({ code }) => code).sort((a, b) => a - b);
const errors = (runs: readonly Run[]): string => runs.map(({ err }) => err).join("");

test("changes of different members all take effect", async () => {
  const added = Array.from({ length: 10 }, (_, at) => `10.0.1.${at + 1}`);
  const runs = await made.together(
    ...added.map((dip) => `pool add web ${dip} --weight 5`),
    "pool weight web host-1 7",
    "pool remove web host-2",
  );
  expect(new Set(codes(runs)), errors(runs)).toEqual(new Set([0]));
  expect(await weights()).toEqual({ "10.0.0.11": 7, ...Object.fromEntries(added.map((dip) => [dip, 5])) });
});

test.each([
  ["pool weight web host-1 7", "pool weight web host-1 8"],
  ["pool drain web host-1", "pool remove web host-1"],
  ["pool add web host-3 --port 8080", "pool add web host-3 --backup"],
  ["expose web --port 80 --pool a --to host-3", "expose web --port 80 --pool b --to host-4"],
])("one of two changes of the same field is refused: %s, %s", async (...lines) => {
  const changes = async () => (await made.ok("history")).split("configured").length;
  const before = await changes();
  const runs = await made.together(...lines);
  expect(codes(runs)).toEqual([0, 1]);
  expect(errors(runs)).toMatch(/^error: somebody else has just changed .*\(GENERATION_CONFLICT\)\n$/);
  expect(await changes()).toBe(before + 1);
});

test("two operators cannot each drain one of the last two members", async () => {
  const runs = await made.together("pool drain web host-1", "pool drain web host-2");
  expect([codes(runs), errors(runs)]).toEqual([[0, 1], expect.stringContaining("is the last member")]);
  await made.ok("pool drain web host-1 --force");
  await made.ok("pool drain web host-2 --force");
  expect(Object.values(await weights())).toEqual([0, 0]);
});

test("two operators who create one Vip with different ports get both ports at one address", async () => {
  const runs = await made.together("expose api --port 80 --to host-3", "expose api --port 8080 --to host-3");
  expect(codes(runs), errors(runs)).toEqual([0, 0]);
  const vip = (await get("Vip", "api"))?.vip;
  expect([vip?.address, new Set(vip?.rules?.map(({ port }) => port))]).toEqual(["10.0.0.51", new Set([80, 8080])]);
});

test("expose does not say that nothing was done when its Vip is deleted while it checks", async () => {
  const exposing = made.start("expose api --port 80 --to host-3");
  await made.ok("wait vip api");
  await made.ok("delete vip api");
  const { code, err } = await made.site.world.run(exposing);
  expect([code, err]).toEqual([3, expect.stringMatching(/^the change is in force, but .* does not exist/)]);
});

test("a pool of 5,000 members is changed by two operators, and rolled back", async () => {
  const dips = Array.from({ length: 5_000 }, (_, at) => `10.1.${at >> 7}.${1 + (at & 127)}`);
  await made.site.apply({ metadata: { name: "large" }, backendPool: { members: dips.map((dip) => ({ dip })) } });
  expect(codes(await made.together("pool remove large 10.1.0.1", "pool weight large 10.1.9.9 3"))).toEqual([0, 0]);
  expect((await made.ok("rollback pool large --to 1")).split("\n")).toHaveLength(4);
  expect((await get("BackendPool", "large"))?.backendPool?.members?.map(({ dip }) => dip)).toEqual(dips);
});

test("two rollbacks go back once, and a rollback undoes no change that it has not seen", async () => {
  await made.ok("pool weight web host-1 7");
  expect(codes(await made.together("rollback pool web", "rollback pool web"))).toEqual([0, 0]);
  expect(await weights()).toEqual({ "10.0.0.11": 100, "10.0.0.12": 100 });
  const beforeWriting = { method: "Apply", run: () => made.start("pool weight web host-2 9") } as const;
  expect((await made.run("rollback pool web", { beforeWriting })).err).toMatch(/somebody else .*weight: 100 -> 9/);
  expect(await weights()).toEqual({ "10.0.0.11": 100, "10.0.0.12": 9 });
});

test("edit keeps what others change meanwhile, and its text if that clashes", async () => {
  const editing = (meanwhile: string, weight: number) => async (text: string) => {
    await made.start(meanwhile);
    return text.replace(/weight: \d+/, `weight: ${weight}`);
  };
  const files: Record<string, string> = {};
  await made.ok("edit pool web", { files, edit: editing("pool add web host-3", 7) });
  expect([await weights(), files]).toEqual([{ "10.0.0.11": 7, "10.0.0.12": 100, "10.0.0.13": 100 }, {}]);
  const { code, err } = await made.run("edit pool web", { files, edit: editing("pool drain web host-1", 8) });
  expect([code, err]).toEqual([1, expect.stringMatching(/kept in web.yaml\n.*weight: 7 -> 0/)]);
  expect(files["web.yaml"]).toContain("weight: 8");
  expect(await made.ok("edit pool web")).toBe("backendpool/web unchanged\n");
});

const labelled = (name: string, app = "shop", spec = "{}", tenant = "default"): string =>
  `{apiVersion: ananta/v1, kind: BackendPool, metadata: {name: ${name}, tenant: ${tenant}, labels: {app: ${app}}}, spec: ${spec}}\n---\n`;
const files = {
  "all.yaml":
    labelled("a") + labelled("b") + labelled("c") + labelled("d", "other") + labelled("e", "shop", "{}", "bank"),
  "a.yaml": labelled("a", "shop", "{allDown: drop}"),
  "b.yaml": labelled("b", "other"),
};
const pools = async () => (await made.ok("get pools -A -l app -o name")).replaceAll(/backendpool\/|\n/g, "");

test("--prune deletes only labelled objects of the files' tenants that the files lack", async () => {
  await made.ok("apply -f all.yaml", { files });
  expect(await made.ok("apply -f a.yaml --prune -l app=shop --dry-run", { files })).toMatch(/b would be deleted/);
  expect(await pools()).toBe("eabcd");
  const beforeWriting = { method: "Delete", run: () => made.start("delete pool c") } as const;
  await made.ok("apply -f a.yaml --prune -l app=shop", { files, beforeWriting });
  expect(await pools()).toBe("ead");
});

test("--prune refuses each selector that matches objects without labels", async () => {
  for (const selector of ["app!=other", "!kept", "!kept,app!=other"])
    expect((await made.run(`apply -f a.yaml --prune -l ${selector}`, { files })).err).toMatch(/without labels/);
  await made.ok("apply -f a.yaml --prune -l app,!kept", { files });
  expect(await made.ok("get vips -o name")).toBe("vip/web\n");
});

test("delete -l with an empty tenant, as from an unset variable, leaves other tenants alone", async () => {
  await made.ok("apply -f all.yaml", { files });
  await made.ok("delete pools -l app=shop --tenant=");
  expect(await pools()).toBe("ed");
});

test.each(["apply -f a.yaml --prune -l app=shop", "delete pools,vips -l app=shop"])(
  "an object that loses its label after it was selected stays: %s",
  async (line) => {
    await made.ok("apply -f all.yaml", { files });
    const beforeWriting = { method: "Delete", run: () => made.start("apply -f b.yaml", { files }) } as const;
    const { code, err } = await made.run(line, { files, beforeWriting });
    expect([code, err]).toEqual([1, expect.stringContaining("somebody else has just changed a selected object")]);
    expect(await pools()).toBe("eabcd");
  },
);
