/** An operator's work with the running system, and its faults: everyday commands, with real processes. */
import { spawn } from "node:child_process";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { afterAll, beforeAll, describe, expect, test } from "vitest";
import { browserPath, screenshot } from "../kit/browser.js";
import { Site } from "./embedded-site.js";
import { OpenConsole } from "./open-console.js";

interface Listing {
  readonly items: readonly { readonly range?: number; readonly status?: unknown }[];
}

interface Muxes {
  readonly items: readonly {
    readonly metadata: { readonly name: string };
    readonly status: { readonly counters?: { readonly vipsAnnounced?: number } };
  }[];
}

describe("the site of npm start, with --no-restart", () => {
  const site = new Site(17_400, { args: ["--no-restart"] });

  beforeAll(() => site.untilHealthy());
  let opened: OpenConsole | null = null;
  afterAll(async () => {
    await opened?.close();
    await site.stop();
    site.removeData();
  });

  const file = (name: string, text: string): string => {
    const path = join(site.dataFolder, name);
    writeFileSync(path, text);
    return path;
  };

  /** Checks that every range of ports has the same owner as before. */
  const stillOwned = (before: ReadonlyMap<string, string>, after: ReadonlyMap<string, string>): void => {
    for (const [range, dip] of before) expect(`${range} ${after.get(range) ?? "nobody"}`).toBe(`${range} ${dip}`);
  };

  test("status, get, apply, describe, snat list and delete work", async () => {
    const status = site.ananta("status");
    expect(status.code, /^Problems:.*/ms.exec(status.stdout)?.[0].replaceAll("\n", "") ?? status.stderr).toBe(0);
    expect(status.stdout).toMatch(/Leader:\s+replica \d/);
    expect(site.ananta("get", "vips", "-o", "wide").stdout).toContain("203.0.113.10");
    const applied = site.ananta("apply", "-f", "examples/web.yaml");
    expect(applied.stdout + applied.stderr).toContain("created");
    expect(applied.code).toBe(0);
    expect(site.ananta("describe", "vip", "web").stdout).toContain("203.0.113.20");
    await site.until("SNAT ports", async () => (await site.owners()).size > 0);
    const snat = JSON.parse(site.ananta("snat", "list", "-o", "json").stdout) as Listing;
    expect(snat.items.length).toBeGreaterThan(0);
    const row =
      site
        .ananta("snat", "list")
        .stdout.split("\n")
        .find((line) => line.includes(" owned")) ?? "";
    const [vip = "", protocol = "", ports = "", , dip = ""] = row.split(/\s+/);
    const port = `${vip}:${ports.split("-")[0] ?? ""}/${protocol}`;
    expect(site.ananta("snat", "who", port).stdout).toContain(dip);
    expect(site.ananta("snat", "who", port, "--at", "9h").stderr).toContain("no owner is known at");
    expect(site.ananta("snat", "usage", "--by", "vip").stdout).toContain(vip);
    expect(site.ananta("snat", "forecast").stdout).toContain("not at this rate");
    expect(site.ananta("delete", "vip", "web").code).toBe(0);
    const gone = site.ananta("get", "vip", "web");
    expect(gone.code).toBe(1);
    expect(gone.stderr).toContain("web");
    site.ananta("delete", "pool", "web-pool");
  });

  test("a file with mistakes is refused with all of them, each with file and line, and nothing is applied", () => {
    const path = file(
      "bad.yaml",
      `apiVersion: ananta/v1
kind: BackendPool
metadata: {name: good-pool}
spec: {members: [{dip: 10.1.1.1}]}
---
apiVersion: ananta/v1
kind: Vip
metadata: {name: bad}
spec:
  address: 203.0.113.30
  colour: blue
  rules:
    - {name: http, protocol: tcp, port: 70000, pool: good-pool}
    - {name: one, protocol: tcp, port: 443, pool: good-pool}
    - {name: two, protocol: tcp, port: 443, pool: good-pool}
`,
    );
    const refused = site.ananta("apply", "-f", path);
    expect(refused.code).toBe(1);
    expect(refused.stderr).toMatch(/bad\.yaml:11/);
    expect(refused.stderr).toContain("colour");
    expect(refused.stderr).toMatch(/bad\.yaml:13.*70000/);
    expect(refused.stderr).toMatch(/443/);
    expect(site.ananta("get", "pool", "good-pool").code).toBe(1);
  });

  test("an unknown pool is refused by the Managers, and the message names file, path and pool", () => {
    const path = file(
      "unknown-pool.yaml",
      `apiVersion: ananta/v1
kind: Vip
metadata: {name: lost}
spec:
  address: 203.0.113.31
  rules:
    - name: http
      protocol: tcp
      port: 80
      pool: nowhere
`,
    );
    const refused = site.ananta("apply", "-f", path);
    expect(refused.code).toBe(1);
    expect(refused.stderr).toMatch(/unknown-pool\.yaml:10/);
    expect(refused.stderr).toContain("nowhere");
  });

  test("flow explain shows rule, DIP, host and the entries of each MUX", () => {
    const explained = site.ananta("flow", "explain", "tcp", "198.51.100.10:40000", "203.0.113.10:80");
    expect(explained.code).toBe(0);
    expect(explained.stdout).toMatch(/10\.1\.\d\.\d/);
    for (const mux of ["mux-1", "mux-2"]) expect(explained.stdout).toMatch(new RegExp(`${mux}\\s+(yes|no)\\s+10\\.1`));
  });

  test("scope tests a VIP over TCP and UDP, through the built-in network", () => {
    const tcp = site.ananta("scope", "tcp", "demo", "80");
    expect(tcp.code, tcp.stdout + tcp.stderr).toBe(0);
    expect(tcp.stdout).toContain("L4 OK: 8 of 8 connections to 203.0.113.10:80 opened");
    const udp = site.ananta("scope", "udp", "demo", "53", "--payload", "hello");
    expect(udp.code, udp.stdout + udp.stderr).toBe(0);
    expect(udp.stdout).toMatch(/packets of this flow +0 +1 +\+1/);
    const wrongPort = site.ananta("scope", "tcp", "demo", "81");
    expect(wrongPort.code).toBe(1);
    expect(wrongPort.stdout).toContain("VIP demo has no rule for this port; it serves TCP port 80 and UDP port 53");
  });

  test("a MUX is drained and undrained: the other one announces meanwhile, and the last one is not drained without --force", async () => {
    /** Number of VIPs that each MUX announces, from its own metrics. */
    const announced = (): Record<string, number> => {
      const { items } = JSON.parse(site.ananta("get", "muxes", "-o", "json").stdout) as Muxes;
      return Object.fromEntries(
        items.map(({ metadata, status }) => [metadata.name, status.counters?.vipsAnnounced ?? 0]),
      );
    };
    await site.until("both MUXes announce", () => Object.values(announced()).every((vips) => vips > 0));
    const drained = site.ananta("mux", "drain", "mux-1", "--reason", "kernel");
    expect(drained).toMatchObject({ code: 0, stdout: "mux/mux-1 drained; 1 MUX announces\n" });
    await site.until("its routes are gone", () => announced()["mux-1"] === 0);
    expect(announced()["mux-2"]).toBeGreaterThan(0);
    expect(site.ananta("get", "muxes").stdout).toMatch(/mux-1 +live,drained/);
    expect(site.ananta("describe", "mux", "mux-1").stdout).toMatch(/Drained: +kernel/);
    const last = site.ananta("mux", "drain", "mux-2");
    expect(last.code).toBe(1);
    expect(last.stderr).toContain("MUX mux-2 is the last one that announces VIPs");
    expect(site.ananta("mux", "undrain", "mux-1")).toMatchObject({ code: 0, stdout: "mux/mux-1 undrained\n" });
    await site.until("it announces again", () => (announced()["mux-1"] ?? 0) > 0);
  });

  test.skipIf(browserPath === null)("ananta console draws the site, finds a VIP by name and runs scope", async () => {
    opened = await OpenConsole.open(site.variables);
    const { page } = opened;
    await page.locator("#hosts .machine .rate", { hasText: /\d/ }).first().waitFor();
    await page.getByRole("searchbox").fill("demo");
    await page.getByRole("rowheader", { name: "default/demo", exact: true }).waitFor();
    await page.getByRole("textbox", { name: "VIP", exact: true }).first().fill("203.0.113.10");
    await page.getByRole("textbox", { name: "Port" }).fill("80");
    await page.getByRole("button", { name: "Run scope" }).click();
    await page.getByText("L4 OK").waitFor();
    await page.evaluate("scrollTo(0, 0)");
    await page.screenshot({ path: screenshot("console-site"), fullPage: true });
  });

  test("the leader is killed with -9: another one takes over, every grant keeps its owner, the killed one catches up", async () => {
    const before = await site.owners();
    expect(before.size).toBeGreaterThan(0);
    const victim = await site.until("a leader", () => site.leader());
    process.kill(victim.pid, "SIGKILL");
    if (opened !== null) {
      await opened.leaderOtherThan(victim.nodeId);
      await opened.page.screenshot({ path: screenshot("console-new-leader") });
      await opened.close();
      opened = null;
    }
    await site.until("another leader", async () => {
      const next = await site.leader();
      return next !== null && next.nodeId !== victim.nodeId;
    });
    stillOwned(before, await site.owners());
    const applied = site.ananta("apply", "-f", "examples/web.yaml");
    expect(applied.code, applied.stderr).toBe(0);
    const command = await site.until(
      "the command that starts it again",
      () => /node \S*manager\/main\.js --config \S+/.exec(site.output)?.[0],
    );
    const [, ...args] = command.split(" ");
    const again = spawn(process.execPath, args, { stdio: "ignore" });
    try {
      await site.allReplicas();
      await site.until("the killed replica has caught up", () => {
        const status = site.status();
        return (
          status.health === "healthy" &&
          status.replicas.every((replica) => replica.appliedIndex >= status.appliedIndex - 20)
        );
      });
      stillOwned(before, await site.owners());
    } finally {
      again.kill("SIGTERM");
    }
  });

  test("with a majority dead, changes end in time with an error, and stale reads return index and age", async () => {
    // One replica is down already (the one started manually has just been stopped). Two more make three.
    const alive = await site.until("four replicas with a leader", async () => {
      const replicas = await site.replicas();
      return replicas.length === 4 && replicas.some(({ role }) => role === "leader") && replicas;
    });
    const [first, second] = alive.filter(({ role }) => role !== "leader");
    process.kill(first?.pid ?? 0, "SIGKILL");
    await site.until("still writable with two dead", () => site.ananta("apply", "-f", "examples/web.yaml").code === 0);
    process.kill(second?.pid ?? 0, "SIGKILL");
    await site.until("no majority", async () => {
      const replicas = await site.replicas();
      return replicas.length === 2 && replicas.every(({ role }) => role !== "leader");
    });
    const change = site.ananta("delete", "vip", "web", "--timeout", "3s");
    expect([4, 5]).toContain(change.code);
    const stale = site.ananta("get", "vips", "--stale");
    expect(stale.code).toBe(0);
    expect(stale.stdout).toContain("203.0.113.10");
    expect(stale.stderr).toMatch(/index \d+/);
    expect(site.ananta("status").code).toBe(3);
  });
});

