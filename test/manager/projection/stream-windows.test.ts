/**
 * Windows of SNAT requests, between the sending side of an agent and the streams of a replica, on virtual time. The
 * leader is simulated: every 10 ms it answers 20 requests of each tenant, the oldest first.
 */
import { describe, expect, test } from "vitest";
import { OpenRequests } from "../../../agent/control/open-requests.js";
import { RequestWindows } from "../../../agent/control/request-windows.js";
import type { DipId, LogIndex } from "../../../lib/core/brands.js";
import type { CommandResult } from "../../../manager/state/commands/results.js";
import { ananta } from "../../../proto/gen/wire.js";
import { decoded } from "../../kit/decoded.js";
import { bootIdOf, edge, FakeStream } from "../edge.js";

type ToAgent = ananta.v1.ManagerToAgent.$Properties;
type Scene = ReturnType<typeof scene>;

const ROUND_MS = 10;
const PER_ROUND = 20;
const TENANTS = ["flood", "quiet"] as const;
type Tenant = (typeof TENANTS)[number];
const GRANT: CommandResult = { ok: true, index: 1 as LogIndex, value: { kind: "snat-allocated", blocks: [] } };
const REFUSAL: CommandResult = { ok: false, index: 0 as LogIndex, code: "STAGE_OVERLOADED", message: "", facts: {} };

function scene() {
  const base = edge();
  const { replica, time } = base;
  const queues = { flood: [] as (() => void)[], quiet: [] as (() => void)[] };
  const leader = { queues, isStopped: false, refuses: false, submittedCount: 0 };
  const register = replica.submit.bind(replica);
  replica.submit = (submitted, deadlineMs) => {
    if (submitted.command.kind !== "allocate-snat") return register(submitted, deadlineMs);
    leader.submittedCount++;
    if (leader.refuses) return Promise.resolve(REFUSAL);
    const queue = queues[replica.state.dip(submitted.command.dipId)?.tenant as Tenant];
    return new Promise((resolve) => queue.push(() => resolve(GRANT)));
  };
  const round = (): void => {
    time.schedule(ROUND_MS, round);
    if (leader.isStopped) return;
    for (const queue of Object.values(queues)) for (const answer of queue.splice(0, PER_ROUND)) answer();
  };
  round();
  return { ...base, leader, turns: base.agents.tenantTurns, hostCount: 0 };
}

/** A host with one DIP of each tenant. `ask` obeys the windows as an agent does, `push` ignores them. */
class Host extends FakeStream<ToAgent, ananta.v1.AgentToManager.$Properties> {
  readonly answers: ananta.v1.SnatAnswer[] = [];
  readonly granted = { flood: 0, quiet: 0 };
  windows = new RequestWindows(0);
  readonly #scene: Scene;
  readonly #session: string;
  readonly #requests: OpenRequests;
  readonly #dips = new Map<string, DipId>();
  #pushedCount = 0;
  #isClosed = false;

  static async start(at: Scene): Promise<Host> {
    const name = `host-${++at.hostCount}`;
    const host = new Host(at, bootIdOf(`asks ${name}`));
    at.agents.open(host);
    const dips = TENANTS.map((tenant, n) => ({ tenant, address: `10.0.${n}.${at.hostCount}` }));
    const origin = { session: bootIdOf(name), sequence: 1 };
    host.deliver({ hello: { identity: at.identity(name, name), dips, origin } });
    await at.time.advance(2);
    return host;
  }

  constructor(at: Scene, session: string) {
    super(ananta.v1.AgentToManager);
    this.#scene = at;
    this.#session = session;
    this.#requests = new OpenRequests(300, () => session);
  }

  ask(tenant: Tenant, count: number): void {
    const dipId = this.#dips.get(tenant)!;
    for (let n = 0; n < count; n++)
      this.#requests.add({ tenant, dipId, protocol: 6, body: { kind: "allocate", ports: 8 } });
    this.#flush();
  }

