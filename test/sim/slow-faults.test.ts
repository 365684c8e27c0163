/** Each slow fault alone, in a small site: it must have an effect, and break no invariant. */
import { beforeAll, describe, expect, test } from "vitest";
import type { Fault } from "./fault-script.js";
import { fault, QUIET } from "./quiet-world.js";
import { runWorld } from "./run-world.js";

async function run(faults: readonly Fault[], faultMs = QUIET.faultMs): Promise<{ grants: number; trace: string }> {
  const lines: string[] = [];
  const { violation, grants } = await runWorld({ ...QUIET, faults, faultMs }, (line) => lines.push(line));
  expect(violation).toBeNull();
  return { grants, trace: lines.join("\n") };
}

describe("a slow fault has an effect", () => {
  let quietGrants = 0;
  beforeAll(async () => {
    quietGrants = (await run([])).grants;
  });

  test.each([
    fault("2 % of a core", 0, 2_999, 6, [0]), // all Managers
    fault("300 ms per fsync", 0, 2_999),
    fault("150 ms between replicas", 0, 2_999),
    fault("slow name look-ups", 0, 2_999),
    fault("all Managers away", 0, 2_999),
  ])("$kind: less than half of the grants", async (one) => {
    expect((await run([one])).grants).toBeLessThan(quietGrants / 2);
  });

  test.each([
    ["replica set back", "this replica may have been set back"],
    ["cloned host", "two processes have one name"],
  ] as const)("%s: the product notices it", async (kind, line) => {
    expect((await run([fault(kind, 0, 2_000)])).trace).toContain(line);
  });
});

test("a host of which the leader hears nothing loses its name to a second clone, and sends on", async () => {
  const faults = [
    fault("cloned host", 0, 100, 2, [0]),
    fault("partition, symmetric", 1_000, 7_000, 2, [0, 0, 0, 1, 1, 1, 0]), // both MUXes and host-1
    fault("slow name look-ups", 1_500, 1), // breaks the leader's stream to the host
    fault("cloned host", 4_000, 3_900, 2, [0]),
  ];
  expect((await run(faults, 8_000)).trace).toContain("clone > following a replica");
});
