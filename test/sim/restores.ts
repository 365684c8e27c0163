/**
 * Restores of the site by hand, as docs/reference/operations.md describes them. MUXes, hosts and clients go on.
 *
 *     save a backup -> the site works on -> all Managers end -> new disks get the backup -> they start in a new epoch
 */
import { nodeId } from "../../lib/core/brands.js";
import type { Random } from "../../lib/core/random.js";
import type { Env } from "../../lib/runtime/env.js";
import { CLUSTER_SAVE_SNAPSHOT } from "../../manager/api/methods.js";
import { readSnapshotFile, type SnapshotFile, writeSnapshotFile } from "../../manager/raft/index.js";
import { restoreFromFile } from "../../manager/restored-replica.js";
import { EPOCH_SETTLES_MS } from "../../manager/state/cluster-epoch.js";
import { addressesOf, CLUSTER_ID } from "../site/virtual-managers.js";
import type { ManagerProcess, SimSite } from "./site.js";

const MACHINE = "restorer";
const SAVE_MS = 1_000;

export class Restores {
  readonly #site: SimSite;
  readonly #env: Env;
  #saved = 0;
  /** The backup of the latest restore. The log of the site still begins with it. */
  #used: SnapshotFile | null = null;

  constructor(site: SimSite) {
    this.#site = site;
    this.#env = site.world.env(MACHINE);
  }

  /** Resolves with the former backup, or with a new one of any replica; null: that replica gave none. */
  async backup(random: Random): Promise<SnapshotFile | null> {
    if (this.#used !== null && random.below(2) === 0) return this.#used;
    const running = this.#site.runningManagers;
    if (running.length === 0) return null;
    const parts = await this.#download(running[random.below(running.length)]!); // below its length
    if (parts === null) return null;
    const path = `/backup-${++this.#saved}.snap`;
    await writeSnapshotFile(this.#env.disk, path, parts);
    const file = await readSnapshotFile(this.#env.disk, path);
    // The backup of a replica that is far behind would take away the VIPs by which the world is judged.
    return file.facts.snapshot.meta.index < this.#site.builtIndex ? null : file;
  }

  /** Resolves when all replicas are restored. Their supervisors then start them within a second. */
  async restore(file: SnapshotFile, random: Random): Promise<void> {
    const site = this.#site;
    const { index, membership } = file.facts.snapshot.meta;
    for (const one of site.managers) {
      site.crash(one, { disk: "power-loss", sockets: random.below(2) === 0 ? "close" : "silent" }, null);
      if (membership.removed.includes(nodeId(one.id))) one.retired = true;
    }
    this.#used = file;
    const replicas = site.managers.filter(({ retired }) => !retired);
    const voters = replicas.map(({ id }) => addressesOf(id));
    const restored = site.beginEpoch(index, voters);
    await Promise.all(
      replicas.map((one) => {
        const disk = site.world.disk(one.name);
        disk.wipe();
        disk.mend();
        one.damaged = null;
        return restoreFromFile({
          disk: disk.forProcess(site.world.process(MACHINE)), // faults of the replica's processes do not reach it
          file,
          folder: `/data/${one.name}`,
          owner: { clusterId: CLUSTER_ID, clusterEpoch: site.clusterEpoch, nodeId: nodeId(one.id) },
          voters: voters.map((voter) => ({ id: voter.nodeId, address: voter.raftAddress, service: voter.apiAddress })),
        });
      }),
    );
    restored();
    for (const one of replicas) site.restartLater(one, site.drawRestartMs(random.nextFloat()));
  }

  /** Lets the two minutes without grants pass at once. No world lasts so long. */
  skipWait(leader: ManagerProcess): void {
    this.#site.world.jumpClock(leader.name, { monotonicMs: EPOCH_SETTLES_MS });
  }

  #download({ id }: ManagerProcess): Promise<readonly Uint8Array[] | null> {
    const channel = this.#env.network.connect(addressesOf(id).apiAddress);
    const parts: Uint8Array[] = [];
    return new Promise<readonly Uint8Array[] | null>((resolve) => {
      this.#env.clock.setTimer(SAVE_MS, () => resolve(null));
      channel.subscribe(CLUSTER_SAVE_SNAPSHOT, { stale: true }).listen({
        message: (part) => parts.push(Uint8Array.from(part.data ?? [])),
        closed: (error) => resolve(error === null ? parts : null),
      });
    }).finally(() => channel.close());
  }
}
