/** Redispatch, least connections and the limits of members. Health checks go to nginx, so all members stay up. */
import { until } from "../../kit/until.js";
import { labProgram, on, Program } from "../site/commands.js";
import { pool, vipOnly } from "../site/objects.js";
import {
  addressOf,
  ALL_BACKENDS,
  APP,
  CLIENT,
  CONTAINER,
  FAMILIES,
  hostsOf,
  KINDS,
  BACKENDS,
  SECOND_CONTAINER,
  urlHost,
  VIRTUAL_MACHINE,
  type Addresses,
  type Family,
  type Backend,
} from "../site/plan.js";
import { signal } from "../site/processes.js";
import { nextHops, untilRouted } from "../site/router.js";
import { muxCount, muxNumbers } from "../site/size.js";
import { defer, expect, measured, type Check } from "./check.js";
import { Callers, startDownloads } from "./open-connections.js";
import { results } from "./results.js";
import { returnedSyns, type Cause } from "./returned-syns.js";
import { listening, metric } from "./tools.js";
import { addTable, create, loseMux } from "./undone.js";

/** With this many connections, chance leaves out one of two members in one run of a billion. */
const CONNECTIONS = 30;
const DOWNLOADS = 100;
/** First of the backends' ports. Only one VIP leads to each, so the kernel begins their flows. */
const PORT = 7_790;
const HEALTHY = SECOND_CONTAINER;

const vipAt = (at: number): Addresses => ({ ipv4: `203.0.113.${120 + at}`, ipv6: `2001:db8:113::${120 + at}` });
const httpVip = (name: string, address: string, port: number): string =>
  vipOnly(name, address, `{ name: http, protocol: tcp, port: 80, pool: ${name}, backendPort: ${port} }`);

/** A pool of `HEALTHY` and a backend that takes no connections. */
interface Pair {
  readonly kind: string;
  readonly backend: Backend;
  readonly vip: Addresses;
  readonly port: number;
}

const PAIRS: readonly Pair[] = [...KINDS, { kind: "a container on a bridge", backend: APP }].map((one, at) => ({
  ...one,
  vip: vipAt(at),
  port: PORT + at,
}));
const CASES = PAIRS.flatMap((pair) => FAMILIES.map((family) => ({ ...pair, family })));

async function serve({ name }: Backend, ports: readonly number[]): Promise<void> {
  new Program(name, `${labProgram("who-service")} ${name} ${ports.join(" ")}`);
  for (const port of ports) await listening(name, port);
}

async function createPairs(): Promise<void> {
  await create(
    CASES.flatMap(({ backend, vip, port, family }) => {
      const name = `pair-${backend.name}-${family.toLowerCase()}`;
      const dips = [backend, HEALTHY].map((member) => addressOf(member, family));
      return [pool(name, dips), httpVip(name, addressOf(vip, family), port)];
    }),
  );
  await untilRouted(...CASES.map(({ vip, family }) => addressOf(vip, family)));
}

/** Returns the number of SYNs that the MUXes have sent to another member. */
async function passedOn(): Promise<number> {
  const counts = await Promise.all(muxNumbers().map((n) => metric(`mux${n}`, "ananta_mux_redispatched_total")));
  return counts.reduce((sum, count) => sum + (count || 0), 0);
}

/** Throws unless `HEALTHY` answers all requests and sees the client. Returns the time in ms of the slowest one. */
async function callHealthy(vip: Addresses, family: Family): Promise<number> {
  const urls = `http://${urlHost(vip, family)}/who `.repeat(CONNECTIONS);
  const output = await on("client", `curl -gsS --fail-early -m 10 -H 'Connection: close' -w '%{time_total}\n' ${urls}`);
  const answers = output.split("\n").filter((line) => line === `${addressOf(CLIENT, family)} ${HEALTHY.name}`);
  expect(answers.length === CONNECTIONS, output);
  return 1_000 * Math.max(...(output.match(/^[\d.]+$/gm) ?? []).map(Number));
}

/** Calls each pair in both families. The host of its first backend must return a SYN, and a MUX must pass it on. */
async function expectRedispatch(cause: Cause): Promise<string> {
  const fromMs = Date.now();
  const ports = PAIRS.map(({ port }) => port);
  await Promise.all([serve(HEALTHY, ports), createPairs()]);
  const before = await passedOn();
  let slowestMs = 0;
  for (const { vip, family } of CASES) slowestMs = Math.max(slowestMs, await callHealthy(vip, family));
  const passed = (await passedOn()) - before;
  const returned = await returnedSyns(fromMs);
  for (const { kind, backend, family } of CASES) {
    const causes = returned.flatMap((syn) => (syn.dip === addressOf(backend, family) ? syn.cause : []));
    // A virtual machine that waits for a processor refuses so late that it counts as silent.
    const isLate = backend === VIRTUAL_MACHINE && causes.includes("silent");
    expect(causes.includes(cause) || isLate, `${kind}, ${family}: returned SYNs: ${causes.join() || "none"}`);
  }
  const slowest = measured(`${cause}MemberMs`, slowestMs);
  return expect(
    passed >= CASES.length,
    `all ${CASES.length * CONNECTIONS} answered, ${passed} passed on; the slowest took ${slowest}`,
  );
}

const EVERYWHERE = "another member serves, for each kind of backend and both families";

