/** Elections of five Managers and of five members of etcd, which serve the same load beside the same busy processes. */
import { spawn, spawnSync } from "node:child_process";
import { giveWay } from "../../../sandbox/launcher/priority.js";
import { ETCD_MISSING, startEtcd } from "../etcd/etcd-cluster.js";
import { LeanEtcdClient } from "../etcd/lean-client.js";
import { progress } from "../measure/benchmark.js";
import { atExit } from "../measure/cleanup.js";
import { AnantaSite, type Load } from "./ananta-site.js";
import { EtcdLoad } from "./etcd-load.js";
import { pause } from "./gaps.js";

/** Elections in this time after the end of the starvation count, too. */
const RECOVERY_MS = 10_000;
const STATUS_MS = 20_000;

export interface BusyOptions {
  readonly warmSeconds: number;
  readonly minutes: number;
  readonly processes: number;
  readonly load: Load;
  readonly portsFrom: number;
}

/**
 * Returns a function that ends them. Linux may share processors by session first, and each Manager has its own. So
 * these processes and the members of etcd get one, too, and the Managers' priority.
 */
function startBusyProcesses(count: number): () => void {
  const loop = ["-c", `while kill -0 ${process.pid}; do :; done`];
  const children = Array.from({ length: count }, () => spawn("sh", loop, { stdio: "ignore", detached: true }));
  for (const { pid } of children) if (pid !== undefined) void giveWay(pid);
  const end = (): void => {
    for (const child of children) child.kill("SIGKILL");
  };
  const forget = atExit(end);
  return () => {
    end();
    forget();
  };
}

/** This process is the clients and the site's network, which a busy server would not slow down. Needs root. */
function runAhead(isAhead: boolean): void {
  const policy = isAhead ? ["--rr", "--pid", "1"] : ["--other", "--pid", "0"];
  if (spawnSync("chrt", [...policy, String(process.pid)]).status !== 0 && isAhead)
    progress("the clients get no real-time priority, so they are starved, too");
}

/** Null: etcd is not installed. */
async function startLoadedEtcd({ load, portsFrom }: BusyOptions) {
  const etcd = await startEtcd({ portsFrom, likeManagers: true });
  if (etcd === null) return null;
  const client = new LeanEtcdClient(etcd.addresses);
  const requesters = load.pools * load.dipsPerPool;
  const writes = new EtcdLoad(client, { members: etcd.addresses.length, requesters, periodMs: load.periodMs });
  return {
    answeredMs: writes.answeredMs,
    term: async () => (await client.status(0, STATUS_MS)).term,
    async stop() {
      await writes.stop();
      client.close();
      await etcd.stop();
    },
  };
}

/** Returns by how much the term of each has risen, and its answers per second meanwhile. */
export async function busyElections(options: BusyOptions) {
  const site = await AnantaSite.start(options.load, options.portsFrom);
  const etcd = await startLoadedEtcd(options);
  if (etcd === null) progress(ETCD_MISSING);
  try {
    await site.startGrants();
    await pause(options.warmSeconds * 1_000);
    const terms = async () => [(await site.leader()).term, (await etcd?.term()) ?? 0] as const;
    const answers = () => [site.answeredMs.length, etcd?.answeredMs.length ?? 0] as const;
    const [before, answered] = [await terms(), answers()];
    const endBusyProcesses = startBusyProcesses(options.processes);
    runAhead(true);
    await pause(options.minutes * 60_000).finally(endBusyProcesses);
    runAhead(false);
    const [own = 0, others = 0] = answers().map((count, at) => (count - answered[at]!) / options.minutes / 60);
    progress(`beside the busy processes: ${own.toFixed(0)} grants/s, and ${others.toFixed(0)} writes/s of etcd`);
    await pause(RECOVERY_MS);
    const after = await terms();
    return {
      own: after[0] - before[0],
      etcd: etcd && after[1] - before[1],
      ownPerSecond: own,
      etcdPerSecond: etcd && others,
    };
  } finally {
    await etcd?.stop();
    await site.stop();
  }
}
