/**
 * A health check leaves nothing behind, at the backend or in the agent: each kind of check, against each way to answer,
 * over each fault of the path. Every case has a port of its own, so that all run at the same time.
 */
import { execFileSync } from "node:child_process";
import { createSocket } from "node:dgram";
import { once } from "node:events";
import { afterAll, afterEach, beforeAll, describe, expect, it, onTestFinished, vi } from "vitest";
import type { TlsSession } from "../../agent/health/health-checker.js";
import { TcpAttempt } from "../../agent/health/tcp-attempt.js";
import { openTls } from "../../agent/health/tls-session.js";
import { removeFromInterfaces } from "../../agent/io/removal.js";
import type { PoolId } from "../../lib/core/brands.js";
import type { HealthCheckItem } from "../../lib/dataplane/host-items.js";
import { nodeClock } from "../../lib/runtime/node/env.js";
import { healthCheckItem } from "../agent/health/check-kit.js";
import { silentLog } from "../kit/silent-log.js";
import { eventually, until } from "../kit/until.js";
import { BareAgent } from "./bare-agent.js";
import { FAULTS, FaultyPath, interpose } from "./check-faults.js";
import { type Behaviour, BEHAVIOURS, CheckedService, type CheckKind, isSecure, KINDS } from "./check-services.js";
import { CONFIG, dipIdOf, DIPS, FAMILIES, type Family, HostSite, items, PLACES } from "./host-site.js";
import { isRoot, needsRoot } from "./namespace.js";
import { nft, sysctl } from "./routed-site.js";

const CONTAINER = PLACES[0]!;
/** Interval and timeout in seconds that no test reaches. */
const NEVER = 3_600;
const LATE = "a SYN-ACK after the timeout, whose reset is lost";

interface Case {
  readonly title: string;
  readonly kind: CheckKind;
  readonly check: HealthCheckItem;
  readonly service: CheckedService;
  readonly path: FaultyPath;
  readonly isHealthy: boolean;
}

function resultOf(kind: CheckKind, behaviour: Behaviour, fault: string): Behaviour["result"] {
  if (fault === LATE) return "timeout";
  if (kind.reply !== undefined) return behaviour.result;
  return isSecure(kind) && behaviour.isRaw ? behaviour.result : "up";
}

