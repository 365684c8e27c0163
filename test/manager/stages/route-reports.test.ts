/** Hosts that lose a route together are reported in one command. */
import { expect, test } from "vitest";
import type { LogIndex } from "../../../lib/core/brands.js";
import { FEATURE_LEVEL_MAX } from "../../../lib/core/feature-level.js";
import { unreadable } from "../../../manager/stages/readable-command.js";
import { RouteReports } from "../../../manager/stages/route-reports.js";
import { VirtualWorld } from "../../kit/virtual-world.js";

test("reports within two seconds share a command and its result, and later ones get the next", async () => {
  const world = new VirtualWorld({ seed: 1 });
  const [commands, answered] = [[] as string[], [] as string[]];
  const reports = new RouteReports(world.env("leader").clock, ({ hosts }, reply) => {
    const index = commands.push(hosts.map(({ name }) => name).join()) as LogIndex;
    reply({ ok: true, value: { kind: "none" }, index });
  });
  for (const name of ["s1", "s2", "s3"]) {
    const report = { kind: "report-unrouted", name, incarnation: 1, subnets: ["10.30.0.0/24"] } as const;
    reports.receive(report, ({ index }) => answered.push(`${name} ${index}`));
    await world.advance(1_500);
  }
  await world.advance(1_000);
  expect([commands, answered]).toEqual([
    ["s1,s2", "s3"],
    ["s1 1", "s2 1", "s3 2"],
  ]);
});

test("reports that are too large for one log entry are split among several", async () => {
  const world = new VirtualWorld({ seed: 1 });
  let committed = 0;
  const reports = new RouteReports(world.env("leader").clock, (command) => {
    if (unreadable({ origin: null, command }, FEATURE_LEVEL_MAX) === null) committed += command.hosts.length;
  });
  const subnets = Array.from({ length: 256 }, (_, at) => `2001:db8:1234:${(0x1000 + at).toString(16)}::/64`);
  for (let at = 0; at < 500; at++)
    reports.receive({ kind: "report-unrouted", name: `s${at}`, incarnation: 1, subnets }, () => undefined);
  await world.advance(2_500);
  expect(committed).toBe(500);
});
