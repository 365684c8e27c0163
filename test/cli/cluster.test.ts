/** `ananta cluster add | promote | remove`: output when a change of the members is not possible yet, or half done. */
import { describe, expect, test } from "vitest";
import { EXIT } from "../../cli/terminal/exit-codes.js";
import { untilInterrupted } from "../../cli/terminal/interruption.js";
import { OUTPUT_LOST } from "../../cli/terminal/shell.js";
import { AnantaError } from "../../lib/core/errors.js";
import { snapshotFileParts } from "../../manager/raft/index.js";
import { meta, stored } from "../raft/storage-contract.js";
import { FakeSite } from "./fake-site.js";

const notYet = (): AnantaError =>
  new AnantaError("FAILED_PRECONDITION", "Not yet: a change is under way.", { retry: true });

/** Every replica returns the next of these answers, and when they are used up does what is requested. */
async function siteThatSays(
  salt: string,
  errors: readonly AnantaError[],
): Promise<{ site: FakeSite; asked: string[] }> {
  const site = await new FakeSite(salt).start();
  const left = [...errors];
  const asked: string[] = [];
  for (const node of [1, 2, 3])
    site.mischief.set(node, (method) => {
      asked.push(method);
      const error = left.shift();
      if (error !== undefined) throw error;
    });
  return { site, asked };
}

const forEver = (error: AnantaError): readonly AnantaError[] => Array.from({ length: 10_000 }, () => error);

const CHANGES = [
  "cluster remove 2",
  "cluster promote 4",
  "cluster add 5 --raft-address manager-5:7400 --api-address manager-5:7401",
] as const;

describe.each(CHANGES)("ananta %s", (words) => {
  test(`is repeated while the answer is "not yet", and then succeeds`, async () => {
    const { site, asked } = await siteThatSays("not yet", [notYet(), notYet(), notYet(), notYet()]);
    const run = await site.run(words);
    expect(run).toMatchObject({ code: EXIT.ok });
    expect(site.memberChanges).toHaveLength(1);
    expect(asked).toHaveLength(5);
  });

  // The leader dies in the joint phase of this change. The new leader completes it, and answers "not yet" until then.
  test("whose first attempt had no known outcome succeeds when the new leader has completed it", async () => {
    const lost = new AnantaError("LEADERSHIP_LOST", "leadership changed while it was being committed");
    const { site } = await siteThatSays("half done", [lost, notYet(), notYet()]);
    expect(await site.run(words)).toMatchObject({ code: EXIT.ok });
  });

  test("whose first attempt had no known outcome is never reported as refused at the deadline", async () => {
    const lost = new AnantaError("LEADERSHIP_LOST", "leadership changed while it was being committed");
    const { site } = await siteThatSays("unknown", [lost, ...forEver(notYet())]);
    const run = await site.run(`--timeout 3s ${words}`);
    expect(run.code).toBe(EXIT.outcomeUnknown);
    expect(run.err).toContain("outcome unknown");
    expect(site.memberChanges).toEqual([]);
  });

  test("that was never possible is refused at the deadline, with the reason", async () => {
    const { site } = await siteThatSays("never", forEver(notYet()));
    const run = await site.run(`--timeout 3s ${words}`);
    expect(run.code).toBe(EXIT.refused);
    expect(run.err).toContain("not done within 3 s; the last answer was: Not yet: a change is under way.");
  });

  test("that is finally refused is not repeated", async () => {
    const { site, asked } = await siteThatSays("refused", [
      new AnantaError("FAILED_PRECONDITION", "Refused: node 2 is the last voter."),
    ]);
    const run = await site.run(words);
    expect(run.code).toBe(EXIT.refused);
    expect(run.err).toContain("the last voter");
    expect(asked).toHaveLength(1);
  });
});