describe.skipIf(!isRoot)(`the end of a health check (${needsRoot})`, () => {
  let site: HostSite;
  let agent: BareAgent;
  let cases: Case[] = [];
  let lastPort = 20_000;
  const sessions = new Set<TlsSession>();

  /** Starts a service for each kind of check with each of these behaviours and faults. */
  async function serve(behaviours: readonly (keyof typeof BEHAVIOURS)[], faults: readonly (keyof typeof FAULTS)[]) {
    for (const [name, kind] of Object.entries(KINDS))
      for (const behaviour of behaviours)
        for (const fault of faults) {
          const port = ++lastPort;
          const result = resultOf(kind, BEHAVIOURS[behaviour], fault);
          const family = FAMILIES[(behaviours.indexOf(behaviour) + faults.indexOf(fault)) % 2]!;
          cases.push({
            title: `${name} to a service that ${behaviour}, with ${fault}, over ${family}`,
            kind,
            service: new CheckedService(kind, BEHAVIOURS[behaviour]),
            path: new FaultyPath(FAULTS[fault]),
            isHealthy: result === "up",
            check: healthCheckItem({
              ...kind.fields,
              poolId: port as PoolId,
              dipId: dipIdOf(CONTAINER.dips[family]),
              port,
              intervalSeconds: NEVER,
              timeoutSeconds: result === "timeout" ? 2 : NEVER,
              unhealthyThreshold: 1,
            }),
          });
        }
    const listen = () => cases.map(({ service, check }) => once(service.server.listen(check.port), "listening"));
    await Promise.all(await site.networkOf(CONTAINER).open(listen));
  }

  function check(fields: (one: Case) => Partial<HealthCheckItem> = () => ({})): void {
    interpose(agent, new Map(cases.map(({ check, path }) => [check.port, path])));
    agent.apply([...items(), ...cases.map((one) => ({ ...one.check, ...fields(one) }))]);
  }

  /** The backend's TCP sockets that the filter of `ss` selects, each with the title of its case. */
  function sockets(filter: string): string[] {
    const ask = () => execFileSync("ss", ["-Htn", ...filter.split(" ")], { encoding: "utf8" });
    const lines = site.networkOf(CONTAINER).run(ask).split("\n").slice(0, -1);
    return lines.flatMap((line) => {
      const found = cases.find(({ check }) => check.port === Number(/:(\d+) /.exec(line)?.[1]));
      return found === undefined ? [] : [`${line.split(" ")[0]}: ${found.title}`];
    });
  }

  async function expectNothingLeft(): Promise<void> {
    await eventually(() => expect(sockets("state connected exclude time-wait")).toEqual([]));
    expect(sockets("state time-wait")).toEqual([]);
    expect(sessions.size, "sessions of TLS").toBe(0);
    expect(agent.dataplane.telemetry.gauges().flows).toBe(0);
  }

  const untilIdle = () => until("the agent to have no check under way", () => agent.health.dueMs > 0);
  const untilConnected = () => until(() => sockets("state established").length === cases.length);
  const titles = (which: (one: Case) => boolean): string[] => cases.filter(which).map(({ title }) => title);

  beforeAll(async () => {
    site = new HostSite();
    site.networkOf(CONTAINER).run(() => {
      // Linux must not end by a timer what the agent has left behind.
      for (const name of ["synack_retries", "orphan_retries"]) sysctl(`ipv4/tcp_${name}`, 100);
      sysctl("ipv4/tcp_fin_timeout", NEVER);
    });
    await start();
  });

  async function start(): Promise<void> {
    agent = await BareAgent.start({
      config: CONFIG,
      dips: DIPS,
      items: items(),
      log: silentLog,
      openTls(...given) {
        const session = openTls(...given);
        sessions.add(session);
        const end = (): void => {
          sessions.delete(session);
          session.end();
        };
        return { ...session, end };
      },
    });
    const ask = (family: Family) => agent.health.checkPort(dipIdOf(CONTAINER.dips[family]), 9, [], nodeClock.nowMs());
    for (const family of FAMILIES) await until(async () => (await ask(family)) === "refused");
  }

  afterEach(() => {
    for (const { service } of cases) service.close();
    cases = [];
  });
  afterAll(() => {
    agent.kill();
    removeFromInterfaces();
    site.close();
  });

  it("has the right result and leaves nothing, whatever the service and the path do", async () => {
    await serve(Object.keys(BEHAVIOURS) as never, Object.keys(FAULTS) as never);
    check();
    const states = await eventually(() => {
      const found = new Map(agent.health.states().map((state) => [state.poolId, state]));
      const waiting = titles(({ check }) => !found.has(check.poolId));
      if (waiting.length > 0) throw new Error(`no result of\n${waiting.join("\n")}`);
      return found;
    });
    const wrong = cases.filter(({ check, isHealthy }) => states.get(check.poolId)?.healthy !== isHealthy);
    expect(wrong.map(({ title, check }) => `${title}: ${states.get(check.poolId)?.reason}`)).toEqual([]);
    await untilIdle();
    await expectNothingLeft();
    expect(titles(({ path }) => !path.isAnswered)).toEqual([]);
    const hit = titles(({ path }) => path.rules.size === 0).join("\n");
    for (const fault of Object.keys(FAULTS)) expect(hit).toContain(fault);
  });

  it("comes after all of the request, with a FIN, and passes a firewall that drops invalid segments", async () => {
    const network = site.networkOf(CONTAINER);
    network.run(() =>
      nft("table inet strict { chain in { type filter hook input priority 0; ct state invalid drop; }; }"),
    );
    await serve(["answers, and closes after the client", "answers, and never closes"], ["no fault"]);
    // The services stall with this process. So the time that they have to close must not run until they read the FIN.
    const timers = vi.spyOn(TcpAttempt.prototype, "tick").mockReturnValue();
    onTestFinished(() => timers.mockRestore());
    check();
    await eventually(() => expect(titles(({ service }) => service.orderlyEnds !== 1)).toEqual([]));
    timers.mockRestore();
    expect(titles(({ kind, service }) => !service.received.startsWith(kind.fields.sendText ?? ""))).toEqual([]);
    await untilIdle();
    await expectNothingLeft();
    network.run(() => nft("delete table inet strict"));
  });

  it("leaves no handshake at the further ports of allPorts, whose services see no connection", async () => {
    await serve(["sends a banner first"], ["no fault", "a lost FIN and reset of the agent"]);
    const [first, ...others] = cases;
    const served = others.map(({ check }) => ({ protocol: 6, port: check.port }) as const);
    interpose(agent, new Map(cases.map(({ check, path }) => [check.port, path])));
    agent.apply([...items(), { ...first!.check, allPorts: true, served }]);
    await eventually(() => expect(agent.health.states()).toMatchObject([{ healthy: true }]));
    await untilIdle();
    await expectNothingLeft();
    expect(titles(({ path }) => !path.isAnswered)).toEqual([]);
    expect(titles(({ service }) => service.connections > 0)).toEqual([first!.title]);
  });

  it("leaves no handshake after the port test of expose and scope, and the service sees no connection", async () => {
    await serve(["sends a banner first"], ["no fault", "a lost FIN and reset of the agent"]);
    interpose(agent, new Map(cases.map(({ check, path }) => [check.port, path])));
    const test = ({ check }: Case) => agent.health.checkPort(check.dipId, check.port, [], nodeClock.nowMs());
    expect(new Set(await Promise.all(cases.map(test)))).toEqual(new Set(["open"]));
    await untilIdle();
    await expectNothingLeft();
    expect(titles(({ service }) => service.connections > 0)).toEqual([]);
  });

  it("of datagrams leaves nothing in the agent, whether they get no reply, a late one, two, or an error", async () => {
    const checks: HealthCheckItem[] = [];
    const delays = { silent: [], late: [1_100], twice: [0, 0] };
    let pending = 0;
    for (const protocol of ["udp", "udpPort", "dns"] as const)
      for (const replies of [...Object.values(delays), null]) {
        const port = ++lastPort;
        const times = { intervalSeconds: NEVER, timeoutSeconds: 1, unhealthyThreshold: 1 };
        checks.push(
          healthCheckItem({ ...times, protocol, port, poolId: port as PoolId, dipId: dipIdOf(CONTAINER.dips.ipv4) }),
        );
        if (replies === null) continue;
        const socket = await site.networkOf(CONTAINER).open(() => createSocket("udp4").bind(port));
        onTestFinished(() => void socket.close());
        socket.on("message", (message, from) => {
          pending += replies.length;
          for (const ms of replies)
            setTimeout(() => socket.send(message, from.port, from.address, () => pending--), ms);
        });
      }
    agent.apply([...items(), ...checks]);
    await until(() => agent.health.states().length === checks.length && pending === 0);
    await untilIdle();
    await expectNothingLeft();
  });

  describe("that is under way", () => {
    /** Fields with which every kind waits for a reply. */
    const waiting = ({ kind }: Case) => (kind.reply === undefined ? { expectText: "never" } : {});
    /** More checks than one batch of packets holds. */
    const MANY = Array.from({ length: 15 }, () => "no fault" as const);

    it.each(["removed", "changed"])("leaves nothing when it is %s", async (what) => {
      await serve(["is silent", "answers after the check's FIN"], ["no fault"]);
      check((one) => ({ ...waiting(one), timeoutSeconds: 1 }));
      await until(() => cases.every(({ path }) => path.isAnswered));
      agent.apply([...items(), ...(what === "changed" ? cases.map(({ check }) => ({ ...check, port: 9 })) : [])]);
      await untilIdle();
      await expectNothingLeft();
    });

    it("leaves nothing when the agent stops", async () => {
      await serve(["is silent", "answers after the check's FIN"], MANY);
      check((one) => ({ ...waiting(one), timeoutSeconds: NEVER }));
      await untilConnected();
      agent.stop();
      onTestFinished(start);
      await expectNothingLeft();
    });

    it("is reset by the agent after a killed one, as soon as the service closes it", async () => {
      await serve(["is silent"], ["no fault"]);
      check((one) => ({ ...waiting(one), timeoutSeconds: NEVER }));
      await untilConnected();
      await until(() => cases.every(({ service }) => service.connections === 1));
      agent.kill();
      await start();
      expect(sockets("state established")).toHaveLength(cases.length);
      for (const { service } of cases) service.close();
      await expectNothingLeft();
    });
  });
});
