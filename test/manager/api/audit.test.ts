// The record of an action while the leader's queue is full.
import { expect, test } from "vitest";
import { AnantaError } from "../../../lib/core/errors.js";
import { FEATURE_LEVEL_MAX } from "../../../lib/core/feature-level.js";
import { recordAction } from "../../../manager/api/audit.js";
import type { ReplicaView } from "../../../manager/replica-view.js";
import { refusal } from "../../../manager/stages/submission.js";
import { silentLog } from "../../kit/silent-log.js";
import { CALL, edge } from "../edge.js";

test.each([
  { fullMs: 20_000, records: 1, warnings: [] },
  { fullMs: Infinity, records: 0, warnings: ["the action is not in the history"] },
])("a queue that is full for $fullMs ms leaves $records record, within 30 s", async ({ fullMs, records, warnings }) => {
  const { replica, site, submitted, time } = edge();
  site.apply({ kind: "raise-level", level: FEATURE_LEVEL_MAX });
  const { clock } = replica.env;
  const untilMs = clock.nowMs() + fullMs;
  const submit: ReplicaView["submit"] = (command, limitMs) =>
    clock.nowMs() < untilMs
      ? Promise.resolve(refusal(new AnantaError("STAGE_OVERLOADED", "the queue is full")))
      : replica.submit(command, limitMs);
  const warned: string[] = [];
  const env = { ...replica.env, log: { ...silentLog, warn: (event: string) => void warned.push(event) } };
  let isOver = false;
  const done = { action: "stopped", subject: { kind: "Capture", tenant: "", name: "web" } };
  void recordAction({ state: replica.state, submit, env }, CALL, done).then(() => (isOver = true));
  await time.advance(31_000);
  expect(isOver).toBe(true);
  expect(submitted.filter(({ command }) => command.kind === "record-action")).toHaveLength(records);
  expect(warned).toEqual(warnings);
});
