/** The demo excuses UDP flows that have moved only if the site has taken a backend out. */
import { appendFileSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { expect, onTestFinished, test } from "vitest";
import { BACKEND_PORT } from "../../sandbox/site.js";
import { watchTakenOut } from "../../sandbox/launcher/taken-out.js";
import { poolObject, ruleObject, vipObject, WholeSite } from "../site/whole-site.js";

const DIPS = ["10.0.1.1", "10.0.2.1"];

const killLeader = (site: WholeSite): void => site.managers.kill(site.managers.leader() ?? 1);

function killHostAndManagers(site: WholeSite): void {
  for (const { nodeId } of site.managers.replicas) site.managers.kill(nodeId);
  site.killHost(2);
}

test.each([
  { fault: "the leader dies", inject: killLeader, reader: /./, isTakenOut: false },
  { fault: "a MUX dies", inject: (site: WholeSite) => site.killMux(1), reader: /./, isTakenOut: false },
  { fault: "a host dies", inject: (site: WholeSite) => site.killHost(2), reader: /^manager/, isTakenOut: true },
  { fault: "a host dies with the Managers", inject: killHostAndManagers, reader: /^mux/, isTakenOut: true },
])("$fault, in the logs of $reader: $isTakenOut", async ({ fault, inject, reader, isTakenOut }) => {
  const folder = mkdtempSync(join(tmpdir(), "ananta-logs-"));
  const site = await WholeSite.start(
    { name: `taken out: ${fault}`, hosts: DIPS.map((dip) => [dip]), muxes: 2 },
    poolObject("web", DIPS),
    vipObject("web", "203.0.113.10", { rules: [ruleObject(`tcp/80 -> web:${BACKEND_PORT}`)] }),
  );
  onTestFinished(async () => {
    rmSync(folder, { recursive: true });
    await site.stop();
  });
  await site.advance(3_000);
  inject(site);
  await site.advance(6_000);

  const lines = site.world.log.lines.filter(({ process }) => reader.test(process));
  const file = join(folder, "site.log");
  writeFileSync(file, "");
  const wasTakenOut = watchTakenOut([file]);
  appendFileSync(file, lines.map((line) => JSON.stringify(line)).join("\n"));
  expect(wasTakenOut()).toBe(isTakenOut);
  expect(watchTakenOut([file])(), "the lines of an earlier run").toBe(false);
});
