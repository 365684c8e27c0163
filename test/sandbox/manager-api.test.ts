import { beforeEach, describe, expect, it } from "vitest";
import { AnantaError } from "../../lib/core/errors.js";
import { ManagerApi } from "../../sandbox/control/manager-api.js";
import { GrantWorkload } from "../../sandbox/grant-workload.js";
import * as methods from "../../manager/api/methods.js";
import { unary, type Handler } from "../../lib/runtime/env.js";
import { testSeed, VirtualWorld } from "../kit/virtual-world.js";

/** Three replicas that share one table of answers, like a replicated state machine. Each can be made to fail. */
class Replicas {
  readonly seen: { readonly replica: number; readonly sequence: number }[] = [];
  readonly mood: ("answers" | "refuses" | "silent")[] = ["answers", "answers", "answers"];
  refusal = new AnantaError("UNAVAILABLE", "no leader is known");
  readonly #answers = new Map<string, number>();
  #nextRange = 128;

  handlers(replica: number): readonly Handler[] {
    return [
      unary(methods.SNAT_REGISTER, () => Promise.resolve({ hostId: 1, incarnation: 1, index: 1 })),
      unary(methods.SNAT_ALLOCATE, async (request) => {
        const { session = "", sequence = 0 } = request.origin ?? {};
        this.seen.push({ replica, sequence: sequence ?? 0 });
        if (this.mood[replica] === "silent") await new Promise(() => undefined);
        if (this.mood[replica] === "refuses") throw this.refusal;
        const key = `${session ?? ""}/${sequence ?? 0}`;
        const range = this.#answers.get(key) ?? this.#nextRange++;
        this.#answers.set(key, range);
        return { blocks: [{ vip: "203.0.113.11", protocol: request.protocol ?? 6, range, count: 1 }], index: range };
      }),
      unary(methods.OPERATOR_LIST, () => {
        const rules = [6, 17, 256, 257].map((protocol) => ({ protocol, port: 53, pool: "dns", backendPort: 53 }));
        return Promise.resolve({ objects: [{ vip: { rules } }], nextPage: "" });
      }),
      unary(methods.SNAT_RELEASE, () => Promise.resolve({ ranges: 1, index: 1 })),
    ];
  }
}

const wanted = { host: "h", incarnation: 1, dip: "10.9.0.1", protocol: "tcp", ports: 8 } as const;
const ADDRESSES = ["manager-1:7401", "manager-2:7402", "manager-3:7403"] as const;

describe("client of the public API", () => {
  let world: VirtualWorld;
  let replicas: Replicas;
  let api: ManagerApi;
  beforeEach(async () => {
    world = new VirtualWorld({ seed: testSeed("manager-api") });
    replicas = new Replicas();
    for (const [index, address] of ADDRESSES.entries()) {
      await world.run(world.env(`manager-${index + 1}`).network.serve(address, replicas.handlers(index)));
    }
    api = new ManagerApi(world.env("client"), ADDRESSES);
  });

  it("continues with the next replica when one refuses, is gone, or is silent, always with the same origin", async () => {
    replicas.mood[0] = "refuses";
    world.crash("manager-2");
    const session = api.newSession();
    const limits = { deadlineMs: 5_000, hedgeMs: 200, first: 0 };
    const blocks = await world.run(api.allocate(session, wanted, limits));
    expect(blocks).toEqual([{ vip: "203.0.113.11", protocol: "tcp", range: 128, count: 1 }]);
    replicas.mood[0] = "silent";
    await world.run(api.allocate(session, wanted, limits));
    expect(replicas.seen).toEqual([
      { replica: 0, sequence: 1 },
      { replica: 2, sequence: 1 },
      { replica: 0, sequence: 2 },
      { replica: 2, sequence: 2 },
    ]);
    api.close();
  });

  it("shows the protocol of each rule", async () => {
    const [vip] = await world.run(api.vips());
    expect(vip?.rules.map((rule) => rule.split(" ")[0])).toEqual(["tcp", "udp", "tcp_udp", "all"]);
    api.close();
  });

  it("fails at its deadline with the last error", async () => {
    replicas.mood.fill("refuses");
    const startMs = world.nowMs;
    const call = api.allocate(api.newSession(), wanted, { deadlineMs: 1_000, hedgeMs: 200, first: 1 });
    await expect(world.run(call)).rejects.toMatchObject({ code: "UNAVAILABLE" });
    expect(world.nowMs - startMs).toBeLessThan(1_300);
    api.close();
  });

  it.each([
    new AnantaError("NO_LIVE_MUX", "no MUX is live"),
    new AnantaError("UNAVAILABLE", "epoch 2 began with a restore", { reason: "epoch-unsettled" }),
  ])("does not repeat a request whose refusal the log has stored: %s", async (refusal) => {
    replicas.refusal = refusal;
    replicas.mood.fill("refuses");
    const call = api.allocate(api.newSession(), wanted, { deadlineMs: 5_000, hedgeMs: 200, first: 0 });
    await expect(world.run(call)).rejects.toMatchObject({ code: refusal.code, outcomeUnknown: false });
    expect(replicas.seen).toHaveLength(1);
    api.close();
  });

  it("sends ever fewer copies to replicas that are all silent", async () => {
    replicas.mood.fill("silent");
    const call = api.allocate(api.newSession(), wanted, { deadlineMs: 20_000, hedgeMs: 200, first: 0 });
    const failed = expect(call).rejects.toMatchObject({ code: "DEADLINE_EXCEEDED" });
    await world.advance(700);
    expect(replicas.seen.map(({ replica }) => replica)).toEqual([0, 1, 2, 0]);
    await world.run(failed);
    expect(replicas.seen).toHaveLength(16); // 100 at a constant pace
    api.close();
  });

  it("also sends fewer while one replica is down", async () => {
    replicas.mood.fill("silent");
    world.crash("manager-2");
    const call = api.allocate(api.newSession(), wanted, { deadlineMs: 20_000, hedgeMs: 200, first: 0 });
    await expect(world.run(call)).rejects.toMatchObject({ outcomeUnknown: true });
    expect(replicas.seen.length).toBeLessThan(16);
    api.close();
  });

  it("keeps its pace while only one replica is silent", async () => {
    replicas.mood.splice(0, 3, "silent", "refuses", "refuses");
    const call = api.allocate(api.newSession(), wanted, { deadlineMs: 10_500, hedgeMs: 200, first: 0 });
    await world.advance(10_000);
    replicas.mood[2] = "answers";
    expect(await world.run(call)).toHaveLength(1);
    api.close();
  });

  it("keeps getting grants for all requesters while one replica is dead, and its record matches the grants", async () => {
    const grants = new GrantWorkload(world.env("client"), api, {
      host: "h",
      dips: ["10.9.0.1", "10.9.0.2", "10.9.0.3"],
      periodMs: 60,
      blocksKept: 4,
    });
    await world.run(grants.start());
    await world.advance(1_000);
    world.crash("manager-1");
    await world.advance(2_000);
    await world.run(grants.stop());
    expect(grants.ledger.grants).toBeGreaterThan(100);
    expect(grants.ledger.releases).toBeGreaterThan(80);
    expect(grants.ledger.conflicts).toEqual([]);
    expect(grants.refusals.size).toBe(0);
    expect(grants.answeredMs).toHaveLength(grants.ledger.grants);
    api.close();
  });
});
