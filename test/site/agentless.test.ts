/** Backends without an agent: the data path of their carriers (docs/how-to/backends-without-agent.md). */
import { afterEach, expect, test } from "vitest";
import { parseIpv4 } from "../../lib/core/address.js";
import type { Port } from "../../lib/core/brands.js";
import { DEFAULT_CARRIER_PORTS, flowPortsOf, isInRun } from "../../lib/dataplane/carried-flows.js";
import { buildTcpPacket } from "../../lib/packet/build.js";
import { createPacketHeader } from "../../lib/packet/header.js";
import { formatWords } from "../../lib/packet/address-words.js";
import { parseIpHeader } from "../../lib/packet/parse.js";
import { TCP_SYN } from "../../lib/packet/tcp.js";
import type { ApiObject } from "../../sandbox/control/manager-api.js";
import { IdentityServer, line, parseAnswer } from "../../sandbox/endpoints/identity-server.js";
import { readPacket } from "../../sandbox/endpoints/packets.js";
import { BACKEND_PORT, BACKEND_UDP_PORT } from "../../sandbox/site.js";
import { Call } from "./call.js";
import { DATA_PORT, Session, VIP } from "./database-site.js";
import { usesKernel } from "./virtual-site.js";
import { address, destination, ruleObject, serverAddresses, vipObject, WholeSite } from "./whole-site.js";

const BACKENDS = ["10.9.0.1", "10.9.0.2", "10.9.0.3"];
const BACKENDS_IPV6 = ["2001:db8:9::1", "2001:db8:9::2"];
const VIP_IPV6 = "2001:db8:100::10";
const HEALTH_CHECK = { protocol: "tcp", port: BACKEND_PORT, intervalSeconds: 1, timeoutSeconds: 1 };

let site: WholeSite;
/** Pairs of addresses between which the router drops all packets. "*": any address. */
let cuts: (readonly [string, string])[] = [];
afterEach(() => site.stop());

function isCut(packet: Uint8Array): boolean {
  if (cuts.length === 0) return false;
  const it = createPacketHeader();
  parseIpHeader(new DataView(packet.buffer, packet.byteOffset, packet.byteLength), 0, packet.length, it);
  const ends: string[] = [
    formatWords(it.source0, it.source1, it.source2, it.source3),
    formatWords(it.destination0, it.destination1, it.destination2, it.destination3),
  ];
  return cuts.some(([a, b]) => ends.includes(a) && (b === "*" || ends.includes(b)));
}

const pool = (name: string, dips: readonly string[], more = {}): ApiObject => ({
  metadata: { name, tenant: "default" },
  backendPool: { members: dips.map((dip) => ({ dip, agentless: true })), probe: HEALTH_CHECK, ...more },
});

const rules = (name: string, more = {}) => [
  ruleObject(`tcp/${DATA_PORT} -> ${name}:${BACKEND_PORT}`, more),
  ruleObject(`udp/53 -> ${name}:${BACKEND_UDP_PORT}`),
];

async function begin(ofPool = {}, ofRule = {}): Promise<void> {
  cuts = [];
  const shape = { hosts: [[], []], muxes: 2, agentless: [...BACKENDS, ...BACKENDS_IPV6], firewall: isCut };
  site = await WholeSite.start(
    { name: expect.getState().currentTestName!, ...shape },
    pool("web", BACKENDS, ofPool),
    pool("web6", BACKENDS_IPV6),
    vipObject("web", VIP, { rules: rules("web", ofRule) }),
    vipObject("web6", VIP_IPV6, { rules: rules("web6") }),
  );
  await site.advance(2_000);
}

/** Makes calls, and returns their answers. Null: there was none in time. */
async function call(count: number, withinMs = 200, vip: string = VIP) {
  const clients = vip === VIP ? site.clients : site.clientsIpv6;
  const to = destination(vip, DATA_PORT);
  const calls = Array.from({ length: count }, (_, n) => new Call(site, clients[n % clients.length]!, to));
  await site.advance(withinMs);
  return calls.map(({ text }) => parseAnswer(text.trim()));
}

