/** History of changes of one replica: after restarts and installed snapshots, and the removal of old changes. */
import { MemoryLevel } from "memory-level";
import { describe, expect, test } from "vitest";
import type { LogIndex } from "../../../lib/core/brands.js";
import { HistoryGaps } from "../../../manager/api/history-gaps.js";
import { AUDIT_SETTINGS, ChangeHistory, type AuditSettings } from "../../../manager/history/change-history.js";
import type { ReplicaView } from "../../../manager/replica-view.js";
import type { SubmittedCommand } from "../../../manager/state/commands/commands.js";
import type { CommandResult } from "../../../manager/state/commands/results.js";
import type { Disk, Store } from "../../../lib/runtime/env.js";
import { silentLog } from "../../kit/silent-log.js";
import { virtualTime } from "../../kit/virtual-time.js";

const at = (index: number): LogIndex => index as LogIndex;

/** Disk of a replica, which survives its processes. */
class Machine {
  readonly store = new MemoryLevel<Uint8Array, Uint8Array>({ keyEncoding: "view", valueEncoding: "view" }) as Store;
  readonly time = virtualTime();

  start(settings: Partial<AuditSettings> = {}): Promise<ChangeHistory> {
    const disk: Pick<Disk, "openStore" | "makeFolder"> = {
      makeFolder: () => Promise.resolve(),
      openStore: async () => {
        await this.store.open();
        return this.store;
      },
    };
    return ChangeHistory.open({
      disk: disk as Disk,
      clock: this.time.clock,
      log: silentLog,
      folder: "history",
      settings: { ...AUDIT_SETTINGS, ...settings },
    });
  }
}

/** Lets time pass until the promise settles: long work continues in later event-loop turns. */
async function over<Result>({ time }: Machine, work: Promise<Result>): Promise<Result> {
  let isOver = false;
  void work.finally(() => (isOver = true));
  while (!isOver) await time.time.advance(1);
  return work;
}

/** Applies one entry in which `actor` changes the VIPs, each "name" or "tenant/name". */
function entry(history: ChangeHistory, index: number, wallMs: number, actor: string, ...vips: readonly string[]): void {
  const objects = vips.map((path) => ({
    ref: { kind: "Vip", tenant: path.split("/").at(-2) ?? "default", name: path.split("/").at(-1)! } as const,
    change: "configured" as const,
    generation: index,
  }));
  const result: CommandResult = { ok: true, index: at(index), value: { kind: "objects-applied", objects } };
  const submitted: SubmittedCommand = { origin: null, actor, command: { kind: "apply-objects", objects: [] } };
  history.applied({ index: at(index), results: [result] }, [submitted], wallMs, {
    object: () => null,
    objectVersion: () => null,
    fence: () => null,
  });
}

const told = async (history: ChangeHistory, filter = {}): Promise<readonly string[]> =>
  (await history.find(filter, null, 100)).changes.map(({ index, actor, name }) => `${index} ${actor} ${name}`);

describe("the history of changes", () => {
  test("has the newest changes first, and selects by every field", async () => {
    const history = await new Machine().start();
    entry(history, 3, 1_000, "operator/anna", "web", "api");
    entry(history, 9, 2_000, "operator/bert", "web");
    expect(await told(history)).toEqual(["9 operator/bert web", "3 operator/anna api", "3 operator/anna web"]);
    expect(await told(history, { name: "api" })).toEqual(["3 operator/anna api"]);
    expect(await told(history, { actor: "operator/bert" })).toEqual(["9 operator/bert web"]);
    expect(await told(history, { fromMs: 1_500 })).toEqual(["9 operator/bert web"]);
    expect(await told(history, { untilMs: 1_500, name: "web" })).toEqual(["3 operator/anna web"]);
    expect(await told(history, { tenant: "bank" })).toEqual([]);
    expect(await told(history, { kind: "Host" })).toEqual([]);
    await history.stop();
  });

  test("continues after a restart: nothing is written twice, and lost entries are applied again", async () => {
    const machine = new Machine();
    const first = await machine.start();
    entry(first, 1, 1_000, "a", "web");
    await first.stop();
    const second = await machine.start();
    second.restored(at(1));
    entry(second, 1, 1_000, "a", "web");
    entry(second, 2, 2_000, "b", "web");
    expect(await told(second)).toEqual(["2 b web", "1 a web"]);
    expect(second.gaps()).toEqual([]);
    await second.stop();
  });

  test("keeps all changes of an entry in one page", async () => {
    const history = await new Machine().start();
    for (const index of [1, 2, 3]) entry(history, index, 1_000, "a", "x", "y", "z");
    const first = await history.find({}, null, 2);
    expect([first.changes.length, first.next]).toEqual([3, 3]);
    const second = await history.find({}, first.next, 4);
    expect([second.changes.map(({ index }) => index), second.next]).toEqual([[2, 2, 2, 1, 1, 1], null]);
    await history.stop();
  });

  test("removes the oldest changes beyond the maximum number, and gaps before them", async () => {
    const machine = new Machine();
    const history = await machine.start({ recordsMax: 300 });
    history.restored(at(5));
    for (let index = 10; index < 1_010; index++) entry(history, index, index, "a", "web");
    const { changes } = await over(machine, history.find({}, null, 2_000));
    expect([changes.length, changes.at(-1)?.index]).toEqual([300, 710]);
    expect(history.gaps()).toEqual([]);
    await history.stop();
    const again = await machine.start({ recordsMax: 200 });
    entry(again, 1_010, 1_010, "a", "web");
    expect((await over(machine, again.find({}, null, 2_000))).changes).toHaveLength(200);
    await again.stop();
  });

  test("removes old changes, once the log has confirmed the time for an hour", async () => {
    const machine = new Machine();
    const day = 86_400_000;
    const history = await machine.start({ retentionMs: day });
    entry(history, 1, 0, "a", "old");
    entry(history, 2, 2 * day, "a", "new"); // the clock of one leader may be wrong
    expect(await told(history)).toHaveLength(2);
    await machine.time.time.advance(3_600_000);
    entry(history, 3, 2 * day, "a", "newer");
    await machine.time.time.advance(3_600_000);
    entry(history, 4, 2 * day, "a", "newest");
    expect(await told(history)).toEqual(["4 a newest", "3 a newer", "2 a new"]);
    await history.stop();
  });

  test("reports what a snapshot has skipped, and keeps what others know of it", async () => {
    const machine = new Machine();
    const history = await machine.start();
    entry(history, 1, 1_000, "a", "web");
    history.restored(at(50));
    const [gap] = history.gaps();
    expect(gap).toMatchObject({ fromIndex: 1, untilIndex: 50, fromMs: 1_000 });
    const change = { position: 0, atMs: 1_500, actor: "b", action: "created", kind: "Vip", tenant: "default" };
    const left = { ...gap!, untilIndex: at(20) };
    await history.fill(gap!, [{ ...change, index: at(30), name: "api", generation: 1, reason: "" }], [left]);
    await history.stop();
    const next = await machine.start();
    expect(next.gaps()).toEqual([left]);
    expect(await told(next)).toEqual(["30 b api", "1 a web"]);
    await next.stop();
  });
});

