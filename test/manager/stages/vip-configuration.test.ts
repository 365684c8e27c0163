import { expect, test } from "vitest";
import type { LogIndex } from "../../../lib/core/brands.js";
import type { Submission } from "../../../manager/stages/submission.js";
import { vipConfiguration } from "../../../manager/stages/vip-configuration.js";
import type { Origin } from "../../../manager/state/sessions.js";
import type { CommandResult } from "../../../manager/state/commands/results.js";

const DONE: CommandResult = { ok: true, value: { kind: "none" }, index: 8 as LogIndex };

function scene() {
  const full = {
    ok: false,
    code: "FAILED_PRECONDITION",
    message: "too many",
    facts: {},
    index: 7 as LogIndex,
  } as const;
  let isFull = false;
  const proposed: Submission[] = [];
  const handle = vipConfiguration(
    { checkHosts: () => (isFull ? full : null) },
    { propose: (submissions) => void proposed.push(...submissions) },
  );
  const submit = (origin: Origin | null): readonly CommandResult[] => {
    const answers: CommandResult[] = [];
    const submitted = { origin, command: { kind: "apply-objects", objects: [] } } as const;
    const submission = { submitted, deadlineAtMs: 1, reply: (result: CommandResult) => void answers.push(result) };
    handle([{ submission, fairnessKey: "default", deadlineAtMs: 1, refused: () => undefined }]);
    return answers;
  };
  return { submit, proposed, fill: () => (isFull = true) };
}

test("a change that gives a host too many endpoints is refused, and not written to the log", () => {
  const { submit, proposed, fill } = scene();
  fill();
  expect(submit(null)).toMatchObject([{ ok: false, code: "FAILED_PRECONDITION", message: "too many", index: 0 }]);
  expect(proposed).toEqual([]);
});

// A client that waits for an answer sends its request again, over another replica. Another change has come in between.
test("a copy of a change that is on its way to the log is not refused, since the change may succeed", () => {
  const { submit, proposed, fill } = scene();
  const origin = { session: "5".repeat(32), sequence: 1 };
  const answers = [submit(origin)];
  fill();
  answers.push(submit(origin));
  for (const { reply } of proposed.splice(0)) reply(DONE);
  expect(answers).toEqual([[DONE], [DONE]]);
  expect(submit(origin), "the state machine knows what was executed").toMatchObject([{ ok: false }]);
});
