/** Waits of `npm start` when a child dies. Its only child is a stand-in. */
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { pathToFileURL } from "node:url";
import { expect, onTestFinished, test } from "vitest";
import { createNodeEnv } from "../../lib/runtime/node/env.js";
import type * as embedded from "../../sandbox/embedded-site.js";
import { DataFolder } from "../../sandbox/launcher/data-folder.js";
import { childPlans, PORT_SPAN } from "../../sandbox/site.js";
import { freePortBlock } from "../bench/measure/ports.js";

// From the build, because its children load the built tether.
const BUILT = pathToFileURL(join(import.meta.dirname, "../../dist/sandbox/embedded-site.js")).href;
const { EmbeddedSite } = (await import(BUILT)) as typeof embedded;

test.each([
  { program: `console.error("no such setting"); process.exit(1);`, reason: "no such setting" },
  { program: `process.kill(process.pid, "SIGKILL");`, reason: "signal SIGKILL" },
  { program: null, reason: "mux.js is missing" },
])("the start fails with the name of the child and the reason: $reason", async ({ program, reason }) => {
  const build = mkdtempSync(join(tmpdir(), "ananta-start-"));
  if (program !== null) writeFileSync(join(build, "mux.js"), program);
  const folder = new DataFolder(join(build, "data"));
  folder.lock();
  const plans: typeof childPlans = (...given) =>
    childPlans(...given).flatMap((child) => (child.name === "mux-1" ? { ...child, program: "mux.js" } : []));
  const site = await EmbeddedSite.start(createNodeEnv({ logLevel: "silent" }), {
    folder,
    portBase: (await freePortBlock(PORT_SPAN + 1, 29_000)) - 1,
    restart: true,
    ecmp: "plain",
    children: { build, plans },
    onEvent: () => undefined,
  });
  onTestFinished(async () => {
    await site.stop();
    rmSync(build, { recursive: true });
  });
  await expect(site.whenReady()).rejects.toThrow(new RegExp(`^mux-1 did not start: .*${reason}.*mux-1\\.log\\)$`));
});