describe("a full history", () => {
  const QUIET = [
    ["tenant/bank/bob", "bank/web"],
    ["operator/olga", "default/web"],
  ] as const;
  const indexes = async (machine: Machine, history: ChangeHistory, filter = {}): Promise<number[]> =>
    (await over(machine, history.find(filter, null, 2_000))).changes.map(({ index }) => index);

  test.each([
    ["a tenant", () => "tenant/shop/anna"],
    ["a tenant with many identities", (index: number) => `tenant/shop/robot-${index}`],
    ["a program in plain text, for one tenant,", () => "10.0.0.7"],
  ])("keeps the changes of others when %s makes many, also after a restart", async (_, actorOf) => {
    const machine = new Machine();
    let history = await machine.start({ recordsMax: 100 });
    QUIET.forEach(([actor, vip], index) => entry(history, index + 1, 0, actor, vip));
    for (let index = 10; index < 610; index++) {
      entry(history, index, 0, actorOf(index), "shop/web");
      if (index % 50 === 0) await over(machine, history.flush());
      if (index !== 300) continue;
      await history.stop();
      history = await machine.start({ recordsMax: 100 });
    }
    expect(await indexes(machine, history)).toEqual([...Array.from({ length: 98 }, (_, n) => 609 - n), 2, 1]);
    await history.stop();
  });

  test("keeps what operators of the site did to the tenant that fills it, and later gaps", async () => {
    const machine = new Machine();
    const history = await machine.start({ recordsMax: 10 });
    entry(history, 1, 0, "operator/olga", "shop/web");
    history.restored(at(5));
    for (let index = 10; index < 50; index++) entry(history, index, 0, "tenant/shop/anna", "shop/web");
    expect(await indexes(machine, history, { actor: "operator/olga" })).toEqual([1]);
    expect(history.gaps()).toHaveLength(1);
    await history.stop();
  });

  test("gives a tenant that comes later an equal share", async () => {
    const machine = new Machine();
    const history = await machine.start({ recordsMax: 10 });
    for (let index = 1; index <= 40; index++) {
      const tenant = index <= 20 ? "shop" : "bank";
      entry(history, index, 0, `tenant/${tenant}/anna`, `${tenant}/web`);
      await over(machine, history.flush());
    }
    // If two accounts are equal, the one with the older change loses it.
    expect(await indexes(machine, history)).toEqual([40, 39, 38, 37, 36, 20, 19, 18, 17, 16]);
    await history.stop();
  });

  test("removes changes that another replica has supplied in the order of their age", async () => {
    const machine = new Machine();
    const history = await machine.start({ recordsMax: 4 });
    entry(history, 1, 0, "operator/olga", "default/web");
    history.restored(at(9));
    for (let index = 10; index < 15; index++) entry(history, index, 0, "tenant/shop/anna", "shop/web");
    const [newest] = (await over(machine, history.find({}, null, 1))).changes;
    await over(machine, history.fill(history.gaps()[0]!, [{ ...newest!, index: at(5) }], []));
    expect(await indexes(machine, history)).toEqual([14, 13, 12, 1]);
    await history.stop();
  });
});

test("a gap that arises while another one is being filled is filled, too", async () => {
  const machine = new Machine();
  const history = await machine.start();
  const call = () => {
    history.restored(at(90));
    gaps.consider();
    return Promise.resolve({ index: 100, gaps: [], nextPage: "", changes: [] });
  };
  const gaps: HistoryGaps = new HistoryGaps({
    env: { clock: machine.time.clock, network: { connect: () => ({ call, close: () => undefined }) } },
    config: { nodeId: 1 },
    members: () => [{ nodeId: 1 }, { nodeId: 2 }],
    changes: () => history,
  } as unknown as ReplicaView);
  history.restored(at(50));
  gaps.consider();
  for (let seconds = 0; seconds < 30; seconds++) await machine.time.time.advance(1_000);
  expect(history.gaps()).toEqual([]);
  await history.stop();
});
