/** The MUX's announcer, with BIRD, FRR and GoBGP as its routers, and with BIRD and FRR on the MUX's own server. */
import { readFileSync } from "node:fs";
import { availableParallelism } from "node:os";
import { Unreachable, until } from "../../kit/until.js";
import type { IpAddress } from "../../../lib/core/brands.js";
import type { BgpRoutesConfig } from "../../../mux/config.js";
import { Announcer, VIPS } from "../peers/announcer.js";
import {
  BIRD_ASN,
  GOBGP_ASN,
  MUX_ASN,
  PASSWORD,
  removeFiles,
  startBird,
  startFrr,
  startGobgp,
  type Daemon,
} from "../peers/daemons.js";
import { ADDRESSES, makeEthernet, onProcesses, removeEthernet, server, signal } from "../peers/network.js";
import { Program, sleep } from "../site/commands.js";
import { expect, firstAlways, long, type Check } from "./check.js";

const ROUTERS: BgpRoutesConfig["routers"] = [
  { address: ADDRESSES.bird.ipv4 as IpAddress, asn: BIRD_ASN, password: PASSWORD },
  { address: ADDRESSES.frr.ipv4 as IpAddress, asn: MUX_ASN, password: null },
  { address: ADDRESSES.gobgp.ipv6 as IpAddress, asn: GOBGP_ASN, password: PASSWORD },
];
const SPEAKER: BgpRoutesConfig = {
  kind: "bgp",
  asn: MUX_ASN,
  routers: ROUTERS,
  holdTimeSeconds: 9,
  staleTimeSeconds: 600,
  bfd: { intervalMs: 200, multiplier: 3 },
  communities: ["64513:77"],
  localPreference: 150,
};

const hasAll = (text: string): boolean => VIPS.every((vip) => text.includes(vip));
const hasNone = (text: string): boolean => !VIPS.some((vip) => text.includes(vip));

/** Waits until the daemon's routes match. Resolves with the time in ms that it took. */
async function changed(what: string, daemon: Daemon, test: (routes: string) => boolean): Promise<number> {
  const startMs = performance.now();
  await until(what, async () => test(await daemon.routes()));
  return Math.round(performance.now() - startMs);
}

/** Creates a separate Ethernet for a check, and removes everything afterwards. */
const onEthernet = (title: string, run: () => Promise<string>): Check => ({
  title,
  async run() {
    await makeEthernet();
    try {
      return await run();
    } finally {
      await removeEthernet();
      removeFiles();
    }
  },
});

const speaks = onEthernet(
  "BGP: BIRD (MD5), FRR (same AS) and GoBGP (MD5, IPv6) get a MUX's routes, its drain and its end; BFD comes up",
  async () => {
    const [bird, frr, gobgp] = [startBird("bird"), await startFrr("frr"), startGobgp()];
    const mux = new Announcer(SPEAKER);
    for (const daemon of [bird, frr, gobgp]) await changed("routes of both families", daemon, hasAll);
    const [atBird, atFrr] = [await bird.routes(), await frr.routes()];
    expect(/as_path: 4200000001\n/.test(atBird) && atBird.includes("(64513,77)"), atBird);
    expect(/ 150 /.test(atFrr), atFrr);
    await mux.until("BFD with BIRD and FRR", ({ sessions }) => sessions.filter(({ isBfdUp }) => isBfdUp).length === 2);
    await until("BFD at BIRD", async () => / Up /.test(await bird.bfd()));
    await until("BFD at FRR", async () => /Status: up/.test(await frr.bfd()));

    await mux.send({ kind: "drain" });
    for (const daemon of [bird, frr, gobgp]) await changed("the withdrawal", daemon, hasNone);
    const drained = readFileSync(bird.log, "utf8").match(/draining .*/g) ?? [];
    expect(hasAll(drained.join()), `BIRD logged: ${drained.join()}`);
    const atDrain = readFileSync(frr.log, "utf8").match(/.*localpref 0.*/g) ?? [];
    expect(atDrain.length > 0, "FRR saw no local preference of 0");

    await mux.send({ kind: "stop" });
    await until("the end", () => readFileSync(bird.log, "utf8").includes('shutdown: "MUX mux-1 stops"'));
    return "all three had both routes, were asked to prefer others, and lost them";
  },
);

