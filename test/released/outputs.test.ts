/**
 * The fields of `-o json` that the releases had. Each command runs on a virtual site that has something to show, and
 * each field of its output gives a line such as `status .replicas[].nodeId number`. `-o yaml` prints the same document.
 *
 * `npm run interface -- --record` runs this file of the release, with a file for its lines in ANANTA_RECORD_OUTPUTS.
 */
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterAll, beforeAll, expect, test } from "vitest";
import type { Port } from "../../lib/core/brands.js";
import { isMapping } from "../../lib/objects/unchecked.js";
import { IdentityServer } from "../../sandbox/endpoints/identity-server.js";
import { certs } from "../cli/run-certs.js";
import { JoinedSite } from "../manager/servers/joined-site.js";
import { type EverydaySite, everydaySite } from "../site/everyday-site.js";
import { address } from "../site/whole-site.js";
import { promised } from "./lists.js";

const ROOT = join(import.meta.dirname, "../..");
const VIP = "203.0.113.21";
const DIP = "10.1.1.1";
const QUIET = { received: () => {}, ended: () => {} };

const present = new Set<string>();

function fieldLines(value: unknown, path: string): readonly string[] {
  if (Array.isArray(value)) return [`${path}[]`, ...value.flatMap((item) => fieldLines(item, `${path}[]`))];
  if (isMapping(value)) return Object.entries(value).flatMap(([name, field]) => fieldLines(field, `${path}.${name}`));
  if (path === ".kind") return [`${path} = ${String(value)}`];
  return value === null ? [path] : [path, `${path} ${typeof value}`];
}

/** Runs `ananta COMMAND ARGS -o json` with `run`, and notes the fields of its output under the command. */
const noting =
  (run: (line: string) => Promise<string>) =>
  async (command: string, args = "") => {
    const line = [command, args, "-o json"].filter((part) => part !== "").join(" ");
    const printed = await run(line);
    const json = /^\{$.*^\}$/ms.exec(printed)?.[0];
    if (json === undefined) throw new Error(`ananta ${line} prints no document:\n${printed}`);
    for (const field of fieldLines(JSON.parse(json), "")) present.add(`${command} ${field}`);
  };

function examples(wallMs: number): Record<string, string> {
  const read = (name: string): string => readFileSync(join(ROOT, "examples", `${name}.yaml`), "utf8");
  const all = ["full", "tenant", "regions", "mirror"].map(read).join("\n---\n");
  // oxlint-disable-next-line no-restricted-globals -- reads no clock
  const text = all.replace('"END"', new Date(wallMs + 3_600_000).toISOString().replace(/\.\d+/, ""));
  return {
    "all.yaml": text,
    "next.yaml": text.replace("minPorts: 128", "minPorts: 256").replace("weight: 50", "weight: 9"),
  };
}

/** Opens a connection of a client to the VIP, and returns its five-tuple as commands take it. */
async function connect({ site }: EverydaySite, port: number, end?: "abort"): Promise<string> {
  const connection = site.clients[0]!.connect(address(VIP), port as Port, QUIET, site.nowMs);
  await site.advance(100);
  connection.send(new TextEncoder().encode("hello"));
  await site.advance(100);
  if (end === "abort") connection.abort();
  await site.advance(100);
  const { source, sourcePort } = connection.tuple;
  return `tcp:${source}:${sourcePort}->${VIP}:${port}`;
}

