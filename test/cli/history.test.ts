/** `ananta history`: its columns, filters, pages and gaps. */
import { describe, expect, test } from "vitest";
import { operator } from "../../lib/client/methods.js";
import { CliSite } from "./cli-site.js";

const MINUTE_MS = 60_000;
const START_MS = Date.parse("2026-05-01T12:00:00Z"); // oxlint-disable-line no-restricted-globals -- a constant
const change = (index: number, more: object) => ({ index, atMs: START_MS + index * MINUTE_MS, ...more });
const CREATED = change(3, {
  actor: "10.0.0.7",
  action: "created",
  kind: "Vip",
  tenant: "shop",
  name: "web",
  generation: 1,
});
const DRAINED = change(7, {
  actor: "operator/anna",
  action: "drained",
  kind: "Host",
  name: "host-1",
  reason: "reboot",
});
const OLD = change(1, { action: "created", kind: "Tenant", tenant: "shop", name: "shop", generation: 1 });

async function site(): Promise<CliSite> {
  const made = await CliSite.start("history");
  const pages = [{ changes: [DRAINED], nextPage: "1" }, { nextPage: "2" }, { changes: [CREATED, OLD] }];
  made.answer(operator.history, ({ page }) => pages[Number(page)]!);
  return made;
}

describe("ananta history", () => {
  test("prints all pages as a table, with what is not recorded", async () => {
    const run = await (await site()).run("history");
    expect(run).toMatchObject({ code: 0, err: "" });
    expect(run.out).toBe(
      [
        "TIME                   BY              ACTION    TENANT   OBJECT        GENERATION   REASON",
        "2026-05-01T12:07:00Z   operator/anna   drained   -        host/host-1   -            reboot",
        "2026-05-01T12:03:00Z   10.0.0.7        created   shop     vip/web       1",
        "2026-05-01T12:01:00Z   not recorded    created   shop     tenant/shop   1",
        "",
      ].join("\n"),
    );
  });

  test("prints JSON for programs", async () => {
    const run = await (await site()).run("history -o json --limit 1");
    expect((JSON.parse(run.out) as { items: unknown }).items).toEqual([
      {
        apiVersion: "ananta/v1",
        kind: "Change",
        time: "2026-05-01T12:07:00.000Z",
        by: "operator/anna",
        action: "drained",
        object: { kind: "Host", tenant: null, name: "host-1" },
        generation: null,
        reason: "reboot",
        index: 7,
      },
    ]);
    expect(run.err).toBe("these are the newest 1; --limit shows more\n");
  });

  test("sends the filters to the Managers", async () => {
    const made = await site();
    await made.run("history vip/web -t shop --by operator/anna --since 2026-05-01 --until 2026-05-02T00:00:00Z");
    expect(made.callsOf(operator.history)[0]!.request).toMatchObject({
      kind: "Vip",
      name: "web",
      tenant: "shop",
      actor: "operator/anna",
      // oxlint-disable-next-line no-restricted-globals -- a constant
      fromMs: Date.parse("2026-05-01"),
      // oxlint-disable-next-line no-restricted-globals -- a constant
      untilMs: Date.parse("2026-05-02"),
    });
  });

  test("says which changes are not recorded", async () => {
    const made = await CliSite.start("gaps");
    const gaps = [{ fromMs: 0, untilMs: START_MS }];
    made.answer(operator.history, { gaps });
    expect((await made.run("history")).err).toBe(
      "no change is recorded\nchanges before 2026-05-01T12:00:00.000Z are not recorded\n",
    );
    expect((await made.run("history --since 2026-05-02")).err).toBe("no change is recorded\n");
  });
});
