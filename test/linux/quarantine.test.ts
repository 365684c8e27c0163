/** Pauses of the quarantine between calls of `nft` that fail. `new-interfaces.test.ts` tests its rules. */
import { expect, test, vi } from "vitest";
import { Quarantine } from "../../agent/io/quarantine.js";
import { NftTable } from "../../agent/kernel/netfilter/nft-table.js";
import { VirtualWorld } from "../kit/virtual-world.js";

test("a failed write is repeated soon, then less often, and soon again after a success", async () => {
  const world = new VirtualWorld({ seed: 1 });
  const { clock, log } = world.env("agent");
  const quarantine = new Quarantine(clock, log);
  let failure: string | null = "no nft";
  let writtenAtMs: number[] = [];
  vi.spyOn(NftTable.prototype, "has").mockReturnValue(false);
  vi.spyOn(NftTable.prototype, "write").mockImplementation((_chains, done) => {
    writtenAtMs.push(world.nowMs);
    done(failure);
  });
  /** Returns the times in s between the writes. */
  async function pausesDuring(seconds: number): Promise<number[]> {
    writtenAtMs = [];
    for (let tick = 0; tick < 2 * seconds; tick++) {
      quarantine.keep("eth0", [], []);
      await world.advance(500);
    }
    return writtenAtMs.slice(1).map((atMs, before) => Math.round(atMs - writtenAtMs[before]!) / 1_000);
  }

  expect(await pausesDuring(100)).toEqual([0.5, 1, 2, 4, 8, 16, 30, 30]);
  expect(world.log.find(/may not survive/)).toHaveLength(1);
  failure = null;
  await pausesDuring(30);
  failure = "busy";
  expect(await pausesDuring(4)).toEqual([0.5, 1, 2]);
});
