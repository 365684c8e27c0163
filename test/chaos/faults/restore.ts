/**
 * All Managers are lost, and the site goes on from a backup that is some seconds old, by "Restore by hand" of
 * docs/reference/operations.md. The fault lasts until ports are granted again, which takes two minutes.
 */
import { rmSync } from "node:fs";
import { join } from "node:path";
import { operator } from "../../../lib/client/methods.js";
import { AnantaError } from "../../../lib/core/errors.js";
import type { ChaosSite } from "../chaos-site.js";
import { FENCED_POOL } from "../fenced-pool.js";
import { QUARANTINE_MS } from "../workload.js";
import { type Fault, hold, leaderKilled, pick } from "./fault.js";
import { REACTS_MS, serversOf, succeed } from "./replicas.js";

/** Pool that is created after the backup. The restore has had an effect if it is gone. */
const LOST = { tenant: "default", name: "after-the-backup" };
const LIMITS = { deadlineMs: REACTS_MS, hedgeMs: 1_000 };

export const RESTORE: Fault = {
  name: "restore: all Managers, from a backup",
  wide: true,
  async run(chaos, random) {
    const { site, env, clients, promises } = chaos;
    const { workload, fenced } = clients;
    const [server, file] = [pick(random, chaos.managers), join(site.folder.path, "backup.snap")];
    const backupMs = env.clock.nowMs();
    await succeed(chaos, server, "cluster", "snapshot", "save", file);
    workload.recorder.done("restorer", { kind: "backup" }, backupMs);

    await site.apply([{ metadata: LOST, backendPool: {} }]);
    const member = fenced.receiver;
    await succeed(chaos, server, "pool", "switch", FENCED_POOL);
    await fenced.expectData(member);
    await chaos.sleep(hold(random));

    const [lostMs, errors] = [env.clock.nowMs(), clients.watchers.map((watcher) => watcher.errors)];
    fenced.isRestoring = true;
    for (const name of chaos.managers) chaos.processes.kill(name);
    await workload.interrupt();
    const clusterEpoch = await restoreAll(chaos, file);
    for (const { records } of clients.watchers) records.push({ kind: "restore", clusterEpoch });
    const startMs = env.clock.nowMs();
    await chaos.repaired();
    await workload.resume(clusterEpoch, lostMs);
    await fenced.expectData();
    fenced.isRestoring = false;

    if (await hasLostPool(chaos)) promises.break("a restore undoes later changes", `${LOST.name} exists`);
    const areTold = () => clients.watchers.every((watcher, at) => watcher.errors > (errors[at] ?? 0));
    if (!(await chaos.work.within(REACTS_MS, areTold))) promises.break("a watch ends with a restore", "one goes on");
    await leaderKilled(chaos);
    await expectGrantsAfterRest(chaos, startMs);
    return `epoch ${clusterEpoch}`;
  },
};

/** Returns the new epoch. The Managers stay down. */
async function restoreAll(chaos: ChaosSite, file: string): Promise<number> {
  const servers = serversOf(chaos);
  servers.clusterEpoch++;
  servers.writeSettings();
  for (const name of chaos.managers) {
    await chaos.processes.end(name); // waits for the end of a killed one, too
    servers.eraseData(name);
    await succeed(chaos, name, "cluster", "snapshot", "restore", file, "--config", servers.settingsFileOf(name));
  }
  rmSync(file);
  return servers.clusterEpoch;
}

async function hasLostPool({ site }: ChaosSite): Promise<boolean> {
  try {
    await site.api.any(operator.get, { ref: { kind: "BackendPool", ...LOST } }, LIMITS);
    return true;
  } catch (caught) {
    if (AnantaError.from(caught).code === "NOT_FOUND") return false;
    throw caught;
  }
}

/** Ports that the backup does not know may have been in use until the restore, so all must rest first. */
async function expectGrantsAfterRest({ clients, work, promises }: ChaosSite, startMs: number): Promise<void> {
  const { answeredMs } = clients.workload;
  await work.within(QUARANTINE_MS + REACTS_MS, () => (answeredMs.at(-1) ?? 0) > startMs);
  const firstMs = answeredMs.find((atMs) => atMs > startMs);
  if (firstMs === undefined) promises.break("ports are granted two minutes after a restore", "none is");
  else if (firstMs - startMs < QUARANTINE_MS)
    promises.break(
      "no port is granted for two minutes after a restore",
      `one after ${(firstMs - startMs).toFixed(0)} ms`,
    );
}
