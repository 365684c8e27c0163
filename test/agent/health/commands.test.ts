// The commands of checks, as real processes.
import { closeSync, existsSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { describe, expect, it, onTestFinished } from "vitest";
import type { CommandConfig } from "../../../agent/config.js";
import { definedByHost } from "../../../agent/health/host-settings.js";
import type { HealthCheckOutcome } from "../../../agent/health/monitor.js";
import { serverFiles } from "../../../cli/site/render.js";
import { siteSchema } from "../../../cli/site/site-schema.js";
import type { IpAddress } from "../../../lib/core/brands.js";
import { until } from "../../kit/until.js";
import { healthCheckItem } from "./check-kit.js";

const starterOf = (check: CommandConfig, tenant: string, hideFiles = (): void => undefined) =>
  definedByHost({ probeCommands: { check } }, { hideFiles }, () => ({ tenant, address: "10.0.0.1" as IpAddress }))
    .startCommand;

function start(check: CommandConfig, command = "check", hideFiles?: () => void, tenant = "default") {
  let finished: (outcome: HealthCheckOutcome) => void = () => undefined;
  const result = new Promise<string>(
    (resolve) => (finished = (outcome) => resolve(outcome.ok ? "up" : outcome.reason)),
  );
  const healthCheck = healthCheckItem({ protocol: "command", command });
  return {
    result,
    ...starterOf(check, tenant, hideFiles)(healthCheck, "10.0.0.1" as IpAddress, finished),
  };
}
const script = (text: string): CommandConfig => ({ argv: ["/bin/sh", "-c", text] });

describe.runIf(process.platform === "linux")("a command", () => {
  it.each([
    ["echo fine", "up"],
    ["printf '\\n a \\033replica\\nmore'; echo noise >&2; exit 1", "a  replica"],
    ["echo no socket >&2; exit 2", "no socket"],
    ["exit 3", "command check ended with status 3"],
    ["kill -9 $$", "command check ended with SIGKILL"],
    ['echo "$ANANTA_MEMBER_ADDRESS $ANANTA_MEMBER_PORT ${VITEST-none}"; false', "10.0.0.1 8080 none"],
    ["head -c 5000000 /dev/zero", "up"],
    ["sleep 1000 &", "up"],
  ])("%j gives %j", async (text, reason) => {
    expect(await start(script(text)).result).toBe(reason);
  });

  it.each([
    ["exit 1", "open"],
    ["exec /no/such/program", undefined],
    ["kill -9 $$", undefined],
  ])("%j counts as an answer only if it has run to its end", async (text, port) => {
    const healthCheck = healthCheckItem({ protocol: "command", command: "check" });
    const starter = starterOf(script(text), "default");
    const outcome = await new Promise<HealthCheckOutcome>((resolve) =>
      starter(healthCheck, "10.0.0.1" as IpAddress, resolve),
    );
    expect(outcome.ok || outcome.port).toBe(port);
  });

  it.each([
    ["shop", {}, "command check: its tenants on this host lack shop"],
    ["default", { tenants: ["shop"] }, "command check: its tenants on this host lack default"],
    ["shop", { tenants: ["bank", "shop"] }, "ran for shop"],
  ])("for a member of %s with %j gives %j", async (tenant, fields, reason) => {
    const check = { ...script("echo ran for $ANANTA_MEMBER_TENANT; false"), ...fields };
    expect(await start(check, "check", undefined, tenant).result).toBe(reason);
  });

  it("gets its arguments without a shell", async () => {
    expect(await start({ argv: ["/bin/sh", "-c", 'echo "$0"; false', "$(id); *"] }).result).toBe("$(id); *");
  });

  it("fails if its name, its program or its user is unknown", async () => {
    expect(await start(script(""), "constructor").result).toBe(
      "command constructor: probeCommands in the settings of this host lack it",
    );
    expect(await start({ argv: ["/no/such"] }).result).toContain("/no/such: No such file");
    expect(await start({ ...script(""), user: "no-such" }).result).toBe("command check: this host has no user no-such");
  });

  it("inherits no file that a library has opened without O_CLOEXEC", async () => {
    const { default: koffi } = await import("koffi");
    const { closeAllOnExec } = await import("../../../lib/linux/system.js");
    const fd = (koffi.load(null).func("int dup(int)") as (fd: number) => number)(0);
    onTestFinished(() => closeSync(fd));
    const check = script(`test ! -e /proc/$$/fd/${fd}`);
    expect(await start(check).result).toBe("command check ended with status 1");
    expect(await start(check, "check", closeAllOnExec).result).toBe("up");
  });

  /** Starts a command whose child sleeps. `launch` makes a line of bash from the child's command. */
  async function startWithChild(launch: (child: string) => string) {
    const folder = mkdtempSync(join(tmpdir(), "ananta-command-"));
    const child = `sh -c 'echo $$ >new; mv new pid; exec sleep 1000'`;
    const text = `cd ${folder}; ${launch(child)} & until [ -e go ]; do sleep 0.01; done; echo done; exit 1`;
    const running = start({ argv: ["/bin/bash", "-c", text] });
    const pid = await until(() => Number(readFileSync(join(folder, "pid"), "utf8")));
    const isAlive = (): boolean => existsSync(`/proc/${pid}/exe`);
    onTestFinished(() => {
      if (isAlive()) process.kill(pid, "SIGKILL");
      rmSync(folder, { recursive: true });
    });
    expect(isAlive()).toBe(true);
    return { ...running, isAlive, exit: () => writeFileSync(join(folder, "go"), "") };
  }

  describe.each<[string, (child: string) => string]>([
    ["in the background", (child) => child],
    ["whose parent has ended", (child) => `(${child} >/dev/null 2>&1 &)`],
    ["that ignores SIGTERM", (child) => `trap '' TERM HUP; ${child}`],
    ["below `timeout`", (child) => `timeout 1000 ${child}`],
    ["under job control", (child) => `set -m; ${child}`],
  ])("takes a child %s with it", (_name, launch) => {
    it.each([
      ["exit", "done"],
      ["expire", "command check timed out"],
      ["cancel", null],
    ] as const)("at its %s", async (ending, reason) => {
      const running = await startWithChild(launch);
      running[ending]();
      if (reason !== null) expect(await running.result).toBe(reason);
      await until(() => !running.isAlive());
    });
  });

  it("has its result although a daemon that it has started keeps its output open", async () => {
    const running = await startWithChild((child) => `setsid ${child}`);
    running.exit();
    expect(await running.result).toBe("done");
  });

  it.runIf(process.getuid?.() === 0)("runs as its user, without capabilities", async () => {
    const check = { ...script("echo $(id -un) $(grep CapEff /proc/self/status); false"), user: "nobody" };
    expect(await start(check).result).toBe("nobody CapEff: 0000000000000000");
  });
});

it.each([
  [undefined, false],
  ["postgres", true],
])("the unit of an agent may change the user only for a command that names one: %s", (user, may) => {
  const servers = [{ name: "a", address: "10.0.0.1", roles: ["host"] }];
  const site = siteSchema.parse({ clusterId: "0".repeat(32), interface: "eth0", servers });
  const files = serverFiles(site, site.servers[0]!, () => ({ probeCommands: { check: { ...script(""), user } } }));
  const unit = files.find(({ path }) => path.endsWith("ananta-agent.service"))?.text;
  expect(
    /^AmbientCapabilities=CAP_NET_ADMIN.*$/m.exec(unit ?? "")?.[0].endsWith("CAP_SETUID CAP_SETGID CAP_KILL"),
  ).toBe(may);
});