const hostOf = (endpoint = ""): string => endpoint.replace(/:\d+$/, "").replace(/[[\]]/g, "");
const portOf = (endpoint = ""): number => Number(/\d+$/.exec(endpoint)?.[0]);
const distinct = <T>(values: readonly T[]): readonly T[] => [...new Set(values)].sort();
const backendsOf = (answers: Awaited<ReturnType<typeof call>>) => distinct(answers.map((one) => one?.by ?? "nobody"));
const carriersOf = (answers: Awaited<ReturnType<typeof call>>) => distinct(answers.map((one) => hostOf(one?.saw)));
const processed = (): number =>
  site.agents.reduce((sum, { dataplane }) => sum + dataplane.pipelinePackets().processed, 0);

/** Opens connections. The result returns the carriers of those that their first backend no longer answers. */
async function lasting(waitMs = 1_500): Promise<() => Promise<readonly string[]>> {
  const sessions = Array.from({ length: 40 }, (_, n) => new Session(site, site.clients[n % 20]));
  await site.advance(waitMs);
  const first = sessions.map(({ answer }) => answer);
  expect(first).not.toContain("");
  return async () => {
    for (const session of sessions) session.answer = "";
    for (const session of sessions) session.write();
    await site.advance(100);
    return distinct(
      sessions.flatMap(({ answer }, at) => (answer === first[at] ? [] : hostOf(parseAnswer(first[at]!)?.saw))),
    );
  };
}

test.for([
  [VIP, BACKENDS, 0],
  [VIP_IPV6, BACKENDS_IPV6, 1],
] as const)(
  "TCP and UDP to %s reach all backends, from the addresses of both carriers",
  async ([vip, backends, family]) => {
    await begin();
    const before = processed();
    const answers = await call(300, 200, vip);
    expect(backendsOf(answers)).toEqual(backends);
    expect(carriersOf(answers)).toEqual([serverAddresses(1)[family], serverAddresses(2)[family]]);
    expect(distinct(answers.map((one) => isInRun(flowPortsOf(DEFAULT_CARRIER_PORTS), portOf(one?.saw))))).toEqual([
      true,
    ]);
    const client = (family === 0 ? site.clients : site.clientsIpv6)[0]!;
    const heard: string[] = [];
    for (let port = 20_000; port < 20_060; port++) {
      client.listenUdp(
        port as Port,
        (payload, from) => void heard.push(`${from.source} ${new TextDecoder().decode(payload).trim()}`),
      );
      const ends = {
        source: client.address,
        sourcePort: port as Port,
        destination: address(vip),
        destinationPort: 53 as Port,
      };
      for (const _ of [1, 2]) client.sendUdp(ends, line(`${port}`));
    }
    await site.advance(200);
    expect([heard.length, distinct(heard).length]).toEqual([120, 60]); // both datagrams of a flow have one source
    expect(distinct(heard.map((text) => text.split(" ").slice(0, 2).join()))).toEqual(
      backends.map((by) => `${vip},by=${by}`),
    );
    if (usesKernel()) expect(processed() - before).toBeLessThan(60); // health checks, and probes of MUXes
    expect(site.hostDrops()).toEqual({});
    expect(await site.problems()).toEqual([]);
  },
);

test("a backend reaches its own VIP, unless the VIP drops that", async () => {
  await begin();
  const callOwn = async () => {
    const calls = Array.from(
      { length: 40 },
      () => new Call(site, site.agentless(BACKENDS[0]!), destination(VIP, DATA_PORT)),
    );
    await site.advance(200);
    return backendsOf(calls.map(({ text }) => parseAnswer(text.trim())));
  };
  expect(await callOwn()).toEqual(BACKENDS);
  await site.apply(vipObject("web", VIP, { rules: rules("web"), hairpin: "drop" }));
  expect(await callOwn()).toEqual([...BACKENDS.slice(1), "nobody"]);
});

test("a dead carrier ends only its own connections, and new ones work after 2 s", async () => {
  await begin();
  const broken = await lasting();
  site.killHost(1);
  await site.advance(2_000);
  const answers = await call(100);
  expect([backendsOf(answers), carriersOf(answers)]).toEqual([BACKENDS, [serverAddresses(2)[0]]]);
  expect(await broken()).toEqual([serverAddresses(1)[0]]);
});

