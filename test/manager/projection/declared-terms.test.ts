/** Limits of the terms that a host sends: their number, and their epochs. */
import { expect, test } from "vitest";
import { LEVEL_OF } from "../../../lib/core/feature-level.js";
import { POOLS_MAX } from "../../../manager/state/apply/limits.js";
import { ananta } from "../../../proto/gen/wire.js";
import { VirtualClock } from "../../kit/virtual-clock.js";
import { edge, FakeStream, origins } from "../edge.js";

const termsOf = (count: number) => Array.from({ length: count }, (_, at) => ({ poolId: at + 1, epoch: 1, dipId: 1 }));
const settled = (): Promise<void> => new VirtualClock().settle();

async function greet(termCount: number) {
  const { agents, identity, submit, submitted } = edge();
  for (let level = 2; level <= LEVEL_OF.singleActive; level++)
    submit({ origin: null, command: { kind: "raise-level", level } });
  const stream = new FakeStream<ananta.v1.ManagerToAgent.$Properties, ananta.v1.AgentToManager.$Properties>(
    ananta.v1.AgentToManager,
  );
  agents.open(stream);
  const terms = termsOf(termCount);
  stream.deliver({ hello: { identity: identity("host-1", "boot"), origin: origins("agent")(), terms } });
  await settled();
  return { stream, submitted };
}

test("a host that has a member in every pool of a full site registers, and may ask for all leases", async () => {
  const { stream } = await greet(POOLS_MAX);
  expect(stream.ended).toBeUndefined();
  expect(stream.take()[0]).toHaveProperty("welcome");
  stream.deliver({ leases: { id: 1, terms: termsOf(POOLS_MAX) } });
  await settled();
  expect(stream.take()).toContainEqual({ leases: { id: 1, terms: [], leaseMs: [] } });
});

test("a hello with more terms than a site has pools is refused", async () => {
  const { stream } = await greet(POOLS_MAX + 1);
  expect(stream.ended?.message).toBe("hello.terms: 32769 given; at most 32768");
});

test("a health report's term is not adopted if its epoch is implausible", async () => {
  const { stream, submitted } = await greet(0);
  const terms = [2 ** 32 - 1, 2 ** 24 + 1, 2 ** 24, 5].map((epoch) => ({ poolId: 1, epoch, dipId: 1 }));
  stream.deliver({ health: { terms } });
  expect(submitted.flatMap(({ command }) => (command.kind === "adopt-term" ? command.epoch : []))).toEqual([
    2 ** 24,
    5,
  ]);
});
