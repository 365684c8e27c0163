// Health checks as packets to a backend that has its own small TCP and UDP, on virtual time.
import { createServer } from "node:tls";
import { Duplex } from "node:stream";
import { describe, expect, it } from "vitest";
import { HEALTH_CHECK_SOURCES } from "../../../agent/dataplane/reserved.js";
import { Health } from "../../../agent/health/health.js";
import type { MemberHealth } from "../../../agent/health/monitor.js";
import { openTls } from "../../../agent/health/tls-session.js";
import type { IpAddress, Port } from "../../../lib/core/brands.js";
import { createRandom } from "../../../lib/core/random.js";
import type { HealthCheckItem } from "../../../lib/dataplane/host-items.js";
import { PacketBatch, HOST_LINK } from "../../../lib/dataplane/packet-batch.js";
import { Endpoint, type TcpApplication, type TcpHandle } from "../../../sandbox/endpoints/endpoint.js";
import { AgentBench, HOST, upsert } from "../dataplane/agent-kit.js";
import { silentLog } from "../../kit/silent-log.js";
import { batchOf, SEED } from "../../packet/packet-kit.js";
import { CERTIFICATE, KEY, healthCheckItem } from "./check-kit.js";

/** One host with one backend, and the packets between them. */
class CheckedBackend {
  readonly bench = new AgentBench(HOST);
  readonly reports: { readonly members: readonly MemberHealth[]; readonly whole: boolean }[] = [];
  readonly health: Health;
  readonly vm: Endpoint;
  readonly sources = new Set<string>();
  /** Every nth packet is lost; 0: none. */
  loseEvery = 0;
  #packets = 0;
  readonly #out = new PacketBatch({ packets: 512 });
  #fromBackend: Uint8Array[] = [];