describe("a site that is stopped and started again", () => {
  test("has the same VIPs and the same port owners, and Ctrl-C leaves no process behind", async () => {
    const first = new Site(17_600);
    let blocks: string;
    let pids: readonly number[];
    try {
      await first.untilHealthy();
      await first.until("SNAT ports", async () => (await first.owners()).size > 0);
      pids = (await first.allReplicas()).map(({ pid }) => pid);
      blocks = first.ananta("snat", "list", "-o", "name").stdout;
    } finally {
      expect(await first.stop()).toBe(0);
    }
    for (const pid of pids) expect(() => process.kill(pid, 0)).toThrow();

    const second = new Site(17_600, { dataFolder: first.dataFolder });
    try {
      await second.untilHealthy();
      expect(second.ananta("get", "vips", "-o", "name").stdout).toContain("demo");
      const now = new Set(
        second
          .ananta("snat", "list", "-o", "name")
          .stdout.split("\n")
          .flatMap((line) => portsOf(line)),
      );
      const lost = blocks
        .split("\n")
        .flatMap((line) => portsOf(line))
        .filter((port) => !now.has(port));
      expect(lost).toEqual([]);
    } finally {
      await second.stop();
      second.removeData();
    }
  });

  test("a second start on the same folder, or on ports in use, prints one line and exits with an error", async () => {
    const first = new Site(17_800);
    try {
      await first.untilHealthy();
      const sameFolder = new Site(18_000, { dataFolder: first.dataFolder });
      expect(await sameFolder.stopped()).not.toBe(0);
      expect(sameFolder.output.trim().split("\n")).toHaveLength(1);
      const samePorts = new Site(17_800);
      expect(await samePorts.stopped()).not.toBe(0);
      expect(samePorts.output.trim().split("\n")).toHaveLength(1);
      expect(samePorts.output).toMatch(/17\d{3}/);
      samePorts.removeData();
    } finally {
      await first.stop();
      first.removeData();
    }
  });
});

/** Converts "203.0.113.10:1024-1031/tcp" or "203.0.113.10 tcp 1024-1031" into one text per port. */
function portsOf(block: string): string[] {
  const match = /^(\S+?)[: ](?:(tcp|udp) )?(\d+)-(\d+)(?:\/(tcp|udp))?$/.exec(block.trim());
  if (match === null) return [];
  const [, vip = "", before, first = "0", last = "-1", after] = match;
  const ports: string[] = [];
  for (let port = Number(first); port <= Number(last); port++) ports.push(`${vip} ${before ?? after ?? ""} ${port}`);
  return ports;
}
