/** A process whose files have been replaced by an upgrade, before it is restarted. */
import { expect, test, vi } from "vitest";
import type { AnantaError } from "../../lib/core/errors.js";
import type { ServedStream } from "../../lib/runtime/env.js";
import { reflectionHandlers } from "../../lib/rpc/reflection.js";

vi.mock("../../proto/gen/descriptors.js", () => {
  throw new Error("Cannot find module");
});

test("reflection without its descriptors refuses the call, and the process goes on", async () => {
  const [handler] = reflectionHandlers(["ananta.v1.OperatorService"]);
  const refusal = await new Promise<AnantaError | undefined>((end) => {
    const stream: ServedStream<unknown, unknown> = {
      send: () => true,
      listen: () => undefined,
      setPaused: () => undefined,
      end,
      peer: "127.0.0.1:1",
      identity: null,
    };
    if (handler?.kind === "bidi") handler.handle(stream);
  });
  expect(refusal?.code).toBe("UNAVAILABLE");
});