  constructor(check: HealthCheckItem) {
    this.bench.change(upsert(check));
    this.vm = new Endpoint("10.0.0.1" as IpAddress, createRandom(SEED), (packet) => this.#fromBackend.push(packet));
    this.health = new Health({
      random: createRandom(SEED),
      log: silentLog,
      host: this.bench.agent,
      report: (members, whole) => this.reports.push({ members, whole }),
      openTls,
    });
  }

  run(seconds: number): void {
    for (const end = this.bench.nowMs + seconds * 1_000; this.bench.nowMs < end; this.bench.nowMs += 20) this.step();
  }

  step(): void {
    const { nowMs, agent } = this.bench;
    this.health.tick(nowMs, this.#out);
    for (let turns = 0; turns < 20 && (this.#out.count > 0 || this.#fromBackend.length > 0); turns++) {
      for (let i = 0; i < this.#out.count; i++) {
        const packet = this.#out.packet(i).slice();
        if (this.loseEvery > 0 && ++this.#packets % this.loseEvery === 0) continue;
        this.sources.add([...packet.subarray(12, 16)].join("."));
        this.vm.receive(packet, nowMs);
      }
      this.#out.clear();
      const packets = this.#fromBackend;
      this.#fromBackend = [];
      const answers = new PacketBatch({ packets: 64 });
      if (packets.length > 0) agent.processFromBackend(1 as never, batchOf(...packets), nowMs, answers);
      for (let i = 0; i < answers.count; i++) {
        expect(answers.links[i], "no packet of a probe leaves the host").toBe(HOST_LINK);
        this.health.receive(answers, i, answers.tags[i]!, nowMs);
      }
      this.health.settle(nowMs, this.#out);
    }
    this.vm.tick(nowMs);
  }

  get state(): string {
    const [member] = this.health.states();
    return member === undefined ? "unknown" : member.healthy ? "healthy" : member.reason;
  }
}

const answering = (answer: string, seen: string[] = []): TcpApplication => ({
  received(connection, payload) {
    seen.push(new TextDecoder().decode(payload));
    connection.send(new TextEncoder().encode(answer));
  },
  peerClosed: (connection) => connection.close(),
  ended: () => undefined,
});

describe("a MySQL check", () => {
  it.each([
    [{}, "healthy"],
    [{ login: "db" }, "login db: probeLogins in the settings of this host lack it"],
  ])("takes the login to its end, and quits: %j", (fields, state) => {
    const backend = new CheckedBackend(healthCheckItem({ protocol: "mysql", unhealthyThreshold: 1, ...fields }));
    const seen: string[] = [];
    const greeting = new TextEncoder().encode(`\x2f\0\0\0\n8\0${"s".repeat(44)}`);
    backend.vm.listen(8_080 as Port, {
      ...answering("\x01\0\0\x02\0", seen),
      connected: (connection) => connection.send(greeting),
    });
    backend.run(2);
    expect(backend.state).toBe(state);
    expect(backend.health.states()[0]?.verdict, "that of a standby").not.toBe("failing");
    expect(seen.slice(0, 2)).toEqual([expect.stringContaining("ananta\0"), "\x01\0\0\0\x01"]);
  });
});

it.each([
  ["$10\r\nrole:slave\r\n", "failing"],
  ["-NOAUTH Authentication required.\r\n", "unanswered"],
  ["", "unanswered"],
])("only an answer of Redis to the question says no, as a standby does: %j", (answer, verdict) => {
  const backend = new CheckedBackend(
    healthCheckItem({ protocol: "redis", expectText: "role:master", unhealthyThreshold: 1 }),
  );
  backend.vm.listen(8_080 as Port, answering(answer));
  backend.run(4);
  expect(backend.health.states()).toMatchObject([{ verdict }]);
});

it.each([
  ["role:master", "healthy"],
  ["role:slave", 'the answer lacks "role:master"'],
])("a Redis check judges the first 16 KB of a longer INFO: %s", (role, state) => {
  const backend = new CheckedBackend(
    healthCheckItem({ protocol: "redis", expectText: "role:master", unhealthyThreshold: 1 }),
  );
  backend.vm.listen(8_080 as Port, answering(`$17000\r\n${role.padEnd(17_000)}\r\n`));
  backend.run(4);
  expect(backend.state).toBe(state);
});

describe("a TCP check", () => {
  it("distinguishes a listener, a closed port and a silent backend", () => {
    const backend = new CheckedBackend(healthCheckItem());
    backend.run(15);
    expect(backend.state).toBe("connection refused");
    backend.vm.listen(8_080 as Port, answering(""));
    backend.run(12);
    expect(backend.state).toBe("healthy");
    backend.loseEvery = 1;
    backend.run(18);
    expect(backend.state).toBe("timed out: no answer to SYN");
  });

  it.each([true, false])("sends a FIN before its reset (the service closes, too: %s)", (closes) => {
    const backend = new CheckedBackend(healthCheckItem());
    const events: string[] = [];
    backend.vm.listen(8_080 as Port, {
      received: () => undefined,
      peerClosed: (connection) => {
        events.push("end of data");
        if (closes) connection.close();
      },
      ended: () => events.push("ended"),
    });
    backend.run(2);
    expect(events).toEqual(["end of data", "ended"]);
    expect(backend.vm.connectionCount).toBe(0);
  });

  it("gives the service half a second between its FIN and its reset", () => {
    const backend = new CheckedBackend(healthCheckItem());
    const times = { finMs: NaN, resetMs: NaN };
    backend.vm.listen(8_080 as Port, {
      received: () => undefined,
      peerClosed: () => (times.finMs = backend.bench.nowMs),
      ended: () => (times.resetMs = backend.bench.nowMs),
    });
    backend.run(2);
    expect(times.resetMs - times.finMs).toBe(500);
  });

  it("comes from a fixed address, from a new port each time, and leaves no connection open", () => {
    const backend = new CheckedBackend(healthCheckItem());
    const ports = new Set<number>();
    backend.vm.listen(8_080 as Port, {
      connected: (connection) => void ports.add(connection.tuple.destinationPort),
      received: () => undefined,
      ended: () => undefined,
    });
    backend.run(58);
    expect(ports.size).toBe(12);
    expect([...backend.sources]).toEqual(["169.254.100.1"]);
    expect(backend.vm.connectionCount).toBe(0);
    expect(backend.bench.agent.telemetry.gauges().flows).toBe(0);
  });

  it("works although every fourth packet is lost", () => {
    const backend = new CheckedBackend(healthCheckItem({ timeoutSeconds: 4 }));
    backend.vm.listen(8_080 as Port, answering(""));
    backend.loseEvery = 4;
    backend.run(60);
    expect(backend.state).toBe("healthy");
  });
});

describe("an HTTP check", () => {
  const check = healthCheckItem({
    protocol: "http",
    path: "/health",
    host: "app.example",
    healthyThreshold: 1,
    unhealthyThreshold: 1,
  });

  it("requests the path with the host, and accepts 200 to 299 by default", () => {
    const seen: string[] = [];
    const backend = new CheckedBackend(check);
    backend.vm.listen(8_080 as Port, answering("HTTP/1.1 204 No Content\r\n\r\n", seen));
    backend.run(2);
    expect(backend.state).toBe("healthy");
    expect(seen[0]).toMatch(/^GET \/health HTTP\/1\.1\r\nHost: app\.example\r\n[\s\S]*Connection: close\r\n\r\n$/);
  });

  it.each([
    ["HTTP/1.1 503 Service Unavailable\r\n\r\n", "status 503"],
    ["HTTP/1.1 301 Moved\r\n\r\n", "status 301"],
    ["HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 500 Oops\r\n\r\n", "status 500"],
    ["SSH-2.0-OpenSSH_9.6\r\n", "the answer is not HTTP"],
    ["", "timed out: connected, but no answer"],
  ])("an answer of %j is %j", (answer, reason) => {
    const backend = new CheckedBackend(check);
    backend.vm.listen(8_080 as Port, answering(answer));
    backend.run(5);
    expect(backend.state).toBe(reason);
  });

  it("accepts the statuses that the pool names", () => {
    const backend = new CheckedBackend({ ...check, expectedStatus: ["200-204", "404"] });
    backend.vm.listen(8_080 as Port, answering("HTTP/1.0 404 Not Found\r\n\r\n"));
    backend.run(2);
    expect(backend.state).toBe("healthy");
  });

  it("a server that closes without an answer is unhealthy", () => {
    const backend = new CheckedBackend(check);
    backend.vm.listen(8_080 as Port, { received: (connection) => connection.close(), ended: () => undefined });
    backend.run(5);
    expect(backend.state).toBe("closed without an answer");
  });
});

describe("an HTTPS check", () => {
  const check = healthCheckItem({
    protocol: "https",
    path: "/",
    host: "probe.test",
    healthyThreshold: 1,
    unhealthyThreshold: 1,
  });

  /** TLS runs on Node's own event loop, while virtual time stands still. */
  async function settle(backend: CheckedBackend, turns: number): Promise<void> {
    for (let turn = 0; turn < turns; turn++) {
      backend.step();
      // oxlint-disable-next-line no-restricted-globals -- TLS needs Node's own event loop
      await new Promise((resolve) => setImmediate(resolve));
    }
  }

  it.each([
    ["an answer", "healthy"],
    ["no answer", "closed without an answer"],
  ])("uses TLS to the backend and reads the status inside it: %s is %j", async (kind, state) => {
    const streams = new Map<TcpHandle, Duplex>();
    const server = createServer({ key: KEY, cert: CERTIFICATE }, (socket) => {
      socket.on("data", () => {
        if (kind === "an answer") socket.end("HTTP/1.1 200 OK\r\n\r\n");
        else for (const connection of streams.keys()) connection.close();
      });
      socket.on("error", () => undefined);
    });
    const backend = new CheckedBackend(check);
    backend.vm.listen(8_080 as Port, {
      connected(connection) {
        const stream = new Duplex({
          read: () => undefined,
          write: (chunk: Uint8Array, _encoding, done) => {
            connection.send(Uint8Array.from(chunk));
            done();
          },
        });
        streams.set(connection, stream);
        server.emit("connection", stream);
      },
      received: (connection, payload) => void streams.get(connection)?.push(payload.slice()),
      ended: () => undefined,
    });
    backend.run(1);
    await settle(backend, 200);
    expect(backend.state).toBe(state);
    server.close();
  });

  it("a backend that closes the connection in the handshake is unhealthy at once", async () => {
    const backend = new CheckedBackend(check);
    backend.vm.listen(8_080 as Port, { received: (connection) => connection.close(), ended: () => undefined });
    backend.run(1);
    await settle(backend, 50);
    expect(backend.state).toBe("closed without an answer");
  });

  it("a backend that uses plain HTTP there is unhealthy, and the reason names TLS", async () => {
    const backend = new CheckedBackend(check);
    backend.vm.listen(8_080 as Port, answering("HTTP/1.1 400 Bad Request\r\n\r\n"));
    backend.run(1);
    await settle(backend, 200);
    expect(backend.state).toMatch(/^TLS: ERR_SSL/);
  });
});

describe("a UDP check", () => {
  const check = healthCheckItem({
    protocol: "udp",
    port: 53,
    send: "70696e67",
    expect: "706f6e67",
    healthyThreshold: 1,
    unhealthyThreshold: 1,
  });

  it("sends the configured bytes, and expects an answer that begins as configured", () => {
    const backend = new CheckedBackend(check);
    const seen: string[] = [];
    backend.vm.listenUdp(53 as Port, (payload, _from, reply) => {
      seen.push(new TextDecoder().decode(payload));
      reply(new TextEncoder().encode("pong and more"));
    });
    backend.run(2);
    expect(backend.state).toBe("healthy");
    expect(seen).toEqual(["ping"]);
  });

  it("distinguishes another answer and silence", () => {
    const backend = new CheckedBackend(check);
    backend.run(4);
    expect(backend.state).toBe("no reply to a datagram");
    backend.vm.listenUdp(53 as Port, (_payload, _from, reply) => reply(new TextEncoder().encode("nope")));
    backend.run(6);
    expect(backend.state).toBe("unexpected reply");
  });
});

describe("reports", () => {
  it("contain a change at once, and everything every five seconds and on request", () => {
    const backend = new CheckedBackend(healthCheckItem({ healthyThreshold: 1 }));
    backend.vm.listen(8_080 as Port, answering(""));
    backend.run(3);
    const changes = backend.reports.filter(({ whole, members }) => !whole && members.length > 0);
    expect(changes).toEqual([
      { members: [{ poolId: 1, dipId: 1, healthy: true, reason: "", verdict: "passing" }], whole: false },
    ]);
    backend.run(20);
    expect(backend.reports.filter(({ whole }) => whole).length).toBeGreaterThanOrEqual(4);
    const before = backend.reports.length;
    backend.health.reportAll(backend.bench.nowMs);
    expect(backend.reports).toHaveLength(before + 1);
  });
});

it("the reserved addresses are the documented ones", () => {
  expect(HEALTH_CHECK_SOURCES).toEqual({ ipv4: "169.254.100.1", ipv6: "fe80::a9fe:6401" });
});
