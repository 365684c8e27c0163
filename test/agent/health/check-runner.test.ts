// Attempts of checks at a backend with a firewall, floating VIPs and Linux's limit of ICMP errors, on virtual time.
import { describe, expect, it } from "vitest";
import type { HealthCheckOutcome } from "../../../agent/health/monitor.js";
import { HealthCheckRunner, type StartCommand } from "../../../agent/health/check-runner.js";
import { HealthChecker } from "../../../agent/health/health-checker.js";
import { openTls } from "../../../agent/health/tls-session.js";
import type { IpAddress, PoolId, Port } from "../../../lib/core/brands.js";
import { createRandom } from "../../../lib/core/random.js";
import type { HealthCheckItem, ServedPort } from "../../../lib/dataplane/host-items.js";
import { writeUnreachable } from "../../../lib/packet/icmp.js";
import { Endpoint } from "../../../sandbox/endpoints/endpoint.js";
import { address as ipv4, batchOf, SEED } from "../../packet/packet-kit.js";
import { healthCheckItem } from "./check-kit.js";

const [DIP, VIP, LAN, FIXED] = ["10.0.0.11", "10.0.0.57", "10.0.0.0", "169.254.100.1"] as IpAddress[] as [
  IpAddress,
  IpAddress,
  IpAddress,
  IpAddress,
];
const [PORT_UNREACHABLE, PROHIBITED] = [3, 13];
const UP = { ok: true };
const REFUSED = { ok: false, reason: "connection refused", port: "closed" };
const UNREACHABLE = { ok: false, reason: "port unreachable", port: "closed" };
const tcp = (port: number, vip?: IpAddress): ServedPort => ({ protocol: 6, port, ...(vip ? { vip } : {}) });
const udp = (port: number, vip?: IpAddress): ServedPort => ({ ...tcp(port, vip), protocol: 17 });

function unreachable(packet: Uint8Array, code: number): Uint8Array {
  const error = new Uint8Array(576);
  const fields = { source: ipv4(DIP), destination: ipv4(packet.subarray(12, 16).join(".")), code, nextHopMtu: 0 };
  return error.subarray(0, writeUnreachable(error, 0, fields, packet, 0, 20, packet.length));
}

