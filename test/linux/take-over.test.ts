/**
 * This build takes over what the processes of the newest release leave in the kernel, and gives it back: programs, maps
 * with open flows, filters and tables of nftables. The release runs its own code and objects, and is built at first use.
 *
 *     outside --- eth0, server --+-- con0, tap0     a container and a VM
 *                                +-- cni0 -- pod1   a backend on a bridge
 *                                `-- pod2           a routed backend
 *
 * `npm run interface -- --record` runs this file, with a file for the release's lines in ANANTA_RECORD_KERNEL.
 */
import { type ChildProcess, execFileSync, fork, spawnSync } from "node:child_process";
import { createHash } from "node:crypto";
import { once } from "node:events";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { afterAll, beforeAll, describe, expect, it, onTestFinished } from "vitest";
import { removeFromInterfaces } from "../../agent/io/removal.js";
import { formatFlow } from "../../cli/flows/five-tuple.js";
import { removeGuard, writeGuard } from "../../kubernetes/pods/mux-guard.js";
import type { FiveTuple } from "../../lib/packet/five-tuple.js";
import { hookKind } from "../../lib/linux/bpf/tc-hook.js";
import { HostNetwork } from "../../lib/linux/network/host-network.js";
import { removeStubs } from "../../mux/kernel/mux-attach.js";
import { eventually, until } from "../kit/until.js";
import { captures } from "../released/build.js";
import { constantLines, mapsIn, programLines } from "../released/kernel-lines.js";
import { promised, readList } from "../released/lists.js";
import { NEWEST_RELEASE } from "../released/releases.js";
import { BareAgent } from "./bare-agent.js";
import { type Call, CLIENT, CONFIG, DIPS, FAMILIES, items, PLACES, SERVICE } from "./host-site.js";
import { type Attached, chainLines, programsAt } from "./left-in-kernel.js";
import { makeCable, MuxOnCable } from "./mux-on-cable.js";
import { enterNetwork, ip, isRoot, needsRoot, showNetworkInSys } from "./namespace.js";
import type { Start } from "./released-process.js";
import { nft, type Pod, podItems, rosterOf, RoutedSite, SCOPE } from "./routed-site.js";

const ROOT = join(import.meta.dirname, "../..");
const RECORD = process.env["ANANTA_RECORD_KERNEL"];
const [ON_RECORD, RELEASED] = [readList(ROOT, "kernel"), promised(ROOT, "kernel")];
const KEPT = RELEASED.filter((line) => line.startsWith("kept "));
const INTERFACES = ["eth0", "con0", "tap0", "cni0", "pod1", "pod2"];
/** Programs that these layouts do not attach: that of an uplink that is a bridge, and that of the VIPs' interface. */
const FURTHER_PROGRAMS = ["ananta_shared", "ananta_mux_vip"];
const BYTES = new Uint8Array(100_000).fill(7);
const HASH = createHash("sha256").update(BYTES).digest("hex");
const canRun = isRoot && spawnSync("nft", ["--version"]).error === undefined;

let folder = "";
/** Lines of kernel.txt that the release has shown. */
const shown = new Set<string>();

beforeAll(() => {
  const build = [join(ROOT, "scripts/old-commit.mjs"), NEWEST_RELEASE.commit];
  if (canRun) folder = execFileSync(process.execPath, build, { encoding: "utf8" });
});

afterAll(() => {
  if (RECORD === undefined || !canRun) return;
  const named = (pattern: RegExp): readonly string[] => captures([...shown].join("\n"), pattern);
  const maps = mapsIn(folder).flatMap(({ name, lines }) => (named(/^kept (\w+)/gm).includes(name) ? lines : []));
  const names = [...FURTHER_PROGRAMS, ...named(/^attached .* (\w+)$/gm)];
  const programs = programLines(folder).filter((line) => names.some((name) => line === `program ${name}`));
  writeFileSync(RECORD, [...shown, ...maps, ...programs, ...constantLines(folder)].join("\n"));
});

function replyOf(child: ChildProcess, message: object): Promise<unknown> {
  child.send(message);
  return new Promise((resolve, reject) =>
    child.once("message", resolve).once("close", (code) => reject(new Error(`the release has ended with ${code}`))),
  );
}

