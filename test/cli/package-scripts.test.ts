/** The scripts of the Debian package, with their paths moved into a folder, and a stand-in for systemd. */
import { spawnSync } from "node:child_process";
import {
  existsSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  rmSync,
  symlinkSync,
  writeFileSync,
} from "node:fs";
import { tmpdir } from "node:os";
import { dirname, join } from "node:path";
import { afterEach, beforeEach, describe, expect, test } from "vitest";

const SYSTEMCTL = `[ "$1" != --quiet ] || shift
unit=\${2#ananta-}; unit=state/\${unit%.service}
case $1 in
  is-enabled) [ ! -L etc/systemd/system/$2 ] || { echo masked; exit 1; }; [ -e $unit-enabled ] ;;
  is-active) for is in active activating failed inactive; do [ ! -e $unit-$is ] || break; done; echo $is; [ $is = active ] ;;
  restart) touch $unit-restarted ;;
  enable) touch $unit-enabled ;;
  disable) rm -f $unit-enabled ;;
  start) touch $unit-active ;;
  stop) rm -f $unit-active ;;
esac`;
/** The agent was disabled and stopped by the administrator. */
const BEFORE = ["manager-active", "manager-enabled", "mux-active", "mux-enabled"];

let root: string;

function file(path: string, text = ""): void {
  mkdirSync(dirname(join(root, path)), { recursive: true });
  writeFileSync(join(root, path), `#!/bin/sh\n${text}\n`, { mode: 0o755 });
}

function script(name: string, action: string): number | null {
  const text = ["server.sh", `debian/${name}`]
    .map((one) => readFileSync(`scripts/packaging/${one}`, "utf8"))
    .join("\n");
  const moved = text.replaceAll(/(?<=[\s="])\/(?=(etc|usr|var|run)\/)/g, `${root}/`);
  return spawnSync("sh", ["-c", moved, name, action], { cwd: root, env: { PATH: `${root}/bin:/usr/bin:/bin` } }).status;
}

const state = (): readonly string[] => readdirSync(join(root, "state")).sort();
const copies = (): readonly string[] => readdirSync(join(root, "usr/lib/ananta")).filter((name) => /^copy/.test(name));

describe.runIf(process.platform === "linux")("the Debian package", () => {
  beforeEach(() => {
    root = mkdtempSync(join(tmpdir(), "ananta-package-"));
    file("bin/systemctl", SYSTEMCTL);
    file("usr/lib/ananta/package/bin/ananta", '[ "$1" != restart ] || touch state/restarted');
    file("usr/lib/ananta/package/bin/ananta-mux", "[ ! -e broken ] && [ ! -e state/mux-active ]");
    for (const path of ["bin/sync", "usr/lib/ananta/package/node", "run/systemd/system/x"]) file(path);
    script("postinst", "configure");
    file("etc/ananta/setup.json", '"stage": "installed"');
    file("etc/ananta/mux.json");
    for (const name of ["manager", "mux", "agent"]) file(`etc/systemd/system/ananta-${name}.service`);
    for (const name of BEFORE) file(`state/${name}`);
  });
  afterEach(() => rmSync(root, { recursive: true }));

  test("leaves the units as they were after a removal that fails", () => {
    file("broken");
    expect([script("prerm", "remove"), state()]).toEqual([1, []]);
    expect([script("postinst", "abort-remove"), state()]).toEqual([0, BEFORE]);
  });

  test.each(["remove", "purge"])("stops the processes in a %s without prerm, as of an unpacked package", (action) => {
    file("usr/lib/ananta/current/bin/ananta-mux", "touch state/network-is-bare");
    expect([script("postrm", action), state(), copies()]).toEqual([0, ["network-is-bare"], []]);
  });

  test("keeps no partial copy on a full disk", () => {
    const before = copies();
    file("bin/cp", '/bin/cp "$@"; exit 1');
    expect([script("postinst", "configure"), copies()]).toEqual([1, before]);
  });

  test("collects no copies while upgrades fail", () => {
    file("usr/lib/ananta/package/bin/ananta", '[ "$1" != restart ]');
    for (let attempt = 0; attempt < 3; attempt++) expect(script("postinst", "configure")).toBe(1);
    expect(copies()).toHaveLength(2);
  });

  test.each(["activating", "failed"])("restarts a site file's unit that a failed upgrade has left %s", (left) => {
    for (const path of ["etc/ananta/setup.json", "state/manager-active"]) rmSync(join(root, path));
    for (const name of [`manager-${left}`, "agent-failed"]) file(`state/${name}`);
    expect(script("postinst", "configure")).toBe(0);
    expect(state().filter((name) => name.endsWith("restarted"))).toEqual(["manager-restarted", "mux-restarted"]);
  });

  test("enables only what its removal has disabled", () => {
    expect([script("prerm", "remove"), script("postinst", "configure")]).toEqual([0, 0]);
    expect(state()).toEqual(["manager-enabled", "mux-enabled", "restarted"]);
  });

  test.each([
    ["exit 101", ["manager-active", "mux-active"]],
    ['[ "$1" != ananta-mux.service ] || exit 101', ["mux-active"]],
    ["exit 104", ["restarted"]],
  ])("obeys the policy %s in an upgrade and a removal", (policy, left) => {
    file("usr/sbin/policy-rc.d", policy);
    expect([script("postinst", "configure"), script("prerm", "remove"), state()]).toEqual([0, 0, left]);
  });

  test("leaves a mask, also in a purge", () => {
    const unit = join(root, "etc/systemd/system/ananta-agent.service");
    rmSync(unit);
    symlinkSync("/dev/null", unit);
    expect([script("prerm", "remove"), script("postrm", "purge")]).toEqual([0, 0]);
    expect(readdirSync(dirname(unit))).toEqual(["ananta-agent.service"]);
    expect(existsSync(join(root, "var/lib/ananta"))).toBe(false);
  });
});
