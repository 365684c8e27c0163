/** Requests for many changes, of which some are refused. */
import { expect, test } from "vitest";
import { sendInBatches } from "../../kubernetes/reconcile/batches.js";
import { AnantaError, type ErrorCode } from "../../lib/core/errors.js";

const CHANGES = Array.from({ length: 20 }, (_, at) => at);

/** Sends the changes 8 at a time to Managers that refuse 3 and 17. */
async function send(code: ErrorCode, namesProblems: boolean) {
  const stored: number[] = [];
  let requests = 0;
  const refused = await sendInBatches(CHANGES, {
    partsOf: (change) => [change],
    shareOf: () => 1 / 8,
    send: async (parts) => {
      requests++;
      const problems = parts.flatMap((part, object) =>
        part % 14 === 3 ? [{ object, path: "", message: `not ${part}` }] : [],
      );
      if (problems.length > 0)
        throw new AnantaError(code, "no", namesProblems ? { problems: JSON.stringify(problems) } : {});
      stored.push(...parts);
    },
  });
  expect(stored).toEqual(CHANGES.filter((change) => !refused.has(change)));
  return { refused: [...refused].join(" "), requests };
}

test("a refusal that names its objects costs one more request", async () => {
  expect(await send("FAILED_PRECONDITION", true)).toEqual({ refused: "3,not 3 17,not 17", requests: 5 });
});

test("one that names none is narrowed down by halves", async () => {
  expect(await send("INVALID_ARGUMENT", false)).toEqual({ refused: "3,no 17,no", requests: 13 });
});

test("an error that is no refusal ends all", async () => {
  await expect(send("PERMISSION_DENIED", false)).rejects.toMatchObject({ code: "PERMISSION_DENIED" });
});