async function startRelease(start: Omit<Start, "folder">): Promise<ChildProcess> {
  const execArgv = ["--import", join(ROOT, "scripts/run-ts.mjs")];
  const child = fork(join(import.meta.dirname, "released-process.ts"), { execArgv });
  await replyOf(child, { ...start, folder });
  return child;
}

async function kill(child: ChildProcess): Promise<void> {
  if (child.kill("SIGKILL")) await once(child, "exit");
}

const linesOf = (programs: readonly Attached[]): readonly string[] =>
  [...programs.flatMap(({ line, filterLine }) => [line, filterLine ?? []].flat()), ...chainLines()].sort();

/** Notes the lines for the record, or demands that it has them. */
function show(lines: readonly string[]): void {
  for (const line of lines) shown.add(line);
  if (RECORD === undefined) expect(lines.filter((line) => !ON_RECORD.has(line))).toEqual([]);
}

/** Returns the lines of the release that this build lacks, unless they were given up. */
const lacking = (ofRelease: readonly string[], present: readonly string[]): readonly string[] =>
  ofRelease.filter((line) => RELEASED.includes(line) && !present.includes(line));

/** A line such as "kept flows of ananta_wire" for each map of a former program that is still in use. */
const keptLines = (before: readonly Attached[], after: readonly Attached[]): readonly string[] =>
  before.flatMap(({ name: program, maps }) =>
    [...maps].flatMap(([id, name]) => (after.some((next) => next.maps.has(id)) ? `kept ${name} of ${program}` : [])),
  );

/** Waits until none of these programs is attached any more, and returns their successors. */
const untilReplaced = (before: readonly Attached[]): Promise<readonly Attached[]> =>
  eventually(() => {
    const now = programsAt(INTERFACES);
    expect(now.filter(({ id }) => before.some((other) => other.id === id)).map(({ line }) => line)).toEqual([]);
    return now;
  });

interface Flow {
  readonly tuple: FiveTuple;
  readonly inside: FiveTuple;
  readonly isOutbound: boolean;
  readonly end: unknown;
}
const flowLines = (flows: readonly Flow[]): readonly string[] =>
  flows
    .map(({ tuple, inside, isOutbound, end }) => [formatFlow(tuple), formatFlow(inside), isOutbound, end].join(" "))
    .sort();

const HOOKS = canRun && hookKind() === "tcx" ? (["tcx", "classic"] as const) : (["classic"] as const);

