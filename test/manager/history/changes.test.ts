/** Changes that the history takes from log entries: each is recorded once, although requests may be repeated. */
import { expect, test } from "vitest";
import type { Env } from "../../../lib/runtime/env.js";
import { recordAction } from "../../../manager/api/audit.js";
import { changesOf } from "../../../manager/history/changes.js";
import type { SubmittedCommand } from "../../../manager/state/commands/commands.js";
import { silentLog } from "../../kit/silent-log.js";
import { pool, poolRef, type Site, smallSite, vipRef } from "../state/fixture.js";

/** Applies the commands as one entry. Returns its changes as text. */
function recorded(site: Site, ...submitted: readonly SubmittedCommand[]): readonly string[] {
  const batch = site.applyAll(
    submitted.map(({ command }) => command),
    submitted.map(({ origin }) => origin),
  );
  const changes = changesOf(batch, submitted, 0, site.machine);
  return changes.map(({ action, kind, name }) => `${action} ${kind} ${name}`);
}

test("a deletion that is requested again while it is in progress is no further change", () => {
  const site = smallSite();
  const deletion = (...refs: readonly ReturnType<typeof vipRef>[]): SubmittedCommand => {
    const objects = refs.map((ref) => ({ ref, expectedGeneration: null }));
    return { origin: null, command: { kind: "delete-objects", objects } };
  };
  expect(recorded(site, deletion(vipRef("web")), deletion(vipRef("web")))).toEqual(["deleted Vip web"]);
  expect(recorded(site, deletion(vipRef("web"), poolRef("web")))).toEqual(["deleted BackendPool web"]);
  expect(recorded(site, deletion(vipRef("web")))).toEqual([]);
  site.activate();
  site.configure(pool("web", []));
  expect(recorded(site, deletion(poolRef("web"))), "another object with this name").toEqual([
    "deleted BackendPool web",
  ]);
});

test("two copies of a request in one entry are one change", () => {
  const origin = { session: "1".repeat(32), sequence: 1 } as SubmittedCommand["origin"];
  const copy: SubmittedCommand = { origin, command: { kind: "apply-objects", objects: [pool("more", [])] } };
  expect(recorded(smallSite(), copy, copy)).toEqual(["created BackendPool more"]);
});

test("fencing a fenced host again is no further change", () => {
  const site = smallSite();
  const fence: SubmittedCommand = { origin: null, command: { kind: "fence-host", name: "host-1", reason: "dead" } };
  expect([recorded(site, fence), recorded(site, fence)]).toEqual([["fenced Host host-1"], []]);
});

test("an action that is submitted again after a change of leader is recorded once", async () => {
  const site = smallSite();
  for (const level of [2, 3]) site.apply({ kind: "raise-level", level });
  const changes: string[] = [];
  const submit = (submitted: SubmittedCommand) => {
    for (let attempt = 1; attempt <= 2; attempt++) changes.push(...recorded(site, submitted));
    return Promise.resolve(site.last!.results[0]!); // an entry with one command was applied
  };
  const entropy = (bytes: number): Uint8Array => new Uint8Array(bytes).fill(7);
  const env = { log: silentLog, entropy, clock: { nowMs: () => 0 } } as unknown as Env;
  const replica = { submit, env, state: site.machine };
  const subject = { kind: "Replica", tenant: "", name: "4" };
  await recordAction(replica, { identity: null, peer: "192.0.2.9:5000" }, { action: "removed", subject });
  expect(changes).toEqual(["removed Replica 4"]);
});