describe("ananta cluster upgrade", () => {
  test("raises the feature level to the highest one, and says when there is none above it", async () => {
    const site = await new FakeSite("upgrade").start();
    site.featureLevelMax = 3;
    expect((await site.run("status")).out).toContain("Level:     1; all replicas support 3: ananta cluster upgrade\n");
    expect(await site.run("cluster upgrade")).toMatchObject({
      code: EXIT.ok,
      out: "the cluster is at feature level 2; it was at 1\nthe cluster is at feature level 3; it was at 2\n",
    });
    expect(await site.run("cluster upgrade")).toMatchObject({
      code: EXIT.ok,
      out: "the cluster is at feature level 3; its replicas support no higher one\n",
    });
  });

  test("lists the replicas with older builds, and changes nothing", async () => {
    const site = await new FakeSite("old build").start();
    site.oldReplicas.add(2);
    const run = await site.run("cluster upgrade");
    expect(run.code).toBe(EXIT.refused);
    expect(run.err).toContain(
      "feature level 2 needs newer builds: replica 2 at manager-2:7401 runs 1.2.3; nothing was changed",
    );
    expect(site.featureLevel).toBe(1);
    const { out } = await site.run("status");
    expect(out).toContain("Builds:    1.2.3 (1a2b3c4) on 1, 3; 1.2.3 on 2\nLevel:     1\n");
  });

  test("status shows a replica that the others refuse because its build is too old", async () => {
    const site = await new FakeSite("left behind").start();
    site.featureLevel = 2;
    site.oldReplicas.add(3);
    const run = await site.run("status");
    expect(run.code).toBe(EXIT.unhealthy);
    expect(run.out).toContain(
      "replica 3 is refused by the others: its build, 1.2.3, supports feature level 1, and the cluster is at level 2",
    );
  });
});

describe("ananta cluster snapshot save", () => {
  async function siteWithState(salt: string): Promise<FakeSite> {
    const site = await new FakeSite(salt).start();
    const facts = { clusterId: "c1", clusterEpoch: 1, snapshot: stored(meta(9, 2), ["the ", "state"]) };
    const parts: Uint8Array[] = [];
    for await (const part of snapshotFileParts(facts, [Buffer.from("the "), Buffer.from("state")])) parts.push(part);
    site.snapshotParts = parts;
    return site;
  }

  test("continues with the next replica when the first is paused, within its share of --timeout", async () => {
    const site = await siteWithState("paused");
    site.world.pause("manager-1");
    const startMs = site.world.nowMs;
    const run = await site.run("--timeout 6s cluster snapshot save /backup/a.snapshot");
    expect(run.err).toBe("");
    expect(run.code).toBe(EXIT.ok);
    expect(site.world.nowMs - startMs).toBeLessThan(2_500);
  });

  test("continues with the next replica when the first ends the stream because it is stopping", async () => {
    const site = await siteWithState("stopping");
    site.snapshotRefusal.set(1, new AnantaError("CANCELLED", "the server is stopping"));
    expect(await site.run("cluster snapshot save /backup/a.snapshot")).toMatchObject({ code: EXIT.ok });
    expect(site.snapshotsAskedOf).toEqual([1, 2]);
  });

  test("ends at --timeout when no replica sends anything", async () => {
    const site = await siteWithState("all paused");
    for (const node of [1, 2, 3]) site.world.pause(`manager-${node}`);
    const startMs = site.world.nowMs;
    const run = await site.run("--timeout 6s cluster snapshot save /backup/a.snapshot");
    expect(run.code).toBe(EXIT.unreachable);
    expect(run.err).toContain("manager-3:7401 sent nothing of the snapshot for 2 s");
    expect(site.world.nowMs - startMs).toBeLessThan(6_500);
  });

  test("leaves no file behind at Ctrl-C", async () => {
    const site = await siteWithState("interrupted");
    for (const node of [1, 2, 3]) site.world.pause(`manager-${node}`);
    const startMs = site.world.nowMs;
    const run = await site.run("cluster snapshot save /backup/a.snapshot", { interruptAfterMs: 300 });
    expect(run.err).toBe("error: interrupted; no file was written (CANCELLED)\n");
    expect(site.world.nowMs - startMs).toBeLessThan(500);
    expect(site.world.disk("desk").filePaths).toEqual([]);
  });

  test("goes on if only the output is lost", async () => {
    const parts = async function* () {
      yield* await Promise.resolve([1, 2]);
    };
    const passed: number[] = [];
    for await (const part of untilInterrupted(parts(), AbortSignal.abort(OUTPUT_LOST))) passed.push(part);
    expect(passed).toEqual([1, 2]);
  });
});