describe.skipIf(!canRun).each(HOOKS)(`agents at %s hooks (${needsRoot}, and nft)`, (hooks) => {
  let site: RoutedSite;
  let pods: readonly Pod[];
  let release: ChildProcess;
  let agent: BareAgent | undefined;
  /** Connections in both directions that the release has begun. */
  let open: readonly Call[];
  let flows: readonly string[];
  let [ofRelease, ofThisBuild] = [[], []] as [readonly Attached[], readonly Attached[]];
  let left: readonly string[];

  async function callAll(): Promise<readonly Call[]> {
    const calls: Call[] = [];
    const backends = [...PLACES.map((place) => ({ ...place, network: site.networkOf(place) })), ...pods];
    for (const { vips, network } of backends)
      for (const family of FAMILIES) {
        const outbound = await site.call(network, CLIENT[family], SERVICE);
        expect(outbound.peer.address).toBe(vips[family]);
        calls.push(outbound, await site.call(site.outside, vips[family], 80));
      }
    return calls;
  }
  async function expectEchoes(calls: readonly Call[]): Promise<void> {
    for (const call of calls) expect(await call.hashOfEcho(BYTES)).toBe(HASH);
  }
  async function startAgent(): Promise<BareAgent> {
    agent = await BareAgent.start({
      config: CONFIG,
      dips: [...DIPS, ...pods.flatMap(({ dips }) => dips)],
      items: [...items(), ...pods.flatMap((pod) => podItems(pod, SCOPE))],
      hooks,
      expectsRoster: true,
    });
    agent.io.setRoster(rosterOf(pods.slice(1)));
    return agent;
  }
  const startAgentOfRelease = async (): Promise<void> => {
    release = await startRelease({ role: "agent", hooks, pods });
  };
  /** Returns the flows that the release had. */
  async function stopRelease(): Promise<readonly string[]> {
    const [reply] = await Promise.all([replyOf(release, {}), once(release, "exit")]);
    return flowLines(reply as readonly Flow[]);
  }

  beforeAll(async () => {
    HostNetwork.shared.close(); // it belongs to the network namespace before
    site = new RoutedSite();
    const [bridged, routed] = [site.plug("bridge", 5), site.plug("veth", 6)];
    const dips = bridged.dips.map(({ tenant, address }) => ({ tenant, address, locator: address, nic: "cni0" }));
    for (const family of FAMILIES) site.lead(bridged.vips[family], bridged.addresses[family]);
    pods = [{ ...bridged, dips }, routed];
    for (const place of PLACES) await site.serve(site.networkOf(place), place.dips);
    for (const { network, addresses } of pods) await site.serve(network, addresses);
    await site.serve(site.outside, CLIENT);

    await startAgentOfRelease();
    await until("the tables of the release", () => /goto by_vip/.test(nft("list ruleset")));
    await until("its quarantine", () => chainLines().some((line) => line.includes("quarantine")));
    open = await callAll();
    await expectEchoes(open);
    flows = await stopRelease();
    ofRelease = programsAt(INTERFACES);
    left = linesOf(ofRelease);
  });
  afterAll(async () => {
    agent?.kill();
    await kill(release);
    site.close();
  });

  it("the release leaves what is on record, and its connections continue without an agent", async () => {
    show(left);
    expect(flows).toHaveLength(open.length);
    await expectEchoes(open);
  });

  it("this build replaces its programs, keeps its maps, and knows its flows before their next packet", async () => {
    const next = await startAgent();
    ofThisBuild = await untilReplaced(ofRelease);
    expect(lacking(KEPT, keptLines(ofRelease, ofThisBuild))).toEqual([]);
    expect(flowLines(next.dataplane.findFlows({}, 1_000, performance.now()).flows)).toEqual(flows);
  });

  it("this build serves those connections and new ones", async () => {
    await expectEchoes(open);
    open = [...open, ...(await callAll())];
    await expectEchoes(open);
    await eventually(() => expect(agent?.io.problem).toBeNull());
  });

  it("the release takes all of them back", async () => {
    const own = flowLines(agent!.dataplane.findFlows({}, 1_000, performance.now()).flows); // started above
    agent?.stop();
    agent = undefined;
    await startAgentOfRelease();
    const kept = keptLines(ofThisBuild, await untilReplaced(ofThisBuild));
    for (const line of kept) shown.add(line);
    expect(lacking(KEPT, kept)).toEqual([]);
    await expectEchoes(open);
    expect(await stopRelease()).toEqual(own);
    expect(own).toHaveLength(open.length);
  });

  it("--remove of this build takes away all that the release has left", () => {
    removeFromInterfaces();
    expect(linesOf(programsAt(INTERFACES))).toEqual([]);
  });

  it("this build alone uses the released names, handles and chains", async () => {
    await startAgent();
    await eventually(() => expect(lacking(left, linesOf(programsAt(INTERFACES)))).toEqual([]));
  });
});

describe.skipIf(!canRun)(`a MUX of the release is killed at classic hooks (${needsRoot}, and nft)`, () => {
  /** Returns the stubs that it leaves. */
  async function leaveStubs(): Promise<readonly Attached[]> {
    HostNetwork.shared.close();
    enterNetwork();
    showNetworkInSys();
    makeCable();
    ip("link", "add", "kube-ipvs0", "type", "bridge"); // the guard then has all its chains
    await kill(await startRelease({ role: "mux", hooks: "classic", pods: [] }));
    const stubs = programsAt(INTERFACES);
    expect(stubs).toHaveLength(2);
    show(linesOf(stubs));
    return stubs;
  }

  it("this build puts its stubs and its guard in their places", async () => {
    const stubs = await leaveStubs();
    const left = linesOf(stubs);
    const mux = new MuxOnCable([], { hook: "tc" }, "classic");
    onTestFinished(() => mux.stop());
    await writeGuard("eth0", []); // throws if a chain of the release is in its way
    await removeGuard();
    await writeGuard("eth0", []);
    expect(lacking(left, linesOf(await untilReplaced(stubs)))).toEqual([]);
  });

  it("this build removes its stubs and its guard", async () => {
    await leaveStubs();
    removeStubs();
    await removeGuard();
    expect(linesOf(programsAt(INTERFACES))).toEqual([]);
  });
});