test("a backend that is off or refuses costs no client its connection", async () => {
  await begin();
  site.agentless(BACKENDS[0]!).unlisten(BACKEND_PORT);
  expect(backendsOf(await call(100))).toEqual(BACKENDS.slice(1));
  site.agentless(BACKENDS[0]!).listen(BACKEND_PORT, new IdentityServer());
  await site.advance(4_000);
  cuts = [[BACKENDS[1]!, "*"]];
  expect(backendsOf(await call(100, 900))).toEqual([BACKENDS[0], BACKENDS[2]]);
});

test("a carrier that cannot reach a backend is avoided for that one alone", async () => {
  await begin();
  cuts = [[BACKENDS[0]!, serverAddresses(1)[0]]];
  expect(backendsOf(await call(100, 900))).toEqual(BACKENDS);
  await site.advance(3_000);
  const answers = await call(300, 50);
  expect(carriersOf(answers.filter((one) => one?.by === BACKENDS[0]))).toEqual([serverAddresses(2)[0]]);
  expect(carriersOf(answers.filter((one) => one?.by !== BACKENDS[0]))).toEqual(
    [1, 2].map((n) => serverAddresses(n)[0]),
  );
});

test.for(["restart", "stop and start", "restart without Managers"] as const)(
  "connections survive an agent's %s",
  async (how) => {
    await begin();
    const broken = await lasting(2_500);
    if (how === "restart without Managers") for (const n of [1, 2, 3]) site.world.pause(`manager-${n}`);
    if (how === "stop and start") await site.stopHost(1);
    await (how === "stop and start" ? site.startHost(1) : site.restartAgent(1));
    await site.advance(500);
    expect(await broken()).toEqual([]);
    expect(backendsOf(await call(100))).toEqual(BACKENDS);
    await site.advance(12_000);
    expect(await broken()).toEqual([]);
    const open = site.agents.map(({ dataplane }) => dataplane.openConnections());
    expect(open[0]! + open[1]!).toBe(40);
    for (const n of [1, 2, 3]) site.world.resume(`manager-${n}`);
  },
);

test.runIf(usesKernel())("stalled agents delay no connection, and learn of all afterwards", async () => {
  await begin();
  for (const n of [1, 2]) site.world.pause(`host-${n}`);
  await site.advance(1_200);
  site.agentless(BACKENDS[0]!).unlisten(BACKEND_PORT);
  const broken = await lasting(200);
  for (let round = 0; round < 10; round++) expect(backendsOf(await call(1_000, 100))).toEqual(BACKENDS.slice(1));
  const unlogged = await lasting(200);
  for (const n of [1, 2]) site.world.resume(`host-${n}`);
  await site.advance(6_000);
  expect([await broken(), await unlogged()]).toEqual([[], []]);
  expect(site.agents.reduce((sum, { dataplane }) => sum + dataplane.openConnections(), 0)).toBe(80);
});

test.runIf(usesKernel())(
  "stalled agents do not delay a client that uses a port again for another backend",
  async () => {
    await begin({ probe: null });
    for (const backend of BACKENDS.slice(1)) site.agentless(backend).unlisten(BACKEND_PORT);
    const sessions = Array.from({ length: 60 }, (_, n) => new Session(site, site.clients[n % 20]));
    await site.advance(3_000);
    expect(distinct(sessions.map(({ answer }) => parseAnswer(answer)?.by))).toEqual([BACKENDS[0]]);
    for (const backend of BACKENDS.slice(1)) site.agentless(backend).listen(BACKEND_PORT, new IdentityServer());
    await site.advance(6_000);
    for (const n of [1, 2]) site.world.pause(`host-${n}`);
    await site.advance(1_200);
    const reached = new Set<number>();
    site.tap((packet) => {
      const read = readPacket(packet);
      if (read.kind === "tcp" && BACKENDS.includes(read.tuple.destination)) reached.add(read.segment.seq);
    });
    for (const [sequence, { tuple }] of sessions.entries()) {
      const ends = { ...tuple, source: parseIpv4(tuple.source)!, destination: parseIpv4(tuple.destination)! };
      await site.inject(buildTcpPacket({ ...ends, flags: TCP_SYN, sequence }));
    }
    await site.advance(100);
    const missed = [...sessions.keys()].filter((sequence) => !reached.has(sequence));
    for (const n of [1, 2]) site.world.resume(`host-${n}`);
    expect(missed).toEqual([]);
  },
);

