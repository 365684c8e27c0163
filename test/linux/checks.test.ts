/** Results of `--check`: each error line says how to fix the problem. */
import { describe, expect, it } from "vitest";
import {
  capabilityFinding,
  clockFinding,
  forwardingFinding,
  interfaceFinding,
  ipFinding,
  kernelFinding,
  libraryFinding,
  mtuFinding,
  nftFinding,
  offloadFinding,
  routerFinding,
  tunFinding,
  xdpProgramFinding,
} from "../../lib/linux/check/checks.js";
import { serverCommand } from "../../lib/linux/check/command.js";
import { formatFindings, obstacle, ok, problem, warning } from "../../lib/linux/check/finding.js";
import { refuseUnfit } from "../../lib/linux/check/refuse.js";
import { capabilitiesIn, type ServerFacts } from "../../lib/linux/check/server-facts.js";
import type { DriverFacts } from "../../lib/linux/network/interface-driver.js";
import type { Link } from "../../lib/linux/network/netlink-messages.js";
import { removeAll } from "../../lib/linux/removal.js";
import { planIo } from "../../mux/io/io-plan.js";
import { hookFinding } from "../../mux/server-check.js";
import type { Log, LogFields } from "../../lib/runtime/env.js";

const server = (sysctls: Readonly<Record<string, string>> = {}, changed: Partial<ServerFacts> = {}): ServerFacts => ({
  kernel: "6.1.0-18-amd64",
  capabilities: new Set(["CAP_NET_ADMIN", "CAP_BPF"]),
  libbpf: "libbpf.so.1",
  hooks: "classic",
  tunError: () => null,
  hasIp: () => true,
  hasNft: () => true,
  sysctl: (path) => sysctls[path] ?? null,
  ...changed,
});
const eth0: Link = {
  index: 2,
  name: "eth0",
  isUp: true,
  hasCarrier: true,
  mac: "02:00:00:00:00:01",
  mtuBytes: 1_500,
  rxQueues: 4,
  kind: "",
  hasVethPeer: false,
  master: 0,
  xdp: null,
};
const nic: DriverFacts = { driver: "ixgbe", hasLargeReceive: false, xdp: { isNative: true } };

describe("a kernel", () => {
  it.each(["5.14.0-427.13.1.el9_4.x86_64", "4.18.0-553.el8_10.x86_64", "6.1.0-18-amd64"])(
    "is not judged by its release, %s",
    (kernel) => {
      expect(kernelFinding(server({}, { kernel })).level).toBe("ok");
    },
  );
});

it("a server without libbpf, /dev/net/tun or the program ip prevents the start", () => {
  const bare = server({}, { libbpf: null, hooks: null, tunError: () => "ENOENT", hasIp: () => false });
  for (const judge of [libraryFinding, tunFinding, ipFinding]) {
    expect(judge(server()).level).toBe("ok");
    expect(judge(bare)).toMatchObject({ stopsStart: true });
  }
});

it.each([
  ["ENOENT", "modprobe tun"],
  ["EACCES", "chmod 666 /dev/net/tun"],
])("a /dev/net/tun that fails with %s gets the advice %s", (code, mend) => {
  expect(tunFinding(server({}, { tunError: () => code }))).toMatchObject({ stopsStart: true, mend });
});

it("a server without the program nft gets a warning: inbound flows do not need it", () => {
  expect(nftFinding(server()).level).toBe("ok");
  expect(nftFinding(server({}, { hasNft: () => false })).level).toBe("warning");
});

it("capabilities are read from the process's status, and missing ones are listed", () => {
  const capabilities = capabilitiesIn("Name:\tnode\nCapEff:\t000000c000001000\nCapBnd:\t000001ffffffffff\n");
  expect([...capabilities]).toEqual(["CAP_NET_ADMIN", "CAP_PERFMON", "CAP_BPF"]);
  const needed = ["CAP_NET_ADMIN", "CAP_NET_RAW", "CAP_BPF"];
  const finding = capabilityFinding(server({}, { capabilities }), { needed, program: "ananta-mux" });
  expect(finding).toMatchObject({ level: "error", stopsStart: true });
  expect(finding.text).toMatch(/^CAP_NET_RAW missing; .*AmbientCapabilities=CAP_NET_ADMIN CAP_NET_RAW CAP_BPF /);
  expect(capabilitiesIn("").size).toBe(0);
});

