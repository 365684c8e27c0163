/**
 * A Manager's pod binds its node id to its disk, and gets its settings from the record (`record.ts`).
 *
 * (D1) A node id runs on one disk only. On an empty disk it would forget its Raft votes, or bootstrap a second site.
 * (D2) Once the disk has the settings, a start needs no API server.
 */
import { execFile } from "node:child_process";
import { randomUUID } from "node:crypto";
import { existsSync } from "node:fs";
import { mkdir, readFile, rm, writeFile } from "node:fs/promises";
import { join } from "node:path";
import { fileURLToPath } from "node:url";
import { promisify } from "node:util";
import { gunzipSync } from "node:zlib";
import { AnantaError } from "../../../lib/core/errors.js";
import { readServerFile, writeServerFile, writeServerJson } from "../../../lib/identity/server-folder.js";
import { isPresent } from "../../../lib/runtime/node/file-errors.js";
import type { Namespace } from "../namespace.js";
import { type Member, RECORD_MAP, recordIn, replicaOf, writeRecord } from "./record.js";

const DISK_FILE = "volume-id";
const BACKUP_FOLDER = "/run/ananta-backup";

interface DiskOptions {
  readonly clusterId: string;
  readonly nodeId: number;
  /** Folder of the site on the pod's volume. */
  readonly folder: string;
}

interface ReplicaSettings {
  readonly dataFolder: string;
}

/** False if the data folder was emptied or is unreadable. A running Manager would not notice: its files are open. */
export const hasDisk = ({ dataFolder }: ReplicaSettings): boolean => existsSync(join(dataFolder, DISK_FILE));

/** Rejects if this pod must not run a Manager. The keeper then replaces it. */
export async function openDisk(
  namespace: Namespace,
  { clusterId, nodeId, folder }: DiskOptions,
): Promise<ReplicaSettings> {
  // A volume may have served another Manager before. Release 0.3.0 used the site's folder itself.
  const own = join(folder, `replica-${nodeId}`);
  const settingsFile = `settings-${nodeId}.json`;
  const stored = readServerFile(own, settingsFile) ?? readServerFile(folder, settingsFile);
  if (stored !== null) return JSON.parse(stored) as ReplicaSettings; // (D2)

  const map = await namespace.get("configmaps", RECORD_MAP);
  const record = map && recordIn(map);
  const member = record?.members.find(({ id }) => id === nodeId);
  if (!record || member === undefined) throw new AnantaError("FAILED_PRECONDITION", "this Manager is no member");
  const dataFolder = member.start === "adopt" ? folder : own;
  await mkdir(dataFolder, { recursive: true });
  const disk = readServerFile(dataFolder, DISK_FILE) ?? randomUUID();
  await writeServerFile(dataFolder, DISK_FILE, disk);
  const hasSource = member.start === "adopt" ? isPresent(join(dataFolder, "log")) : partsOf(member).every(isPresent);
  const isLost = member.isLost || (member.disk ?? disk) !== disk || !hasSource; // (D1)
  const members = record.members.map((one) => (one === member ? { ...one, disk, isLost } : one));
  await writeRecord(namespace, map, { ...record, members });
  if (isLost) throw new AnantaError("FAILED_PRECONDITION", "this Manager has lost its data; the keeper replaces it");

  const settings = {
    clusterId,
    clusterEpoch: record.epoch,
    nodeId,
    dataFolder,
    replicas: member.peers.map(replicaOf),
    bootstrap: member.start === "found",
    join: member.start === "join",
  };
  if (member.start === "restore") await restore(member, settings);
  await writeServerJson(dataFolder, settingsFile, settings);
  return settings;
}

const partsOf = ({ backup }: Member): readonly string[] => backup.map((name) => join(BACKUP_FOLDER, name));

/** Restores the member's backup. The Manager has never run, so leftovers of an interrupted restore can be deleted. */
async function restore(member: Member, settings: ReplicaSettings): Promise<void> {
  const inFolder = (name: string): string => join(settings.dataFolder, name);
  const remove = (...paths: string[]) => Promise.all(paths.map((path) => rm(path, { recursive: true, force: true })));
  const [snapshot, config] = [inFolder("backup.snap"), inFolder("restore.json")];
  await remove(inFolder("log"), inFolder("hard-state"));
  await writeFile(
    snapshot,
    gunzipSync(Buffer.concat(await Promise.all(partsOf(member).map((path) => readFile(path))))),
  );
  await writeFile(config, JSON.stringify(settings));
  const cli = fileURLToPath(new URL("../../../cli/main.js", import.meta.url));
  await promisify(execFile)(process.execPath, [cli, "cluster", "snapshot", "restore", snapshot, "--config", config]);
  await remove(snapshot, config);
}
