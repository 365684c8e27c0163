/** The source ports of one carrier for one backend run short (`agent/dataplane/carrier/source-ports.ts`). */
import { afterEach, beforeEach, expect, test, vi } from "vitest";
import { parseIpv4 } from "../../lib/core/address.js";
import type { Port } from "../../lib/core/brands.js";
import { buildTcpPacket } from "../../lib/packet/build.js";
import { TCP_FIN, TCP_SYN } from "../../lib/packet/tcp.js";
import { BACKEND_PORT } from "../../sandbox/site.js";
import { DATA_PORT, Session, VIP } from "./database-site.js";
import { usesKernel } from "./virtual-site.js";
import { address, ruleObject, serverAddresses, vipObject, WholeSite } from "./whole-site.js";

const BACKEND = "10.9.0.1";
const DNS = 53 as Port;
/** Leaves 960 ports for flows. */
const PORTS = { first: 10_000, count: 1_024 };

let site: WholeSite;
/** Decides which packets the router drops. */
let drops: (packet: Uint8Array) => boolean;

beforeEach(async () => {
  drops = () => false;
  const rules = [ruleObject(`tcp/${DATA_PORT} -> web:${BACKEND_PORT}`), ruleObject("udp/53 -> web:53")];
  site = await WholeSite.start(
    { name: expect.getState().currentTestName!, hosts: [[]], agentless: [BACKEND], firewall: (one) => drops(one) },
    { metadata: { name: "web", tenant: "default" }, backendPool: { members: [{ dip: BACKEND, agentless: true }] } },
    vipObject("web", VIP, { rules }),
  );
  await site.advance(2_000);
  const sources = new Map([[address(BACKEND), [address(serverAddresses(1)[0])]]]);
  const { dataplane } = site.agents[0]!;
  dataplane.setCarrierPlan({ ports: PORTS, sources, faults: new Map() });
  vi.spyOn(dataplane, "setCarrierPlan").mockReturnValue(); // the agent would restore its own
});

afterEach(() => site.stop());

const warnings = (): readonly string[] => site.agents[0]!.dataplane.carrierWarnings.list(site.nowMs);

/** Sends datagrams from a new socket, whose number is their text. Its answers go to `heard`. */
function ask(number: number, datagrams: number, heard: (text: string) => void): void {
  const [client, sourcePort] = [site.clients[number % 20]!, (20_000 + number) as Port];
  const ends = { source: client.address, sourcePort, destination: address(VIP), destinationPort: DNS };
  client.listenUdp(sourcePort, (payload) => heard(new TextDecoder().decode(payload)));
  for (let left = datagrams; left > 0; left--) client.sendUdp(ends, new TextEncoder().encode(`${number}`));
}

async function open(count: number): Promise<readonly Session[]> {
  const sessions = Array.from({ length: count }, (_, n) => new Session(site, site.clients[n % 20]));
  await site.advance(200);
  return sessions;
}

const answered = (sessions: readonly Session[]): number => sessions.filter(({ answer }) => answer !== "").length;

test("resolvers that ask twice from each socket never use them up", async () => {
  site.agentless(BACKEND).listenUdp(DNS, (payload, _, reply) => reply(payload));
  let answers = 0;
  for (let number = 0; number < 4_000; number++) {
    ask(number, 2, (text) => void (answers += Number(text === `${number}`)));
    if (number % 10 === 9) await site.advance(100);
  }
  expect([answers, site.hostDrops(), warnings()]).toEqual([8_000, {}, []]);
});

test("slow answers reach their own client, also of flows that the kernel has not logged", async () => {
  const waiting: (() => void)[] = [];
  site.agentless(BACKEND).listenUdp(DNS, (payload, _, reply) => {
    const copy = payload.slice();
    waiting.push(() => reply(copy));
  });
  const heard: (readonly [number, string])[] = [];
  // The earlier ones get no answer, and leave their sources to the later ones.
  for (let number = 0; number < 12_000; number++) {
    ask(number, 1, (text) => void heard.push([number, text]));
    if (number % 100 === 99) await site.advance(10);
  }
  await site.advance(2_000);
  for (const reply of waiting.slice(-300)) reply();
  await site.advance(100);
  expect(heard.filter(([number, text]) => text !== `${number}`)).toEqual([]);
  expect(heard).toHaveLength(300);
});

test.for([
  ["SYNs", TCP_SYN],
  ["stray segments", TCP_FIN],
] as const)("a flood of %s takes no client's source", async ([, flags]) => {
  const before = await open(100);
  // The backend keeps nothing of them, as with SYN cookies.
  drops = (packet) => packet[33] === flags && packet.subarray(16, 20).join(".") === BACKEND;
  const ends = { destination: parseIpv4(VIP)!, destinationPort: DATA_PORT, source: parseIpv4("198.18.0.1")! };
  for (let number = 0; number < 3_000; number++) {
    await site.inject(buildTcpPacket({ ...ends, sourcePort: 1_024 + number, flags }));
    if (number % 40 === 39) await site.advance(20);
  }
  await site.advance(100);
  drops = () => false;
  const processed = (): number => site.agents[0]!.dataplane.pipelinePackets().processed;
  const earlier = processed();
  expect(answered(await open(100))).toBe(100);
  if (usesKernel()) expect(processed() - earlier).toBeLessThan(20);
  for (const session of before) session.answer = "";
  for (const session of before) session.write();
  await site.advance(100);
  expect(answered(before)).toBe(100);
});

test("it warns before clients fail, and counts those that do", async () => {
  expect(answered(await open(600))).toBe(600);
  await site.advance(1_000);
  expect(warnings()).toEqual([]);
  expect(answered(await open(100))).toBe(100);
  await site.advance(1_000);
  expect(warnings()).toEqual([expect.stringContaining("most of its 960 TCP")]);
  expect(answered(await open(200))).toBe(200);
  await site.advance(1_000);
  // The last sources are found by chance.
  for (let n = 0; n < 61 && site.hostDrops().no_source_port === undefined; n++) await open(1);
  expect(site.hostDrops()).toEqual({ no_source_port: 1 });
});