const TWO_PORTS = [BACKEND_PORT, BACKEND_PORT + 1_000].map((port) => ({ dip: BACKENDS[0], port, agentless: true }));

test.runIf(usesKernel()).for([
  ["all backends", {}, BACKENDS],
  ["two ports of one backend", { members: TWO_PORTS }, BACKENDS.slice(0, 1)],
] as const)("no SYN circles among stalled agents if %s refuse it", async ([, members, backends]) => {
  await begin({ probe: null, ...members });
  for (const n of [1, 2]) site.world.pause(`host-${n}`);
  await site.advance(1_200);
  for (const backend of BACKENDS) site.agentless(backend).unlisten(BACKEND_PORT);
  let syns = 0;
  site.tap((packet) => {
    const read = readPacket(packet);
    if (read.kind === "tcp" && BACKENDS.includes(read.tuple.destination)) syns++;
  });
  const calls = site.clients.map((client) => new Call(site, client, destination(VIP, DATA_PORT)));
  await site.advance(100);
  const [ends, tries] = [distinct(calls.map(({ end }) => end)), syns / calls.length];
  for (const n of [1, 2]) site.world.resume(`host-${n}`);
  expect(tries, "each of the four candidates, and the first one again").toBe(5);
  expect(ends).toEqual(["reset"]);
  await site.advance(1_000);
  for (const backend of BACKENDS) site.agentless(backend).listen(BACKEND_PORT, new IdentityServer());
  await site.advance(2_000);
  expect(backendsOf(await call(100))).toEqual(backends);
});

test("connections go on through a capture, which takes them from the kernel", async () => {
  await begin();
  const broken = await lasting();
  const all = { vip: null, dipIds: new Set<number>(), locators: [], isAll: true };
  for (const { dataplane } of site.agents) dataplane.watch([all]);
  const begunDuring = await lasting();
  expect([await broken(), await begunDuring()]).toEqual([[], []]);
  for (const { dataplane } of site.agents) dataplane.watch([]);
  expect(backendsOf(await call(100))).toEqual(BACKENDS);
  expect([await broken(), await begunDuring()]).toEqual([[], []]);
});

test("security groups judge the client's address", async () => {
  await begin();
  const [allowed] = site.clients;
  const groupRules = [allowed!.address + "/32", "probe"].map((peer, at) => ({
    name: `r${at}`,
    direction: "in",
    action: "allow",
    protocol: "all",
    priority: 100 + at,
    peer,
  }));
  await site.apply(
    { metadata: { name: "few", tenant: "default" }, securityGroup: { rules: groupRules } },
    pool("web", BACKENDS, { securityGroups: ["few"] }),
  );
  await site.advance(3_000);
  expect((await call(40)).flatMap((answer, n) => (answer === null ? [] : n))).toEqual([0, 20]);
});

test("the end of a drain resets both ends, and records have the client and its source", async () => {
  await begin({ drainTimeoutSeconds: 1 });
  const session = new Session(site);
  await site.advance(1_000);
  const { by, saw } = parseAnswer(session.answer)!;
  const inside = {
    protocol: 6,
    source: address(hostOf(saw)),
    sourcePort: portOf(saw),
    destination: address(by),
    destinationPort: BACKEND_PORT,
  };
  const found = () =>
    site.agents.flatMap(({ dataplane }) => dataplane.findFlows({ flow: inside }, 9, site.nowMs).flows);
  expect(found()).toMatchObject([{ tuple: session.tuple, inside, end: null }]);
  await site.apply(
    pool(
      "web",
      BACKENDS.filter((dip) => dip !== by),
      { drainTimeoutSeconds: 1 },
    ),
  );
  await site.advance(3_000);
  expect([session.end, site.agentless(by).connectionCount]).toEqual(["reset", 0]);
  expect(found()).toMatchObject([{ tuple: session.tuple, inside, end: "the drain of the DIP was over" }]);
});