const failures = onEthernet("BGP: routers drop the routes of a MUX that hangs, is stopped or is killed", async () => {
  const [bird, frr] = [startBird("bird"), await startFrr("frr")];
  const mux = new Announcer({ ...SPEAKER, routers: ROUTERS.slice(0, 2) });
  // The routers are asked: after a pause, the MUX's own view is out of date.
  const isReady = async (): Promise<void> => {
    for (const daemon of [bird, frr]) await changed("routes of both families", daemon, hasAll);
    await until("fast BFD at BIRD", async () => / Up .* 0\.600/.test(await bird.bfd()));
    await until("BFD at FRR", async () => /Status: up/.test(await frr.bfd()));
  };
  const gone = async (): Promise<string> => {
    const times = [await changed("BIRD", bird, hasNone), await changed("FRR", frr, hasNone)];
    return `${Math.max(...times)} ms`;
  };
  await isReady();
  void mux.send({ kind: "hang", ms: 6_000 });
  const hung = await gone();
  await mux.send({ kind: "status" }); // the end of the hang
  await isReady();
  mux.signal("SIGSTOP");
  const stopped = await gone();
  mux.signal("SIGCONT");
  await isReady();
  mux.signal("SIGKILL");
  return `gone after ${hung} (hangs), ${stopped} (stopped), ${await gone()} (killed)`;
});

/** BIRD marks each route that it keeps as its last resort with the community LLGR_STALE. */
const areAllStale = (routes: string): boolean => hasAll(routes) && routes.split("(65535,6)").length > VIPS.length;

const lastResort = (["graceful", "off"] as const).map((bfd) =>
  onEthernet(
    `BGP: BIRD with bfd ${bfd} keeps a stopped or killed MUX as its last resort, until a clean stop`,
    async () => {
      const bird = startBird("bird", 200, bfd);
      const routes = {
        ...SPEAKER,
        routers: ROUTERS.slice(0, 1),
        ...(bfd === "off" && { bfd: null, holdTimeSeconds: 3 }),
      };
      const keepsAllUntil = (what: string, test: (text: string) => boolean): Promise<number> =>
        changed(what, bird, (text) => {
          if (!hasAll(text)) throw new Unreachable(`BIRD has dropped routes before ${what}: ${text}`);
          return test(text);
        });
      const isReady = async (mux: Announcer): Promise<void> => {
        await mux.until("BGP and BFD", ({ sessions }) =>
          sessions.every(({ isUp, isBfdUp }) => isUp && isBfdUp !== false),
        );
        await changed("fresh routes", bird, (text) => hasAll(text) && !text.includes("(65535,6)"));
        if (bfd !== "off") await until("BFD at BIRD", async () => / Up /.test(await bird.bfd()));
      };
      const mux = new Announcer(routes);
      await isReady(mux);
      mux.signal("SIGSTOP");
      const stopped = await keepsAllUntil("stale routes", areAllStale);
      mux.signal("SIGCONT");
      await keepsAllUntil("fresh routes", (text) => !text.includes("(65535,6)"));
      await isReady(mux);
      mux.signal("SIGKILL");
      const killed = await keepsAllUntil("stale routes", areAllStale);
      const successor = new Announcer(routes);
      await keepsAllUntil("the successor's routes", (text) => !text.includes("(65535,6)"));
      await successor.send({ kind: "stop" });
      await changed("the end", bird, hasNone);
      return `least preferred after ${stopped} ms (stopped) and ${killed} ms (killed)`;
    },
  ),
);

