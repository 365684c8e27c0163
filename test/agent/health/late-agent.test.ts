/** A Host Agent that stalls during a health check does not count that time against the backend. */
import { expect, test } from "vitest";
import { MemberGates } from "../../../agent/dataplane/tables/member-gates.js";
import { Health, type HealthOptions } from "../../../agent/health/health.js";
import type { HealthCheckOutcome } from "../../../agent/health/monitor.js";
import type { IpAddress } from "../../../lib/core/brands.js";
import { createRandom } from "../../../lib/core/random.js";
import type { HealthCheckItem } from "../../../lib/dataplane/host-items.js";
import { PacketBatch } from "../../../lib/dataplane/packet-batch.js";
import { VirtualWorld } from "../../kit/virtual-world.js";
import { SEED } from "../../packet/packet-kit.js";
import { healthCheckItem } from "./check-kit.js";

/** Starts a check with a timeout of 2 s that nobody answers, and lets the agent stall for a minute. */
function afterStall(fields: Partial<HealthCheckItem>, options: Partial<HealthOptions> = {}) {
  const commands: ((outcome: HealthCheckOutcome) => void)[] = [];
  const health = new Health({
    random: createRandom(SEED),
    log: new VirtualWorld({ seed: SEED }).env("host").log,
    report: () => undefined,
    startCommand: (_check, _address, finished) => {
      commands.push(finished);
      return { cancel: () => undefined, expire: () => finished({ ok: false, reason: "timed out" }) };
    },
    host: {
      healthChecksVersion: () => 1,
      healthChecks: () => [healthCheckItem({ ...fields, intervalSeconds: 300 })],
      addressOf: () => "10.0.0.1" as IpAddress,
      neighbourSourceOf: () => null,
      letsHostIn: () => true,
      oldestDatagramFlows: () => new Map(),
      backendFailed: () => undefined,
      dueChecks: () => [],
      portChecked: () => undefined,
      processFromHost: () => undefined,
    },
    ...options,
  });
  health.viewArrived();
  let nowMs = 0;
  const verdictsAfter = (ms: number): readonly boolean[] => {
    for (const endMs = nowMs + ms; nowMs < endMs; nowMs += 20) health.tick(nowMs, new PacketBatch({ packets: 16 }));
    return health.states().map(({ healthy }) => healthy);
  };
  verdictsAfter(40);
  nowMs += 60_000;
  return { commands, verdictsAfter, settle: () => health.settle(nowMs, new PacketBatch({ packets: 16 })) };
}

test.each(["tcp", "http", "udp", "command"] as const)(
  "a check of the kind %s keeps the rest of its time",
  (protocol) => {
    const { verdictsAfter } = afterStall({ protocol });
    expect([verdictsAfter(1_700), verdictsAfter(400)]).toEqual([[], [false]]);
  },
);

test("the result of a command that has ended meanwhile counts", () => {
  const { commands, verdictsAfter } = afterStall({ protocol: "command" });
  verdictsAfter(20);
  commands[0]!({ ok: true });
  expect(verdictsAfter(20)).toEqual([true]);
});

test("a promotion keeps the rest of its time, also if a packet is read before the next tick", () => {
  const { poolId, dipId } = healthCheckItem();
  const members = [{ dipId, address: "10.0.0.1" as IpAddress, port: 0 }];
  const commands = { promote: "up", coldStandby: true, timeoutSeconds: 2, port: 0, members } as const;
  const gates = new MemberGates();
  gates.put({ kind: "gate", poolId, dipId, active: { epoch: 1, dipId }, commands });
  let hasExpired = false;
  const startMemberCommand = () => ({ cancel: () => undefined, expire: () => void (hasExpired = true) });
  const { settle, verdictsAfter } = afterStall({}, { gates, startMemberCommand });
  settle();
  verdictsAfter(1_700);
  expect(hasExpired).toBe(false);
  verdictsAfter(400);
  expect(hasExpired).toBe(true);
});

test("a UDP port does not count as open before its refusal can have been read", () => {
  const { verdictsAfter } = afterStall({ protocol: "udpPort" });
  expect([verdictsAfter(20), verdictsAfter(200)]).toEqual([[], [true]]);
});