async function commandsOfSite(): Promise<void> {
  const desk = await everydaySite("outputs", { hosts: [[DIP], ["10.1.2.1"], ["10.1.3.1", "10.1.3.2"]] });
  const { site, ok } = desk;
  site.backend(2).listen(8_081 as Port, new IdentityServer()); // this member of the example has a port of its own
  const files = examples(site.world.env("desk").clock.wallMs());
  const edit = (text: string): string => text.replace("team: web", "team: shop");
  const note = noting((line) => desk.run(line, { files, edit }).then(({ out, err }) => `${out}\n${err}`));

  await note("plan", "-f all.yaml");
  await note("apply", "-f all.yaml");
  await note("plan", "-f next.yaml");
  await note("expose", "shop --port 80 --to host-1,host-2");
  await note("edit", "vip full");
  await note("rollback", "vip full");
  await note("pool add", "shop 10.1.3.1 --port 8080");
  await note("pool weight", "shop 10.1.3.1 20");
  await note("pool drain", "shop 10.1.3.1");
  await note("pool undrain", "shop 10.1.3.1");
  await note("pool remove", "shop 10.1.3.1");
  await note("wait", "vip/shop");
  await site.advance(15_000);

  await ok("capture start --vip full");
  const [open, reset] = [await connect(desk, 80), await connect(desk, 80, "abort")];
  await note("capture list");
  await ok("capture stop");
  await note("flow explain", open);
  await note("flow why", reset);
  await note("flow diff", `${open} ${reset}`);
  await note("flow list", "--vip full");
  await note("scope tcp", "full 80");
  await note("scope udp", "full 53");
  await note("scope outbound", DIP);
  for (const args of ["", "full", "--pool full-pool"]) await note("top", args);
  await note("dip list");
  await note("dip sockets", DIP);
  await note("reach", "--from 198.51.100.0/24 --to full");
  for (const name of ["full", "shop.global.example.com"]) await note("path show", name);
  await note("vip show");
  await note("pool health");
  for (const command of ["snat list", "snat forecast"]) await note(command);
  for (const by of ["vip", "dip"]) await note("snat usage", `--by ${by}`);
  const [, port] = /:?(\d+)-\d+/.exec(await ok("snat list")) ?? [];
  await note("snat who", `${VIP}:${port ?? ""}`);
  await note("history");
  await note("version");
  await ok("cluster snapshot save /backup");
  await note("cluster snapshot status", "/backup");

  // Some fields appear only while something is out of service.
  for (const line of ["host drain host-2", "mux drain mux-2", "vip withdraw shop --reason test"]) await ok(line);
  await ok("pool drain full-datagrams 10.1.2.1");
  await ok("pool remove full-pool 10.1.3.1");
  site.killHost(3);
  await site.advance(15_000);
  for (const command of ["status", "cluster status", "vip show", "pool health", "top"]) await note(command);
  const objects = ["vips", "pools", "tenants", "securitygroups", "globalendpoints", "mirrorsessions", "addresspools"];
  for (const type of [...objects, "muxes", "hosts", "replicas"]) await note(`get ${type}`);
  await note("get vips", "--stale");
  await note("get vip", "full");
  await note("delete", "vip full");
  await note("snat list");
}

async function commandsOfServers(): Promise<void> {
  const site = await new JoinedSite("outputs").found(3);
  const note = noting((line) => site.ananta(line));
  await site.ananta("credential create viewer/anna --out -");
  for (const command of ["token create", "token list", "server list", "credential list", "ca show"])
    await note(command);
  await note("server remove", "web3");
  await site.ananta("ca rotate --wait 1s");
  await note("ca show");
}

const folder = mkdtempSync(join(tmpdir(), "ananta-outputs-"));
afterAll(() => rmSync(folder, { recursive: true }));

async function commandsOfFiles(): Promise<void> {
  await certs(`create-ca --ca ${folder}/ca`);
  await certs(`create manager/1 --host 10.0.0.1 --ca ${folder}/ca --out ${folder}/manager`);
  await noting((line) => certs(line.replace("certs ", "")).then(({ out }) => out))("certs show", `${folder}/manager`);
}

beforeAll(async () => {
  for (const commands of [commandsOfSite, commandsOfServers, commandsOfFiles]) await commands();
  const record = process.env["ANANTA_RECORD_OUTPUTS"];
  if (record !== undefined) writeFileSync(record, [...present].join("\n"));
});

test("no field of a released output has disappeared, or changed its type", () => {
  const released = promised(ROOT, "outputs");
  expect(released.length).toBeGreaterThan(1_000);
  expect(released.filter((line) => !present.has(line))).toEqual([]);
});

test("each released command with `-o json` has its fields on record", () => {
  const commands = promised(ROOT, "interface").flatMap(
    (line) => /^option ananta (.*) --output = json$/.exec(line)?.[1] ?? [],
  );
  const released = promised(ROOT, "outputs");
  expect(commands.length).toBeGreaterThan(40);
  expect(commands.filter((command) => !released.some((line) => line.startsWith(`${command} `)))).toEqual([]);
});