const silentRouters = onEthernet("BGP: a MUX notices a stopped router by BFD, and by the hold time", async () => {
  startBird("bird");
  startGobgp();
  const mux = new Announcer({ ...SPEAKER, routers: [ROUTERS[0]!, ROUTERS[2]!] });
  await mux.until(
    "both sessions",
    ({ sessions }) => sessions.every(({ isUp }) => isUp) && sessions[0]!.isBfdUp === true,
  );
  await signal("bird", "STOP");
  await signal("gobgp", "STOP");
  const { sessions } = await mux.until("both losses", (answer) => answer.sessions.every(({ losses }) => losses === 1));
  const problems = sessions.map(({ problem }) => problem).join("; ");
  await signal("bird", "CONT");
  await signal("gobgp", "CONT");
  await mux.until("both sessions again", (answer) => answer.sessions.every(({ isUp }) => isUp));
  return expect(/BFD lost the router/.test(problems) && /hold time of 3 s/.test(problems), problems);
});

/** Number of busy processes for each processor. */
const BUSY = 10;
/** Time in ms under load. V8 collects the whole heap of a thread about 8 s after its start. */
const BUSY_MS = 30_000;

const busyServer: Check = {
  ...onEthernet("BGP: BFD at 50 ms x 3 stays up on a busy server", async () => {
    startBird("bird", 50);
    const mux = new Announcer({ ...SPEAKER, routers: [ROUTERS[0]!], bfd: { intervalMs: 50, multiplier: 3 } });
    await mux.until("BGP and BFD", ({ sessions }) => sessions.every(({ isUp, isBfdUp }) => isUp && isBfdUp === true));
    await onProcesses("bird", "chrt --all-tasks --fifo --pid 1"); // a real router has processors of its own
    // Each process is a session, which the kernel schedules like a control group.
    for (let count = 0; count < BUSY * availableParallelism(); count++)
      new Program(server("mux"), "setsid sh -c 'while :; do :; done'");
    await sleep(BUSY_MS);
    const { losses } = (await mux.send({ kind: "status" })).sessions[0]!;
    return expect(losses === 0, `${losses} losses in ${BUSY_MS / 1_000} s`);
  }),
  // The host of a virtual machine may stop its processors for longer than 105 ms.
  onlyWithAll: "needs an idle machine",
};

const refusals = onEthernet("BGP: a wrong AS and a wrong password are reported with a remedy", async () => {
  startBird("bird");
  await startFrr("frr");
  startGobgp();
  const problemOf = async (asn: number, router: BgpRoutesConfig["routers"][number]): Promise<string> => {
    const mux = new Announcer({ ...SPEAKER, asn, routers: [router] });
    const { sessions } = await mux.until("a problem", (answer) => answer.sessions[0]!.problem !== null);
    mux.signal("SIGKILL");
    return sessions[0]!.problem ?? "";
  };
  const [bird, frr, gobgp] = ROUTERS;
  const seen = [
    await problemOf(MUX_ASN, { ...bird!, password: "other" }),
    await problemOf(MUX_ASN, { ...frr!, asn: 65_000 }),
    await problemOf(65_001, gobgp!),
  ];
  const expected = [/same TCP MD5 password/, /is of AS 4200000001, not 65000/, /wrong AS number.*set routes.asn/];
  return expect(
    expected.every((pattern, index) => pattern.test(seen[index]!)),
    seen.join(" | "),
  );
});

const exported = (["BIRD", "FRR"] as const).map((beside) =>
  onEthernet(`kernel routes: ${beside} beside a MUX exports them, and they end with the MUX`, async () => {
    const router = startBird("bird");
    if (beside === "BIRD") startBird("mux");
    else await startFrr("mux");
    const mux = new Announcer({ kind: "kernel" });
    await changed("both routes", router, hasAll);
    mux.signal("SIGSTOP");
    const stopped = await changed("their end", router, hasNone);
    mux.signal("SIGCONT");
    await changed("both routes again", router, hasAll);
    mux.signal("SIGKILL");
    return `gone after ${stopped} ms (stopped), ${await changed("their end", router, hasNone)} ms (killed)`;
  }),
);

export const bgpPeers: readonly Check[] = [
  speaks,
  failures,
  ...lastResort,
  long(silentRouters),
  busyServer,
  long(refusals),
  ...firstAlways(exported),
];
