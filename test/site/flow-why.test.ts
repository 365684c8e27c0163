/**
 * `ananta flow why` and its relatives on a whole site. Each test breaks a connection in one way, and the command says
 * who or what ended it. The backends answer on port 9100, and do what the test wants.
 */
import { afterAll, beforeAll, describe, expect, it } from "vitest";
import type { Port } from "../../lib/core/brands.js";
import type { Endpoint, TcpApplication, TcpHandle } from "../../sandbox/endpoints/endpoint.js";
import { ananta } from "./desk.js";
import { address, poolObject, ruleObject, vipObject, WholeSite } from "./whole-site.js";

const VIP = "203.0.113.10";
const DIPS = ["10.0.1.1", "10.0.2.1"];
const PORT = 9_100 as Port;
/** Connections to this port are reset after ten seconds without a packet. */
const SHORT_PORT = 81 as Port;
const RULES = [
  ruleObject(`tcp/80 -> web:${PORT}`),
  ruleObject(`tcp/${SHORT_PORT} -> web:${PORT}`, { idleSeconds: 10 }),
  ruleObject("tcp/82 -> web:9999"),
];
const HELLO = new TextEncoder().encode("hello");

interface Report {
  readonly code: number;
  readonly found: boolean;
  readonly verdict: { readonly cause: string; readonly by: string; readonly text: string; readonly afterMs: number };
  readonly commonTimer: { readonly flows: number; readonly ownTimer: string | null; readonly text: string } | null;
  readonly record: {
    readonly host: string;
    readonly mux: string;
    readonly dip: string;
    readonly client: { readonly packets: number; readonly retransmissions: number };
    readonly server: { readonly packets: number; readonly retransmissions: number };
  };
  readonly hops: readonly { readonly hop: string; readonly name: string; readonly found: string }[];
  readonly events: readonly { readonly what: string }[];
  readonly ledger: string | null;
  readonly steps: readonly { readonly found: string }[];
}

