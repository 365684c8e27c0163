/** The leader's judgement on a host while the leader itself gets too little processor time. */
import { expect, test } from "vitest";
import type { DipId, HostId, LogIndex, MuxId } from "../../../lib/core/brands.js";
import { type Feature, LEVEL_OF } from "../../../lib/core/feature-level.js";
import { HostWatch, SHARED_MACHINE_PATIENCE } from "../../../manager/stages/host-watch.js";
import type { Host, Mux } from "../../../manager/state/hosts-and-muxes.js";
import { silentLog } from "../../kit/silent-log.js";
import { virtualTime } from "../../kit/virtual-time.js";

const HOST = 1 as HostId;
const host: Host = {
  hostId: HOST,
  name: "host-1",
  incarnation: 1,
  bootId: "a1".repeat(16),
  formerBootIds: [],
  dips: [1 as DipId],
  isExpired: false,
  registeredIndex: 1 as LogIndex,
};
const mux = { muxId: 1 as MuxId, name: "mux-1", bootId: "b1".repeat(16), state: "live" } as Mux;
const CHECK_MS = 100;

test("finds a dead host although the leader stalls every two seconds, and the MUXes look silent after each stall", async () => {
  const { time, clock } = virtualTime();
  const expired: number[] = [];
  let heardMsAgo = 0;
  const watch = new HostWatch({
    clock,
    log: silentLog,
    patience: SHARED_MACHINE_PATIENCE,
    state: {
      featureLevel: 2,
      has: (feature: Feature) => 2 >= LEVEL_OF[feature],
      host: () => host,
      hostByName: () => host,
      hosts: () => [host],
      muxes: () => [mux],
      memberHealth: () => null,
      checkedMembersOf: () => [],
      silentSinceMs: () => null,
      activeMembers: () => [],
      standbyHosts: () => [],
    },
    muxHeardMsAgo: () => heardMsAgo,
    ask: () => undefined, // the host is dead
    propose: ({ kind }) => {
      if (kind === "expire-hosts") expired.push(time.nowMs);
    },
  });
  watch.startLeading();
  const diedMs = time.nowMs;
  const marks = [host.bootId.slice(0, 16)];
  while (expired.length === 0 && time.nowMs < diedMs + 60_000) {
    const isStall = (time.nowMs - diedMs) % 2_000 === 1_000;
    await time.advance(isStall ? 8 * CHECK_MS : CHECK_MS);
    heardMsAgo = isStall ? 8 * CHECK_MS : 0; // renewals that wait in the sockets are read after the check
    watch.check();
    heardMsAgo = 0;
    watch.report({
      mux: mux.name,
      bootId: mux.bootId,
      hearsOthers: true,
      hosts: [{ hostId: HOST, verdict: "silent", marks }],
    });
  }
  expect(expired[0]! - diedMs).toBeLessThanOrEqual(4_000);
});
