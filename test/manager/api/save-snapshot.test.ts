import { expect, test } from "vitest";
import { LEVEL_OF } from "../../../lib/core/feature-level.js";
import { saveSnapshot } from "../../../manager/api/cluster-service.js";
import type { Parts } from "../../../manager/api/parts.js";
import { ananta } from "../../../proto/gen/wire.js";
import { edge, FakeStream } from "../edge.js";

test("a snapshot is recorded although its caller stops reading before the end", async () => {
  const { replica, submit, submitted, time } = edge();
  for (let level = 2; level <= LEVEL_OF.actors; level++)
    submit({ origin: null, command: { kind: "raise-level", level } });
  const exported = { snapshot: { meta: { index: 3, membership: { members: [] } } }, chunks: [new Uint8Array(1)] };
  const raft = () => ({ ...replica.raft(), exportSnapshot: () => Promise.resolve(exported) });
  const env = { ...replica.env, entropy: (byteCount: number) => new Uint8Array(byteCount) };
  const stream = new FakeStream<ananta.v1.SnapshotFilePart.$Properties, never>();
  stream.reading = false;
  saveSnapshot({ replica: { ...replica, env, raft } } as unknown as Parts, new ananta.v1.SaveSnapshotRequest(), stream);
  await time.advance(1_000);
  expect([stream.sent.length, stream.ended]).toEqual([1, undefined]);
  expect(submitted.at(-1)?.command).toMatchObject({ kind: "record-action", action: "saved as a snapshot" });
});