describe("flow why", () => {
  let site: WholeSite;
  /** Connections that the backends have accepted, newest last. */
  const accepted: TcpHandle[] = [];
  const quiet: TcpApplication = { received: () => {}, ended: () => {} };
  const backends = (): readonly Endpoint[] => [site.backend(1), site.backend(2)];

  beforeAll(async () => {
    site = await WholeSite.start(
      { name: "flow why", hosts: DIPS.map((dip) => [dip]), muxes: 2 },
      poolObject("web", DIPS),
      vipObject("web", VIP, { rules: RULES }),
    );
    const server: TcpApplication = {
      connected: (connection) => void accepted.push(connection),
      received: (connection, payload) => void connection.send(payload),
      ended: () => {},
    };
    for (const backend of backends()) backend.listen(PORT, server);
  });
  afterAll(() => site.stop());

  /** Opens a connection, which sends "hello" and gets it back. */
  async function connect(port = 80 as Port): Promise<TcpHandle> {
    const connection = site.clients[0]!.connect(address(VIP), port, quiet, site.nowMs);
    await site.advance(100);
    connection.send(HELLO);
    await site.advance(100);
    return connection;
  }
  const flowOf = ({ tuple }: TcpHandle): string =>
    `tcp ${tuple.source}:${tuple.sourcePort} ${tuple.destination}:${tuple.destinationPort}`;
  const why = async (connection: TcpHandle, more = ""): Promise<Report> => {
    const { code, out, err } = await ananta(site, site.clients[0]!, `flow why ${flowOf(connection)} -o json${more}`);
    expect(err).toBe("");
    return { ...(JSON.parse(out) as Omit<Report, "code">), code };
  };

  it("shows a healthy connection with its hops, and packets that all arrived", async () => {
    const connection = await connect();
    const report = await why(connection);
    expect(report).toMatchObject({ code: 0, found: true, verdict: { cause: "open" }, commonTimer: null });
    expect(report.hops.map(({ hop }) => hop)).toEqual(["client", "mux", "host", "machine"]);
    expect(report.record).toMatchObject({ mux: expect.stringMatching(/^mux-[12]$/) as string });
    expect(report.ledger).toBe("MUX and host passed on all 4 packets");
    expect(report.hops[2]!.found).toBe("passed 4 packets on to the server and 2 to the client, dropped none");
    connection.close();
    accepted.at(-1)!.close();
    await site.advance(500);
    expect(await why(connection)).toMatchObject({ code: 0, verdict: { cause: "closed", by: "client" } });
  });

  it("tells a server that does not answer from one that resets", async () => {
    const silent = await connect();
    const { source } = accepted.at(-1)!.tuple;
    const backend = backends().find((one) => one.address === source)!;
    const receive = backend.receive.bind(backend);
    backend.receive = () => {}; // the backend hangs
    silent.send(HELLO);
    await site.advance(10_000);
    const waiting = await why(silent);
    backend.receive = receive;
    expect(waiting).toMatchObject({ code: 3, verdict: { cause: "no-answer", by: "server" } });
    expect(waiting.verdict.text).toMatch(/^no answer from the server since \d\d:\d\d:\d\d, [4-9] retransmissions$/);
    expect(waiting.record.client.retransmissions).toBeGreaterThan(3);

    const reset = await connect();
    const server = accepted.at(-1)!;
    await site.advance(30_000);
    server.abort();
    await site.advance(100);
    const answer = await why(reset);
    expect(answer).toMatchObject({ code: 3, verdict: { cause: "reset", by: "server" } });
    expect(answer.verdict.text).toMatch(/^reset by the server after 30\.\d s without data$/);
  });

  it("says who sent the reset: client, server or host agent", async () => {
    const byClient = await connect();
    byClient.abort();
    await site.advance(100);
    expect(await why(byClient)).toMatchObject({ code: 3, verdict: { cause: "reset", by: "client" } });

    const refused = site.clients[0]!.connect(address(VIP), 82 as Port, quiet, site.nowMs);
    await site.advance(500);
    expect(await why(refused)).toMatchObject({ code: 3, verdict: { cause: "refused", by: "server" } });

    const idle = await connect(SHORT_PORT);
    const { source } = accepted.at(-1)!.tuple;
    const backend = backends().find((one) => one.address === source)!;
    const receive = backend.receive.bind(backend);
    backend.receive = () => {}; // else it would answer the keepalive
    await site.advance(15_000);
    backend.receive = receive;
    const answer = await why(idle);
    expect(answer).toMatchObject({ code: 3, verdict: { cause: "timer", by: "host agent" } });
    expect(answer.verdict.text).toMatch(
      /^reset by the host agent after (9|10)\.\d s without a packet: its idle timeout/,
    );
  });

  it("says that a MUX sent the reset, which no host sees", async () => {
    const rule = ruleObject(`tcp/83 -> web:${PORT}`);
    await site.apply(vipObject("web", VIP, { rules: [...RULES, rule] }));
    const connection = await connect(83 as Port);
    await site.apply(vipObject("web", VIP, { rules: RULES }));
    connection.send(HELLO);
    await site.advance(200);
    const { code, verdict, hops, events } = await why(connection);
    expect({ code, verdict }).toMatchObject({ code: 3, verdict: { cause: "reset", by: "mux" } });
    expect(events.at(-1)?.what).toMatch(/^mux-[12] resets the client's connection$/);
    expect(verdict.text).toMatch(/^reset by mux-[12] at \d\d:\d\d:\d\d: /);
    expect(hops.find(({ found }) => found.endsWith("and reset the client's connection"))).toBeDefined();
  });

  it("says why a host lets no packet of a connection pass", async () => {
    const allow = { direction: "in", protocol: "tcp", peer: "192.0.2.0/24", action: "allow", priority: 100 };
    await site.apply(
      { metadata: { name: "guard" }, securityGroup: { rules: [allow] } },
      poolObject("web", DIPS, { securityGroups: ["guard"] }),
    );
    const connection = site.clients[0]!.connect(address(VIP), 80 as Port, quiet, site.nowMs);
    await site.advance(3_000);
    const { code, verdict, record } = await why(connection);
    expect({ code, verdict }).toMatchObject({ code: 3, verdict: { cause: "dropped", by: "host agent" } });
    expect(verdict.text).toMatch(/^the host agent dropped \d packets: .* \(security_group\)$/);
    expect(record.client.retransmissions).toBeGreaterThan(1);
    await site.apply(poolObject("web", DIPS));
  });

  it("notices that many connections end after the same time, and says whose timer it is", async () => {
    const connections: TcpHandle[] = [];
    for (let n = 0; n < 10; n++) {
      const connection = await connect();
      const server = accepted.at(-1)!;
      site.world.env("timer").clock.setTimer(20_000, () => server.abort());
      connections.push(connection);
    }
    await site.advance(21_000);
    const { verdict, commonTimer } = await why(connections[3]!);
    expect(verdict.text).toMatch(/^reset by the server after (19|20)\.\d s without data$/);
    expect(commonTimer).toMatchObject({ flows: 10, ownTimer: null });
    expect(commonTimer!.text).toMatch(/this is a timer of the server, not of Ananta$/);
  });

  it("lists flows by VIP, time and result, and compares a good with a bad one", async () => {
    const good = await connect();
    const bad = await connect();
    const server = accepted.at(-1)!;
    await site.advance(5_000);
    server.send(HELLO);
    await site.advance(100);
    server.abort();
    await site.advance(100);
    const run = (words: string): ReturnType<typeof ananta> => ananta(site, site.clients[0]!, words);
    const listed = await run(`flow list --vip web --failed --at 1s -o json`);
    expect(listed.code).toBe(0);
    const { items } = JSON.parse(listed.out) as { readonly items: readonly { readonly flow: string }[] };
    const text = (connection: TcpHandle): string => flowOf(connection).replace("tcp ", "tcp:").replace(" ", "->");
    expect(items.map(({ flow }) => flow)).toEqual([text(bad)]);
    expect((await run("flow list --remote 192.0.2.1")).err).toBe("no such flow\n");
    expect((await run("flow list --dip 10.9.9.9")).err).toContain("DIP default/10.9.9.9 is not known");

    const compared = await run(`flow diff ${text(good)} ${text(bad)} -o json`);
    const { rows } = JSON.parse(compared.out) as {
      readonly rows: readonly { readonly what: string; readonly isWorse: boolean }[];
    };
    expect(rows.filter(({ isWorse }) => isWorse).map(({ what }) => what)).toEqual([
      "result",
      "longest time without a packet",
    ]);
  });

  it("keeps records of ended flows over a restart of the agent", async () => {
    const connection = await connect();
    const before = await why(connection);
    connection.abort();
    await site.advance(20_000); // the port is no longer on hold
    const host = Number(before.record.host.replace("host-", ""));
    await site.restartAgent(host);
    await site.advance(2_000);
    const after = await why(connection);
    expect(after).toMatchObject({ found: true, verdict: { cause: "reset", by: "client" } });
    expect(after.record.client.packets).toBe(before.record.client.packets + 1);
  });

  it("says what would happen to an unknown flow, and which host does not answer", async () => {
    const unknown = await ananta(site, site.clients[0]!, `flow why tcp 192.0.2.9:1234 ${VIP}:80 -o json`);
    expect(unknown.code).toBe(3);
    expect(JSON.parse(unknown.out)).toMatchObject({ found: false, dip: expect.stringMatching(/^10\.0\./) as string });
    site.killHost(2);
    const listed = await ananta(site, site.clients[0]!, "flow list --vip web");
    expect(listed.code).toBe(3);
    expect(listed.err).toContain("no answer from host-2: it answered no replica in time");
  });
});
