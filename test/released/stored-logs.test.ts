/**
 * Every later build must open data that a release stored. These are the releases before `ananta init`, and
 * stored-server.test.ts has the others. Each folder belongs to replica 1 of a site with `snapshotEveryEntries` 100, so
 * that it has a snapshot and a log after it. expected.json has the digest, objects and grants that the release itself
 * gives at `appliedIndex`.
 */
import { cpSync, mkdtempSync, readFileSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { fileURLToPath } from "node:url";
import { afterAll, expect, test } from "vitest";
import { LevelStorage } from "../../manager/raft/storage/level-storage.js";
import { decodeBatch } from "../../manager/state/commands/command-codec.js";
import { createStateMachine } from "../../manager/state/index.js";
import { OBJECT_KINDS } from "../../lib/objects/kinds.js";
import { createNodeDisk } from "../../lib/runtime/node/disk.js";
import { nodeClock } from "../../lib/runtime/node/env.js";

interface Expected {
  readonly clusterId: string;
  readonly appliedIndex: number;
  readonly digest: string;
  /** Kind, tenant, name and generation. */
  readonly objects: readonly string[];
  /** VIP, ports, DIP and state. */
  readonly grants: readonly string[];
  readonly session: string;
}

const FIRST_KINDS = ["BackendPool", "SecurityGroup", "Tenant", "Vip"];
const FOLDERS = [
  { version: "0.1.0", level: 1, snapshotFormat: 3, kinds: FIRST_KINDS },
  { version: "0.2.0", level: 5, snapshotFormat: 7, kinds: [...FIRST_KINDS, "GlobalEndpoint", "MirrorSession"] },
];

const copies = mkdtempSync(join(tmpdir(), "ananta-stored-"));
afterAll(() => rmSync(copies, { recursive: true, force: true }));

test.each(FOLDERS)("the data folder of release $version opens completely: objects, grants, sessions", async (row) => {
  const stored = fileURLToPath(new URL(`stored/${row.version}`, import.meta.url));
  const folder = join(copies, row.version);
  cpSync(stored, folder, { recursive: true });
  const expected = JSON.parse(readFileSync(join(stored, "expected.json"), "utf8")) as Expected;
  const storage = new LevelStorage({
    disk: createNodeDisk(folder),
    clock: nodeClock,
    folder,
    owner: { clusterId: expected.clusterId, clusterEpoch: 1, nodeId: 1 },
    bootstrap: false,
  });
  const { snapshot, entries, findings, voting } = await storage.open();
  expect(findings).toEqual([]);
  expect(voting.kind).toBe("full");
  const chunk = snapshot === null ? null : await storage.readSnapshotChunk(snapshot.digest, 0);
  await storage.close();

  expect(chunk?.[0], "snapshot format").toBe(row.snapshotFormat);
  const machine = createStateMachine();
  machine.restore([chunk ?? new Uint8Array()], snapshot!.meta.index); // one chunk was read
  const behind = entries.filter(({ index }) => index > snapshot!.meta.index && index <= expected.appliedIndex);
  expect(behind.length).toBeGreaterThan(0);
  for (const { index, membership, payload } of behind)
    if (membership === undefined && payload.length > 0) machine.apply(decodeBatch(payload), index);

  expect(machine.appliedIndex).toBe(expected.appliedIndex);
  expect(machine.featureLevel).toBe(row.level);
  const objects = OBJECT_KINDS.flatMap((kind) => machine.objects(kind, null));
  expect(new Set(objects.map(({ ref }) => ref.kind))).toEqual(new Set(row.kinds));
  const names = objects.map(({ ref, generation }) => `${ref.kind}/${ref.tenant}/${ref.name} ${generation}`);
  expect(names.sort()).toEqual([...expected.objects].sort());
  const grants = machine.snatBlocks({}).map(({ vip, protocol, range, count, dip, state }) => {
    const ports = `${range * 8}-${(range + count) * 8 - 1}`;
    return `${vip}/${protocol === 6 ? "tcp" : "udp"}:${ports} ${dip.address} ${state}`;
  });
  expect(grants).toEqual(expected.grants);
  expect(machine.hasSession(expected.session)).toBe(true);
  expect(machine.digest()).toBe(expected.digest); // includes every byte of the state
});