describe("an interface", () => {
  it.each([
    { what: "down", link: { isUp: false }, level: "error", says: "ip link set eth0 up" },
    { what: "without carrier", link: { hasCarrier: false }, level: "error", says: "no carrier" },
    { what: "as it should be", link: {}, level: "ok", says: "ixgbe, 4 queues" },
  ])("$what is $level", ({ link, level, says }) => {
    const finding = interfaceFinding({ ...eth0, ...link }, nic);
    expect(finding.level).toBe(level);
    expect(formatFindings([finding])).toContain(says);
  });

  it.each([
    { hook: "auto", link: {}, xdp: nic.xdp, level: "ok", says: /^native XDP$/ },
    { hook: "auto", link: {}, xdp: null, level: "ok", says: /if the driver has it/ },
    { hook: "auto", link: { mtuBytes: 9_000 }, xdp: nic.xdp, level: "ok", says: /tc hook, because its MTU/ },
    { hook: "xdp", link: { kind: "vlan" }, xdp: null, level: "warning", says: /^generic XDP/ },
  ] as const)("with io.hook $hook and $link is reported as the start uses it", ({ hook, link, xdp, level, says }) => {
    const finding = hookFinding(planIo(hook, { ...eth0, ...link }, xdp), xdp !== null);
    expect(finding.level).toBe(level);
    expect(finding.text).toMatch(says);
  });

  it.each([
    { mtu: 9_000, used: 9_000, level: "ok" },
    { mtu: 1_500, used: 1_500, level: "ok" },
    { mtu: 1_400, used: 1_400, level: "warning" },
    { mtu: 1_500, used: 9_000, level: "error" },
  ])("with an MTU of $mtu, of which $used are used, is $level", ({ mtu, used, level }) => {
    expect(mtuFinding({ ...eth0, mtuBytes: mtu }, used).level).toBe(level);
  });

  it.each([
    { xdpProgram: "take", isRunning: true, level: "ok" },
    { xdpProgram: null, isRunning: true, level: "ok" }, // the name is hidden without CAP_SYS_ADMIN
    { xdpProgram: null, isRunning: false, level: "error" },
    { xdpProgram: "take", isRunning: false, level: "error" },
    { xdpProgram: "cil_xdp_entry", isRunning: true, level: "error" },
  ])("with the XDP program $xdpProgram is $level if a MUX runs: $isRunning", ({ level, ...server }) => {
    const link: Link = { ...eth0, xdp: { mode: "native", programId: 7 } };
    expect(xdpProgramFinding({ link, ...server }, "take").level).toBe(level);
    expect(xdpProgramFinding({ link: eth0, ...server }, "take").level).toBe("ok");
  });

  it("that joins received segments prevents the start", () => {
    const finding = offloadFinding(eth0, { ...nic, hasLargeReceive: true }, true);
    expect(finding).toMatchObject({ stopsStart: true, mend: "ethtool -K eth0 lro off" });
    expect(offloadFinding({ ...eth0, kind: "veth" }, nic, true).level).toBe("warning");
    expect(offloadFinding({ ...eth0, kind: "veth" }, nic, false).level).toBe("ok");
  });
});

it("forwarding, the router and the Managers' clocks do not prevent a start", () => {
  expect(forwardingFinding(server({ "net/ipv4/ip_forward": "1" }))).toMatchObject({ level: "warning" });
  expect(forwardingFinding(server()).level).toBe("ok");
  expect(routerFinding("10.0.0.1", null, "eth0")).toMatchObject({ level: "error" });
  expect(routerFinding("10.0.0.1", null, "eth0").stopsStart).toBeUndefined();
  expect(clockFinding(null, ["10.0.0.2:7400"])).toMatchObject({ level: "error", name: "managers" });
  expect(clockFinding(-1_900, []).level).toBe("ok");
  expect(clockFinding(61_000, []).text).toContain("61 s ahead of the Managers");
});

it("problems that lose packets silently refuse a start, all of them in one error; the others are logged", () => {
  const lines: [string, unknown][] = [];
  const write =
    (level: string) =>
    (_event: string, fields?: LogFields): void =>
      void lines.push([level, fields?.["problem"]]);
  const log: Log = {
    debug: write("debug"),
    info: write("info"),
    warn: write("warn"),
    error: write("error"),
    with: () => log,
  };
  refuseUnfit([ok("a", "fine"), warning("b", "slow", "mend b"), problem("c", "silent")], log);
  expect(lines).toEqual([
    ["warn", "slow; run: mend b"],
    ["error", "silent"],
  ]);
  expect(() => refuseUnfit([obstacle("a", "one", "mend a"), obstacle("b", "two")], log)).toThrow(
    "a: one; run: mend a\nb: two",
  );
});

it("the command line distinguishes checking, removing and running, and does not change the settings", () => {
  expect(serverCommand(["--config", "a.json", "--name=b"])).toEqual({
    kind: "run",
    isJson: false,
    settings: ["--config", "a.json", "--name=b"],
  });
  expect(serverCommand(["--check", "-o", "json", "--config", "a.json"])).toEqual({
    kind: "check",
    isJson: true,
    settings: ["--config", "a.json"],
  });
  expect(serverCommand(["--remove", "--output=json"])).toMatchObject({ kind: "remove", isJson: true });
  expect(() => serverCommand(["--check", "-o", "yaml"])).toThrow('"yaml" is not an output; use table or json');
});

it("a part that cannot be removed does not prevent the removal of the others", async () => {
  const refuses = (): never => {
    throw new Error("no right to");
  };
  const removals = [
    { part: "routes", remove: refuses },
    { part: "programs", remove: () => ["program a on eth0"] },
  ];
  expect(await removeAll(removals)).toEqual({
    lines: ["routes: no right to", "removed program a on eth0"],
    isComplete: false,
  });
  expect(await removeAll([])).toEqual({ lines: ["nothing to remove"], isComplete: true });
});
