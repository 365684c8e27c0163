/** From bare systems to the first answer. */
import { until } from "../../../kit/until.js";
import { type Check, expect } from "../../checks/check.js";
import { on } from "../../site/commands.js";
import { figures } from "../figures.js";
import { SYSTEMS, WEB1 } from "../lan.js";
import { PROMISE, VIP } from "../readme.js";
import { given, leaves, typeCommands, untilServedBy } from "../sites.js";

export const bareSystems: Check = {
  title: "The systems have systemd and nginx, no Node.js and no router, and no right to change this machine",
  async run() {
    await given("bare");
    await WEB1.run(`[ "$(cat /proc/1/comm)" = systemd ]; [ -z "$(command -v node npm cc)$(ip route show default)" ]`);
    const writable = await WEB1.run("find /proc/sys /sys -path /sys/fs/cgroup -prune -o -type f -writable -print");
    const shared = writable.split("\n").filter((path) => !/^(\/proc\/sys\/net\/|$)/.test(path));
    expect(shared.length === 0, `writable: ${shared.slice(0, 5).join(", ")}`);
    const bounds = await WEB1.run("grep -h CapBnd /proc/1/status /proc/self/status");
    const moduleAndTime = (1n << 16n) | (1n << 25n);
    for (const [mask] of bounds.matchAll(/\b[\da-f]{16}\b/g))
      expect((BigInt(`0x${mask}`) & moduleAndTime) === 0n, `the capabilities ${mask}`);
    return (await WEB1.run("systemctl --version")).split("\n")[0] ?? "";
  },
};

export const installation: Check = {
  title: "The Debian package installs without a network, with commands, docs, completion and licences",
  async run() {
    await given("installed");
    return (
      await WEB1.run(`for role in manager mux agent kubernetes; do ananta-$role --help | grep -q Usage; done
        [ -z "$(dpkg --verify ananta)" ]
        cd /usr/share
        [ -s doc/ananta/docs/reference/packages.md ]; [ -s zsh/vendor-completions/_ananta ]
        zgrep -q "^.SS ananta pool add" man/man1/ananta.1.gz; zgrep -q clusterId man/man8/ananta-mux.8.gz
        zcat doc/ananta/changelog.gz | cmp - doc/ananta/CHANGELOG.md
        [ -z "$(find /usr/lib/ananta/current/ ! -perm -o=r)" ]
        [ -s fish/vendor_completions.d/ananta.fish ]
        for file in $(grep -o '/usr/.*' doc/ananta/copyright); do [ -s $file ]; done
        grep -q Node.js /usr/lib/ananta/package/LICENSE-NODE
        . bash-completion/completions/ananta
        COMP_WORDS=(ananta ini) COMP_CWORD=1; _ananta; [ "$COMPREPLY" = init ]
        ananta --version`)
    ).trim();
  },
};

export const readmeCommands: Check = {
  title: "The commands of the README give an address that answers curl within 60 s",
  async run() {
    await given("installed");
    leaves(null);
    const startMs = performance.now();
    const outputs = await typeCommands(SYSTEMS);
    await until("an answer to curl", () => on("client", `curl -fsS -m 1 http://${VIP}/`));
    const tookMs = performance.now() - startMs;
    figures.commands = outputs.length;
    figures.secondsToFirstAnswer = Math.round(tookMs / 100) / 10;
    const last = outputs.at(-1) ?? "";
    expect(last.split("\n").includes(PROMISE), `the README promises "${PROMISE}", and the command prints:\n${last}`);
    await untilServedBy(SYSTEMS);
    leaves("three servers");
    return `${outputs.length} commands, ${figures.secondsToFirstAnswer} s`;
  },
};