const closedPort: Check = {
  title: `Redispatch, nothing listens: ${EVERYWHERE}`,
  run: () => expectRedispatch("closed"),
};

const withoutProcesses: Check = {
  title: `Redispatch, nothing listens, and all agents and MUXes are stopped: ${EVERYWHERE}`,
  async run() {
    const ports = PAIRS.map(({ port }) => port);
    await Promise.all([serve(HEALTHY, ports), createPairs()]);
    const processes = [...hostsOf(ALL_BACKENDS).map((n) => `host${n}`), ...muxNumbers().map((n) => `mux${n}`)];
    const resume = (): void => processes.forEach((name) => signal(name, "SIGCONT"));
    const before = await passedOn();
    defer(resume);
    for (const name of processes) signal(name, "SIGSTOP");
    let slowestMs = 0;
    for (const { vip, family } of CASES) slowestMs = Math.max(slowestMs, await callHealthy(vip, family));
    resume();
    const passed = (await passedOn()) - before;
    const slowest = measured("withoutProcessesMs", slowestMs);
    return expect(passed >= CASES.length, `all answered, ${passed} passed on; the slowest took ${slowest}`);
  },
};

const unreachable: Check = {
  onlyWithAll: "takes long",
  title: `Redispatch, a firewall answers "port unreachable": ${EVERYWHERE}`,
  async run() {
    for (const { backend, port } of PAIRS) {
      await serve(backend, [port]);
      const rule = `tcp dport ${port} reject with icmpx type port-unreachable`;
      await addTable(backend.name, "inet rejecting", `chain in { type filter hook input priority 0; ${rule}; }`);
    }
    return expectRedispatch("closed");
  },
};

async function fillAcceptQueue({ backend: { name }, port }: Pair): Promise<void> {
  new Program(name, `${labProgram("bad-service")} hung ${port}`);
  await listening(name, port);
  new Program(name, `${labProgram("idle-client")} 127.0.0.1 ${port} 12`);
  await until(`a full accept queue in ${name}`, async () => {
    const [, waiting, backlog] = (await listening(name, port)).split(/\s+/);
    return Number(waiting) > Number(backlog);
  });
}

const fullQueue: Check = {
  title: `Redispatch, the accept queue is full: ${EVERYWHERE}`,
  async run() {
    await Promise.all(PAIRS.map(fillAcceptQueue));
    return expectRedispatch("silent");
  },
};

const LIMITS = new Map([
  [CONTAINER, 1],
  [VIRTUAL_MACHINE, 4],
]);

const limited: Check = {
  title: "maxConnections: members fill up to their limits, and a further client waits until a connection ends",
  async run() {
    const [name, address, port] = ["limited", vipAt(PAIRS.length).ipv4, PORT + PAIRS.length];
    const members = [...LIMITS].map(([{ ipv4 }, maxConnections]) => ({ dip: ipv4, maxConnections }));
    await Promise.all([...LIMITS.keys()].map((backend) => serve(backend, [port])));
    await create([pool(name, members), httpVip(name, address, port)]);
    await untilRouted(address);
    const places = [...LIMITS].flatMap(([backend, limit]) => Array<string>(limit).fill(backend.name));
    const open: { readonly caller: Callers; readonly member: string }[] = [];
    while (open.length < places.length) {
      const caller = new Callers(address, 80, 1);
      open.push({ caller, member: (await caller.names()).join() });
    }
    const taken = open.map(({ member }) => member).sort();
    expect(taken.join() === places.join(), taken.join());
    const further = new Program("client", `curl -sS http://${address}/who`);
    await until("a repeated SYN", async () => {
      return further.hasEnded || (await on("client", `ss -Hnti state syn-sent dst ${address}`)).includes("retrans:");
    });
    expect(!further.hasEnded, `the further client did not wait: ${further.output}`);
    await open.find(({ member }) => member === CONTAINER.name)?.caller.stop();
    const answer = (await further.ended()).trim();
    return expect(answer === `${CLIENT.ipv4} ${CONTAINER.name}`, `${taken.join(", ")}; then ${answer}`);
  },
};

const muxKilled: Check = {
  title: `MUX killed, a pool with leastConnections: ${DOWNLOADS} open downloads go on`,
  onlyWithAll: "takes long",
  async run() {
    const [name, address] = ["least", vipAt(PAIRS.length + 1).ipv4];
    const dips = BACKENDS.map(({ ipv4 }) => ipv4);
    await create([pool(name, dips, { more: "  balance: leastConnections\n" }), httpVip(name, address, 8_080)]);
    await untilRouted(address);
    const open = await startDownloads(DOWNLOADS, address);
    const established = `ss -Hnt state established sport = :8080 dst ${CLIENT.ipv4} | wc -l`;
    const shares = await Promise.all(BACKENDS.map(async (backend) => Number(await on(backend.name, established))));
    loseMux(1, "SIGKILL");
    await until("the routers to drop a MUX", async () => (await nextHops()).ipv4 < muxCount());
    await open.alive(); // data from before the kill may still wait in the sockets
    const survived = await open.alive();
    results.add({ what: "MUX killed, least connections", survived, open: DOWNLOADS, routeGoneMs: null });
    return expect(survived === DOWNLOADS, `${survived} went on; the members had ${shares.join(", ")}`);
  },
};

export const balancing: readonly Check[] = [closedPort, withoutProcesses, unreachable, fullQueue, limited, muxKilled];
