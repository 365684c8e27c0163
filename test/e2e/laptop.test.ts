/** Types the commands of docs/start/laptop.md. The site has ports and a folder of its own. */
import { execFile } from "node:child_process";
import { expect, onTestFinished, test } from "vitest";
import { Guide, type Terminal } from "../lab/install/guide.js";
import { Site } from "./embedded-site.js";

test("the commands print what the page shows, and the death of a MUX breaks no connection", async () => {
  const site = new Site(19_700);
  onTestFinished(async () => {
    await site.stop();
    site.removeData();
  });
  await site.untilHealthy();
  const pid = /mux-1 started, pid (\d+)/.exec(site.output)?.[1] ?? "unknown";
  const terminal: Terminal = (_place, command) => {
    if (command === "npm start") return Promise.resolve({ code: 0, output: site.output });
    return new Promise((done) => {
      const script = `exec 2>&1; ${command.replace("PID", pid)}`;
      const shell = execFile("sh", ["-c", script], { env: site.variables }, (_error, output) =>
        done({ code: shell.exitCode ?? -1, output }),
      );
    });
  };
  await new Guide("start/laptop", terminal).followAll();
  const afterRestart = /mux-1 \(pid \d+\) ended.*mux-1 announces.*(inbound: [^\n]*)\n/s;
  const counts = await site.until("a report after the restart", () => afterRestart.exec(site.output)?.[1]);
  expect(counts).toMatch(/^inbound: [1-9].* 0 broken \| outbound: .* 0 broken/);
});
