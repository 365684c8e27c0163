import { afterEach, beforeEach, expect, test, vi } from "vitest";
import { nodeClock } from "../../lib/runtime/node/clock.js";
import { defer, type Check } from "../lab/checks/check.js";
import { runChecks, type SharedSite } from "../lab/runner.js";

beforeEach(() => void vi.useFakeTimers());
afterEach(() => {
  vi.useRealTimers();
  vi.restoreAllMocks();
});

class FakeSite implements SharedSite {
  lines = ["mtu 1500", "process mux"];
  faults: string[] = [];
  builds = 1;

  problems = () => Promise.resolve([...this.faults]);
  facts = () => Promise.resolve([...this.lines]);

  rebuild(): Promise<void> {
    Object.assign(this, { lines: ["mtu 1500", "process mux"], faults: [], builds: this.builds + 1 });
    return Promise.resolve();
  }
}

const check = (title: string, work: () => unknown): Check => ({
  title,
  run: () => Promise.resolve().then(work).then(String),
});

/** Returns the printed lines, without durations. */
async function run(site: FakeSite, checks: readonly Check[], siteStays = false): Promise<readonly string[]> {
  const write = vi.spyOn(process.stdout, "write").mockReturnValue(true);
  await Promise.all([runChecks(checks, { site, siteStays }), vi.runAllTimersAsync()]);
  const printed = write.mock.calls.map(([text]) => String(text)).join("");
  return printed
    .trimEnd()
    .split("\n")
    .map((line) => line.replace(/ {2}\(.* s\)$/, "").trim());
}

test("the check that leaves something fails with the difference, and the next one gets a new site", async () => {
  const site = new FakeSite();
  const leaks = check("leaks", () => (site.lines = ["mtu 1400", "process mux", "process mux"]));
  expect(await run(site, [leaks, check("next", () => site.lines.join())])).toEqual([
    "FAIL  leaks",
    "waited 180 s for the site to be as it was before the check",
    "- mtu 1500",
    "+ mtu 1400",
    "+ process mux",
    "--    the site was built again",
    "ok    next: mtu 1500,process mux",
  ]);
});

test("a check that fails is undone in reverse order, also after an undo that fails", async () => {
  const site = new FakeSite();
  const fails = check("fails", () => {
    for (const mtu of [1_400, 1_300]) {
      const [before = ""] = site.lines.splice(0, 1, `mtu ${mtu}`);
      defer(() => site.lines.splice(0, 1, before));
    }
    defer(() => Promise.reject(new Error("no such table")));
    throw new Error("wrong answer");
  });
  expect(await run(site, [fails, check("next", () => site.builds)])).toEqual([
    "FAIL  fails",
    "wrong answer",
    "the check could not undo a change",
    "no such table",
    "ok    next: 1",
  ]);
});

test("a site may take a while to become healthy after a check, but not for ever", async () => {
  const site = new FakeSite();
  const slow = check("slow", () => {
    nodeClock.setTimer(100_000, () => site.faults.pop());
    return site.faults.push("mux-1 is lost");
  });
  const lines = await run(site, [slow, check("broken", () => site.faults.push("mux-2 is lost"))]);
  expect(lines).toEqual(["ok    slow: 1", "FAIL  broken", expect.stringContaining("waited"), "mux-2 is lost"]);
});

test("the baseline has nothing of a site that is still starting", async () => {
  const site = new FakeSite();
  site.faults.push("no route yet");
  nodeClock.setTimer(5_000, () => Object.assign(site, { lines: [...site.lines, "route"], faults: [] }));
  expect(await run(site, [check("first", () => site.lines.at(-1))])).toEqual(["ok    first: route"]);
});

test.each([false, true])("a used-up site is built again only if it is needed (it stays: %s)", async (siteStays) => {
  const site = new FakeSite();
  const removal = { ...check("removal", () => (site.lines = []).length), usesUpSite: true };
  expect((await run(site, [removal], siteStays))[0]).toBe("ok    removal: 0");
  expect(site.builds).toBe(siteStays ? 2 : 1);
});
