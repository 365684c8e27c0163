/** `ananta top` while it runs, and `describe` without numbers. test/site/traffic.test.ts has the numbers. */
import { expect, test } from "vitest";
import { operator } from "../../lib/client/methods.js";
import { AnantaError } from "../../lib/core/errors.js";
import { type CliSite, siteWithWeb } from "./cli-site.js";

/** The Manager refuses questions about traffic with this error, from the nth one on. */
function refuse(site: CliSite, error: AnantaError, from = 1): void {
  let asked = 0;
  site.everywhere((method) => {
    if (method === "GetTraffic" && ++asked >= from) throw error;
  });
}

test("shows a frame for each interval until Ctrl-C, in place on a terminal", async () => {
  const site = await siteWithWeb("top");
  site.answer(operator.getTraffic, ({ windowMs }) => ({ windowMs: windowMs ?? 0 }));
  const piped = await site.run("top web", { interruptAfterMs: 5_000 });
  expect(piped.code).toBe(0);
  expect(piped.out.match(/rates over 2 s\n\nVIP .*\n\nMEMBER .*\n\nCLIENT .*\n/g)).toHaveLength(3);
  expect(piped.out).not.toContain("\x1b");
  const { out } = await site.run("top", { interruptAfterMs: 5_000, isTty: true });
  expect(out.split("\x1b[H\x1b[J")).toHaveLength(5);
});

test("goes on with a note when the Managers fail, but ends if the first answer fails", async () => {
  const site = await siteWithWeb("top without Managers");
  refuse(site, new AnantaError("UNAVAILABLE", "no replica"), 2);
  const run = await site.run("top --timeout 1s", { interruptAfterMs: 9_000 });
  expect(run).toMatchObject({ code: 0, out: expect.stringContaining("no new numbers: ") as string });
  expect((await site.run("top --timeout 1s")).code).toBe(4);
});

test("describe shows a VIP also if the Managers are older and know no traffic", async () => {
  const site = await siteWithWeb("describe without traffic");
  refuse(site, new AnantaError("UNIMPLEMENTED", "no such method"));
  const { code, out } = await site.run("describe vip web");
  expect(code).toBe(0);
  expect(out).toMatch(/Rules:\n[^]*\nTraffic: unknown: .*no such method/);
});
