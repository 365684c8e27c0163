/**
 * Snapshot files of each released feature level. Release 0.3.0 saved those up to level 8 from one site, after it had
 * raised the level and used what the level adds. Those up to level 5 have no histories, like the files of 0.1.0 and
 * 0.2.0. Later ones come from the archives of stored-server.test.ts.
 */
import { join } from "node:path";
import { expect, test } from "vitest";
import { OBJECT_KINDS } from "../../lib/objects/kinds.js";
import { createNodeDisk } from "../../lib/runtime/node/disk.js";
import { readSnapshotFile } from "../../manager/raft/snapshot-file.js";
import { createStateMachine } from "../../manager/state/index.js";
import { NEWEST_RELEASE } from "./releases.js";

const STORED = join(import.meta.dirname, "stored");
const LEVELS = Array.from({ length: NEWEST_RELEASE.featureLevel }, (_, at) => at + 1);
const FIRST_LEVELS = {
  BackendPool: 1,
  SecurityGroup: 1,
  Tenant: 1,
  Vip: 1,
  GlobalEndpoint: 4,
  MirrorSession: 5,
  AddressPool: 8,
};

test.each(LEVELS)("a snapshot of level %i is read whole: it is written again with the same bytes", async (level) => {
  const file = await readSnapshotFile(createNodeDisk(STORED), join(STORED, `level-${level}.snapshot`));
  const chunks: Uint8Array[] = [];
  for await (const chunk of file.chunks()) chunks.push(chunk);
  await file.close();

  const machine = createStateMachine();
  machine.restore(chunks, file.facts.snapshot.meta.index);
  expect(machine.featureLevel).toBe(level);
  const kinds = Object.entries(FIRST_LEVELS).flatMap(([kind, first]) => (first <= level ? [kind] : []));
  expect(OBJECT_KINDS.filter((kind) => machine.objects(kind, null).length > 0).sort()).toEqual(kinds.sort());
  expect(Buffer.concat([...machine.snapshot()]).toString("latin1")).toBe(Buffer.concat(chunks).toString("latin1"));
});