  push(tenant: Tenant, count: number): void {
    const requests = Array.from({ length: count }, () => this.#wire(++this.#pushedCount, this.#dips.get(tenant)!));
    this.deliver({ requests: { requests } });
  }

  override send(message: ToAgent): boolean {
    this.#scene.time.schedule(1, () => this.#receive(message));
    return true;
  }

  override close(): void {
    this.#isClosed = true;
    super.close();
  }

  #receive(message: ToAgent): void {
    if (this.#isClosed) return;
    const { welcome, answers } = decoded(ananta.v1.ManagerToAgent, message);
    if (welcome) this.windows = new RequestWindows(welcome.initialWindow);
    for (const { tenant, dipId } of welcome?.dips ?? []) this.#dips.set(tenant, dipId as DipId);
    if (!answers) return;
    this.windows.resize(answers.windows);
    for (const answer of answers.answers) {
      this.answers.push(answer);
      const request = this.#requests.find(answer.sequence);
      if (request !== null && answer.code === "") this.granted[request.tenant as Tenant]++;
      this.#requests.settle(answer.sequence);
    }
    this.#flush();
  }

  #flush(): void {
    const { onFirst } = this.#requests.due(this.#scene.time.nowMs, null, (tenant) => this.windows.sizeOf(tenant));
    const wantedWindows = this.windows.wanted(this.#requests.backlogs());
    const requests = onFirst.map(({ sequence, dipId }) => this.#wire(sequence, dipId));
    if (requests.length + wantedWindows.length > 0) this.deliver({ requests: { requests, wantedWindows } });
  }

  #wire(sequence: number, dipId: DipId): ananta.v1.SnatRequest.$Properties {
    return { origin: { session: this.#session, sequence }, dipId, allocate: { protocol: 6, ports: 8 } };
  }
}

/** Starts 60 hosts with `count` requests each, and waits until the limit has adapted to the leader's rate. */
async function flood(at: Scene, count: number): Promise<readonly Host[]> {
  const hosts: Host[] = [];
  for (let n = 0; n < 60; n++) hosts.push(await Host.start(at));
  for (const host of hosts) host.ask("flood", count);
  await at.time.advance(2_500);
  return hosts;
}

describe("a sender that obeys its windows", () => {
  test("sends two requests at once, and a burst after one round trip", async () => {
    const at = scene();
    const host = await Host.start(at);
    at.leader.isStopped = true;
    host.ask("quiet", 50);
    expect(at.leader.submittedCount).toBe(2);
    await at.time.advance(2);
    expect(at.leader.submittedCount).toBe(50);
  });

  test("keeps a flood at the hosts, which take turns, and is never refused", async () => {
    const at = scene();
    const hosts = await flood(at, 200);
    expect(at.leader.queues.flood.length).toBeGreaterThan(10 * PER_ROUND); // the leader always has work
    expect(at.leader.queues.flood.length).toBeLessThan(25 * PER_ROUND); // and answers before agents send copies
    expect(at.turns.waitingCount).toBeGreaterThan(40);
    expect(Math.min(...hosts.map(({ granted }) => granted.flood))).toBeGreaterThan(32);
    await at.time.advance(3_700); // 12,000 requests take the leader 6 s
    expect(hosts.map(({ granted }) => granted.flood)).toEqual(hosts.map(() => 200));
    expect([at.turns.refusedCount, hosts.some(({ isPaused }) => isPaused)]).toEqual([0, false]);
    await at.time.advance(500);
    expect([at.turns.tenantCount, ...hosts.map(({ windows }) => windows.sizeOf("flood"))]).toEqual([
      0,
      ...hosts.map(() => 2),
    ]);
  });

  test("is answered at once for another tenant, also on the hosts of the flood", async () => {
    const at = scene();
    const hosts = await flood(at, 200);
    for (const host of hosts) {
      host.ask("quiet", 10);
      await at.time.advance(ROUND_MS + 3);
      expect(host.granted.quiet).toBe(10);
    }
  });

  test("waits for no turn if it seldom asks, although its tenant floods", async () => {
    const at = scene();
    await flood(at, 200);
    const host = await Host.start(at);
    for (let count = 1; count <= 3; count++) {
      host.ask("flood", 1);
      await at.time.advance(250);
      expect(host.granted.flood).toBe(count);
      await at.time.advance(450);
    }
  });

  test("leaves its turn to others when its stream ends, and nothing remains of the tenant", async () => {
    const at = scene();
    const [last, ...others] = await flood(at, 200);
    for (const host of others) host.close();
    await at.time.advance(400);
    expect(last!.granted.flood).toBe(200);
    last!.close();
    expect(at.turns.tenantCount).toBe(0);
  });

  test("takes no turns of a tenant that its host does not run", async () => {
    const at = scene();
    const host = await Host.start(at);
    host.deliver({ requests: { wantedWindows: [{ tenant: "other", size: 64 }] } });
    expect(at.turns.tenantCount).toBe(0);
  });
});

describe("a released agent, which has 64 open requests and knows no windows,", () => {
  test("is served at once while its tenant has room", async () => {
    const at = scene();
    (await Host.start(at)).push("flood", 64);
    expect(at.leader.submittedCount).toBe(64);
  });

  test("is refused during a flood before it would ask a second replica, and its stream is read", async () => {
    const at = scene();
    await flood(at, 200);
    const host = await Host.start(at);
    host.push("flood", 64);
    expect(host.isPaused).toBe(false);
    await at.time.advance(290);
    expect(host.answers).toHaveLength(64);
    const retryTimes = host.answers.flatMap(({ code, retryAfterMs }) => (code === "" ? [] : [retryAfterMs]));
    expect(retryTimes).toHaveLength(62);
    expect(Math.min(...retryTimes)).toBeGreaterThanOrEqual(200);
  });

  test("is not refused a request that was executed", async () => {
    const at = scene();
    await flood(at, 200);
    const host = await Host.start(at);
    at.submit({ origin: { session: bootIdOf(`asks host-${at.hostCount}`), sequence: 9 }, command: { kind: "tick" } });
    host.push("flood", 10);
    await at.time.advance(600);
    expect(host.answers.filter(({ code }) => code === "").map(({ sequence }) => sequence)).toEqual([1, 2, 9]);
  });
});

describe("a sender that ignores its windows", () => {
  test.each([
    ["executes", { isStopped: false, refuses: false }],
    ["does not answer", { isStopped: true, refuses: false }],
    ["refuses at once", { isStopped: false, refuses: true }],
  ])("is not read for a limited time while the leader %s", async (_, behaviour) => {
    const at = scene();
    const host = await Host.start(at);
    Object.assign(at.leader, behaviour);
    host.push("flood", 4_096);
    await at.time.advance(1_000);
    expect(host.isPaused).toBe(true);
    expect(at.leader.queues.flood.length).toBeLessThanOrEqual(64);
    await at.time.advance(2_200);
    expect(host.isPaused).toBe(false);
    at.leader.isStopped = false;
    await at.time.advance(1_000);
    expect(new Set(host.answers.map(({ sequence }) => sequence)).size).toBe(4_096);
    expect([host.answers.length, at.turns.tenantCount]).toEqual([4_096, 0]);
  });
});
