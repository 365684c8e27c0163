/** `ananta cluster add | promote | remove`: output when a change of the members is not possible yet, or half done. */
import { describe, expect, test } from "vitest";
import { partsOf } from "../../cli/snapshot/snapshot-download.js";
import { EXIT } from "../../cli/terminal/exit-codes.js";
import { untilInterrupted } from "../../cli/terminal/interruption.js";
import { OUTPUT_LOST } from "../../cli/terminal/shell.js";
import { AnantaError } from "../../lib/core/errors.js";
import { FEATURE_LEVEL_MAX } from "../../lib/core/feature-level.js";
import { cluster, operator } from "../../lib/client/methods.js";
import type { StreamListener } from "../../lib/runtime/env.js";
import { VirtualWorld } from "../kit/virtual-world.js";
import { CliSite } from "./cli-site.js";

const ONLY_MANAGERS = { managers: 3, muxes: 0, hosts: [] };
const METHODS = [cluster.addReplica, cluster.promoteReplica, cluster.removeReplica];

const notYet = (): AnantaError =>
  new AnantaError("FAILED_PRECONDITION", "Not yet: a change is under way.", { retry: true });

/** Every replica returns the next of these answers, and when they are used up does what is requested. */
async function siteThatSays(salt: string, errors: readonly AnantaError[]): Promise<{ site: CliSite; asked: string[] }> {
  const site = await CliSite.start(salt, ONLY_MANAGERS);
  for (const method of METHODS) site.answer(method, { members: [{ nodeId: 1, role: "voter" }], leader: 1 });
  const left = [...errors];
  const asked: string[] = [];
  site.everywhere((method) => {
    asked.push(method);
    const error = left.shift();
    if (error !== undefined) throw error;
  });
  return { site, asked };
}

const changesOf = (site: CliSite) => site.calls.flatMap(({ answers }) => answers);

const forEver = (error: AnantaError): readonly AnantaError[] => Array.from({ length: 10_000 }, () => error);

const CHANGES = [
  "cluster remove 2",
  "cluster promote 4",
  "cluster add 5 --raft-address manager-5:7400 --api-address manager-5:7400",
] as const;

describe.each(CHANGES)("ananta %s", (words) => {
  test(`is repeated while the answer is "not yet", and then succeeds`, async () => {
    const { site, asked } = await siteThatSays("not yet", [notYet(), notYet(), notYet(), notYet()]);
    const run = await site.run(words);
    expect(run).toMatchObject({ code: EXIT.ok });
    expect(changesOf(site)).toHaveLength(1);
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
    expect(changesOf(site)).toEqual([]);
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
  /** A site in which one replica answers like a build without feature levels. */
  async function siteWithOld(old: number, featureLevel: number): Promise<CliSite> {
    const site = await CliSite.start(`old replica ${old}`, { managers: 3, featureLevel });
    site.amend(operator.clusterStatus, (status, replica) =>
      Object.assign(
        status,
        replica === old ? { build: "", featureLevel: 0, featureLevelMax: 0 } : { build: "1a2b3c4" },
      ),
    );
    return site;
  }

  test("raises the feature level to the highest one, and says when there is none above it", async () => {
    const [from, next, last] = [FEATURE_LEVEL_MAX - 2, FEATURE_LEVEL_MAX - 1, FEATURE_LEVEL_MAX];
    const site = await CliSite.start("upgrade", { featureLevel: from });
    expect((await site.run("status")).out).toContain(
      `Level:     ${from}; all replicas support ${last}: ananta cluster upgrade\n`,
    );
    expect(await site.run("cluster upgrade")).toMatchObject({
      code: EXIT.ok,
      out: `the cluster is at feature level ${next}; it was at ${from}\nthe cluster is at feature level ${last}; it was at ${next}\n`,
    });
    expect(await site.run("cluster upgrade")).toMatchObject({
      code: EXIT.ok,
      out: `the cluster is at feature level ${last}; its replicas support no higher one\n`,
    });
  });

  test("lists the replicas with older builds, and changes nothing", async () => {
    const site = await siteWithOld(2, 1);
    const run = await site.run("cluster upgrade");
    expect(run.code).toBe(EXIT.refused);
    expect(run.err).toContain(
      "feature level 2 needs newer builds: replica 2 at manager-2:7400 runs test; nothing was changed",
    );
    expect(site.state.featureLevel).toBe(1);
    const { out } = await site.run("status");
    expect(out).toContain("Builds:    test (1a2b3c4) on 1, 3; test on 2\nLevel:     1\n");
  });

  test("status shows a replica that the others refuse because its build is too old", async () => {
    const site = await siteWithOld(3, 2);
    const run = await site.run("status");
    expect(run.code).toBe(EXIT.unhealthy);
    expect(run.out).toContain(
      "replica 3 is refused by the others: its build, test, supports feature level 1, and the cluster is at level 2",
    );
  });
});

describe("ananta cluster snapshot save", () => {
  const siteWithState = (salt: string): Promise<CliSite> => CliSite.start(salt, ONLY_MANAGERS);

  test("continues with the next replica when the first is paused, within its share of --timeout", async () => {
    const site = await siteWithState("paused");
    site.world.pause("manager-1");
    await site.world.advance(2_000); // it may have been the leader
    const startMs = site.world.nowMs;
    const run = await site.run("--timeout 6s cluster snapshot save /backup/a.snapshot");
    expect(run.err).toBe("");
    expect(run.code).toBe(EXIT.ok);
    expect(site.world.nowMs - startMs).toBeLessThan(2_500);
  });

  test("continues with the next replica when the first ends the stream because it is stopping", async () => {
    const site = await siteWithState("stopping");
    site.mischief.set(1, () => {
      throw new AnantaError("CANCELLED", "the server is stopping");
    });
    expect(await site.run("cluster snapshot save /backup/a.snapshot")).toMatchObject({ code: EXIT.ok });
    expect(site.callsOf(cluster.saveSnapshot).map(({ replica }) => replica)).toEqual([1, 2]);
  });

  test("ends at --timeout when no replica sends anything", async () => {
    const site = await siteWithState("all paused");
    for (const node of [1, 2, 3]) site.world.pause(`manager-${node}`);
    const startMs = site.world.nowMs;
    const run = await site.run("--timeout 6s cluster snapshot save /backup/a.snapshot");
    expect(run.code).toBe(EXIT.unreachable);
    expect(run.err).toContain("manager-3:7400 sent nothing of the snapshot for 2 s");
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

  test("reads the next part only when the disk has taken the previous one", async () => {
    const world = new VirtualWorld({ seed: 1 });
    const { clock } = world.env("desk");
    let [sent, isPaused] = [0, false];
    const listen = (listener: StreamListener<{ data: Uint8Array }>): void =>
      void clock.setTimer(1, () => {
        if (sent === 100) {
          listener.closed(null);
          return;
        }
        if (!isPaused) listener.message({ data: Uint8Array.of(sent++) });
        listen(listener);
      });
    const stream = { listen, setPaused: (value: boolean) => (isPaused = value) };
    const patience = { clock, endpoint: "manager-1", firstPartMs: 10, nextPartMs: 10 };
    const unwritten: number[] = [];
    const write = async (): Promise<void> => {
      for await (const [number] of partsOf(stream, patience, () => undefined)) {
        await new Promise<void>((resolve) => clock.setTimer(20, resolve));
        unwritten.push(sent - number!);
      }
    };
    await world.run(write());
    expect([unwritten.length, Math.max(...unwritten)]).toEqual([100, 1]);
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