class Backend {
  nowMs = 0;
  /** Returns "drop", or the code of the ICMP error with which the firewall rejects a packet. */
  firewall: (source: string) => "accept" | "drop" | number = () => "accept";
  /** Sources of the connections that services have got. */
  readonly callers: string[] = [];
  readonly #endpoints = new Map<string, Endpoint>();
  readonly #udpPorts = new Set<string>();
  readonly #refusedMs = new Map<string, number>();
  readonly #toBackend: Uint8Array[] = [];
  readonly #toHost: Uint8Array[] = [];
  readonly #checker = new HealthChecker({
    findLogin: () => "",
    random: createRandom(SEED),
    transmit: (_dipId, packet) => this.#toBackend.push(packet),
    openTls,
  });
  readonly #runner: HealthCheckRunner;

  constructor(startCommand: StartCommand = () => expect.unreachable()) {
    const host = { addressOf: () => DIP, neighbourSourceOf: () => LAN };
    this.#runner = new HealthCheckRunner({ host, checker: this.#checker, startCommand });
    for (const address of [DIP, VIP])
      this.#endpoints.set(address, new Endpoint(address, createRandom(SEED), (packet) => this.#toHost.push(packet)));
  }

  /** Starts a TCP service that greets each caller, or answers its first bytes. It never closes a connection. */
  listen(address: IpAddress, port: number, say: (source: string) => string = () => "", greets = false): void {
    const text = (source: string): Uint8Array => new TextEncoder().encode(say(source));
    this.#endpoints.get(address)?.listen(port as Port, {
      connected: (connection) => {
        this.callers.push(connection.tuple.destination);
        if (greets) connection.send(text(connection.tuple.destination));
      },
      received: (connection) => void connection.send(text(connection.tuple.destination)),
      ended: () => undefined,
    });
  }

  close(address: IpAddress, port: number): void {
    this.#endpoints.get(address)?.unlisten(port as Port);
    this.#udpPorts.delete(`${address}:${port}`);
  }

  /** Opens a UDP port that never answers. */
  bind(address: IpAddress, port: number): void {
    this.#udpPorts.add(`${address}:${port}`);
  }

  /** Starts one attempt of each check, and returns their results after the timeout of one second. */
  attempts(checks: readonly Partial<HealthCheckItem>[]): { outcome: HealthCheckOutcome; tookMs: number }[] {
    const results: { outcome: HealthCheckOutcome; tookMs: number }[] = [];
    const startMs = this.nowMs;
    for (const [at, fields] of checks.entries())
      this.#runner.start(
        healthCheckItem({ poolId: at as PoolId, timeoutSeconds: 1, ...fields }),
        startMs,
        (outcome) => {
          expect(results[at], "an attempt has one result").toBeUndefined();
          results[at] = { outcome, tookMs: this.nowMs - startMs };
        },
      );
    while (this.nowMs < startMs + (Object.keys(results).length < checks.length ? 2_000 : 1_000)) {
      this.#runner.advance();
      while (this.#toBackend.length + this.#toHost.length > 0) {
        for (const packet of this.#toBackend.splice(0)) this.#arrive(packet);
        for (const packet of this.#toHost.splice(0)) this.#checker.receive(batchOf(packet), 0, 1, this.nowMs);
      }
      this.#runner.nowMs = this.nowMs += 20;
      this.#checker.tick(this.nowMs);
      this.#runner.expire();
    }
    expect(Object.keys(results)).toHaveLength(checks.length);
    return results;
  }

  check(fields: Partial<HealthCheckItem> = {}): HealthCheckOutcome | undefined {
    return this.attempts([fields])[0]?.outcome;
  }

  #arrive(packet: Uint8Array): void {
    const [source, target] = [packet.subarray(12, 16).join("."), packet.subarray(16, 20).join(".")];
    const verdict = this.firewall(source);
    if (typeof verdict === "number") this.#toHost.push(unreachable(packet, verdict));
    if (verdict !== "accept") return;
    if (packet[9] === 6) this.#endpoints.get(target)?.receive(packet, this.nowMs);
    else if (!this.#udpPorts.has(`${target}:${packet[22]! * 256 + packet[23]!}`)) {
      if (this.nowMs - (this.#refusedMs.get(source) ?? -Infinity) < 1_000) return;
      this.#refusedMs.set(source, this.nowMs);
      this.#toHost.push(unreachable(packet, PORT_UNREACHABLE));
    }
  }
}

describe.each([LAN, FIXED])("a backend that admits only %s", (admitted) => {
  it.each(["drop", PORT_UNREACHABLE, PROHIBITED] as const)("by a firewall (%s) is up until its port closes", (how) => {
    const backend = new Backend();
    backend.firewall = (source) => (source === admitted ? "accept" : how);
    backend.listen(DIP, 8_080);
    expect(backend.check()).toEqual(UP);
    expect(backend.attempts([{}])).toEqual([{ outcome: UP, tookMs: 0 }]);
    backend.close(DIP, 8_080);
    const [closed] = backend.attempts([{}]);
    expect(closed?.outcome).toEqual(REFUSED);
    expect(closed?.tookMs, "the dropped path is not awaited").toBeLessThan(300);
  });

  it("by an access list is up, and then sees no other source", () => {
    const backend = new Backend();
    backend.listen(DIP, 8_080, (source) => `HTTP/1.1 ${source === admitted ? 200 : 403} -\r\n\r\n`);
    expect(backend.check({ protocol: "http" })).toEqual(UP);
    backend.callers.length = 0;
    for (let left = 3; left > 0; left--) expect(backend.check({ protocol: "http" })).toEqual(UP);
    expect(backend.callers).toEqual([admitted, admitted, admitted]);
  });

  it("and leaves others without an answer is up from the second attempt on", () => {
    const backend = new Backend();
    backend.listen(DIP, 8_080, (source) => (source === admitted ? "+PONG" : ""));
    const check = { sendText: "PING", expectText: "PONG" };
    backend.check(check);
    expect(backend.check(check)).toEqual(UP);
  });

  it("stays up when its firewall changes to the other source", () => {
    const backend = new Backend();
    backend.listen(DIP, 8_080);
    backend.firewall = (source) => (source === admitted ? "accept" : "drop");
    expect(backend.check()).toEqual(UP);
    backend.firewall = (source) => (source === admitted ? "drop" : "accept");
    expect(backend.check()).toEqual(UP);
  });

  it("is down with the answer of its service, not with the refusal of the other source", () => {
    const backend = new Backend();
    backend.firewall = (source) => (source === admitted ? "accept" : PORT_UNREACHABLE);
    backend.listen(DIP, 8_080, () => "HTTP/1.1 503 -\r\n\r\n");
    expect(backend.check({ protocol: "http" })).toEqual({ ok: false, reason: "status 503", port: "open" });
  });

  it("has its UDP ports checked from that source", () => {
    const backend = new Backend();
    backend.firewall = (source) => (source === admitted ? "accept" : "drop");
    backend.listen(DIP, 8_080);
    const outcome = backend.check({ allPorts: true, served: [udp(53)] });
    expect(outcome).toEqual({ ...UNREACHABLE, reason: "port 53/udp: port unreachable" });
  });
});

it.each([
  ["drop", "timed out: no answer to SYN"],
  [PROHIBITED, "a firewall rejects the health check"],
] as const)("a firewall that admits no source (%s) says nothing about the port", (how, reason) => {
  const backend = new Backend();
  backend.firewall = () => how;
  expect(backend.check()).toEqual({ ok: false, reason });
});

describe("with floating IP", () => {
  it.each([
    [VIP, UP],
    [DIP, REFUSED],
  ])("the served port counts only at the VIP: bound to %s", (address, outcome) => {
    const backend = new Backend();
    backend.listen(address, 8_080);
    expect(backend.check({ served: [tcp(8_080, VIP)] })).toEqual(outcome);
  });

  it.each([
    [VIP, UP],
    [DIP, UNREACHABLE],
  ])("so does a UDP port: bound to %s", (address, outcome) => {
    const backend = new Backend();
    backend.bind(address, 53);
    expect(backend.check({ protocol: "udpPort", port: 53, served: [udp(53, VIP)] })).toEqual(outcome);
  });

  it.each([VIP, DIP])("a port for health may be bound to %s", (address) => {
    const backend = new Backend();
    backend.listen(address, 8_080);
    for (const port of [80, 0]) expect(backend.check({ served: [tcp(port, VIP)] })).toEqual(UP);
  });
});

describe("a TCP check with a payload", () => {
  const wrong = (reason: string) => ({ ok: false, reason, port: "open" });
  it.each([
    [{ send: "0a", expect: "2b4f4b" }, "+OK ready", UP],
    [{ send: "0a", expect: "2b4f4b" }, "-E", wrong("unexpected reply")],
    [{ send: "0a", expect: "2b4f4b" }, "+O", wrong("timed out: connected, but no answer")],
    [{ sendText: "INFO\r\n", expectText: "role:master" }, `${"#".repeat(3_000)}role:master`, UP],
    [{ sendText: "INFO\r\n", expectText: "role:master" }, "role:slave", wrong('the answer lacks "role:master"')],
  ])("%j judges the answer (%#)", (fields, answer, outcome) => {
    const backend = new Backend();
    backend.listen(DIP, 8_080, () => answer);
    expect(backend.check(fields)).toEqual(outcome);
  });

  it.each([
    ["SSH-2.0-OpenSSH_9.2\r\n", true],
    ["421 too busy\r\n", false],
  ])("that only expects reads the greeting %j", (greeting, isUp) => {
    const backend = new Backend();
    backend.listen(DIP, 8_080, () => greeting, true);
    expect(backend.check({ expectText: "SSH-2.0" })?.ok).toBe(isUp);
    expect(backend.check({ expect: "535348" })?.ok).toBe(isUp);
  });
});

describe("allPorts", () => {
  const check = { allPorts: true, served: [tcp(8_080), tcp(443), udp(53), udp(514, VIP), tcp(0)] } as const;
  function serving(): Backend {
    const backend = new Backend();
    for (const port of [8_080, 443]) backend.listen(DIP, port, () => "HTTP/1.1 503 -\r\n\r\n");
    backend.bind(DIP, 53);
    backend.bind(VIP, 514);
    return backend;
  }

  it("succeeds while all ports are open, and the other services get no connection", () => {
    const backend = serving();
    expect(backend.check(check)).toEqual(UP);
    expect(backend.callers).toHaveLength(1);
  });

  it.each([
    [DIP, 443, "port 443/tcp: connection refused"],
    [DIP, 53, "port 53/udp: port unreachable"],
    [VIP, 514, "port 514/udp: port unreachable"],
  ])("fails for as long as %s:%i is closed", (address, port, reason) => {
    const backend = serving();
    backend.close(address, port);
    for (let left = 30; left > 0; left--) expect(backend.check(check)).toEqual({ ok: false, reason, port: "closed" });
  });

  it("reports a closed port rather than a wrong answer", () => {
    const backend = serving();
    expect(backend.check({ ...check, protocol: "http" })).toMatchObject({ reason: "status 503", port: "open" });
    backend.close(DIP, 443);
    expect(backend.check({ ...check, protocol: "http" })).toMatchObject({ port: "closed" });
  });
});

describe("the limit of ICMP errors", () => {
  it.each(["udpPort", "dns"] as const)(
    "hides no closed port, and no open one, beside a failing %s check",
    (protocol) => {
      const backend = new Backend();
      for (const port of [2, 3]) backend.bind(DIP, port);
      const checks = [{ protocol, port: 1 }, ...[2, 3].map((port) => ({ protocol: "udpPort" as const, port }))];
      const states = (): boolean[] => backend.attempts(checks).map(({ outcome }) => outcome.ok);
      const settlesAt = (wanted: readonly boolean[]): void => {
        for (let left = 5; left > 0; left--) states();
        for (let left = 60; left > 0; left--) expect(states()).toEqual(wanted);
      };
      settlesAt([false, true, true]);
      backend.close(DIP, 2);
      settlesAt([false, false, true]);
      backend.bind(DIP, 2);
      settlesAt([false, true, true]);
    },
  );
});

it("one command starts in each tick, and has its whole timeout", () => {
  const startedMs: number[] = [];
  const backend: Backend = new Backend((_check, _address, finished) => {
    startedMs.push(backend.nowMs);
    return { expire: () => finished({ ok: false, reason: "timed out" }), cancel: () => undefined };
  });
  const results = backend.attempts(Array.from({ length: 3 }, () => ({ protocol: "command" as const })));
  expect(startedMs.map((ms) => ms - startedMs[0]!)).toEqual([0, 20, 40]);
  expect(results.map(({ tookMs }) => tookMs)).toEqual([1_000, 1_020, 1_040]);
});

it("at most 32 commands run at a time, and those that have waited come next", () => {
  const started: number[] = [];
  const backend = new Backend(({ poolId }, _address, finished) => {
    started.push(poolId);
    return { expire: () => finished({ ok: false, reason: "timed out" }), cancel: () => undefined };
  });
  const checks = Array.from({ length: 40 }, () => ({ protocol: "command" as const }));
  expect(backend.attempts(checks).at(-1)?.outcome).toEqual({
    ok: false,
    reason: "timed out: waited for other commands on this host",
  });
  expect(started).toHaveLength(32);
  backend.attempts(checks);
  expect(new Set(started).size).toBe(40);
});
