/** The numbers of `ananta top` equal what the client's own firewall has counted, on each way through a host. */
import type { TrafficReport } from "../../../cli/traffic/traffic-report.js";
import { countsOf, noCounts, type Counts } from "../../../lib/dataplane/traffic-counts.js";
import { until } from "../../kit/until.js";
import { ananta } from "../site/ananta.js";
import { labProgram, on, Program } from "../site/commands.js";
import { pool, vipOnly } from "../site/objects.js";
import { CLIENT, CONTAINER, BACKENDS } from "../site/plan.js";
import { untilRouted } from "../site/router.js";
import { defer, expect, type Check } from "./check.js";
import { listening, metric } from "./tools.js";
import { addTable, create } from "./undone.js";

const VIP = "203.0.113.88";
/** No other VIP leads to this port of the backends, so the kernel begins their flows. */
const PORT = 7788;
const RULES = `{ name: http, protocol: tcp, port: 80, pool: web, backendPort: ${PORT} }
    - { name: closed, protocol: tcp, port: 81, pool: refusing, backendPort: ${PORT + 1} }
    - { name: flooded, protocol: udp, port: 53, pool: ${CONTAINER.name}, backendPort: ${PORT} }`;
const FIREWALL = `
  chain in { type filter hook output priority 0; ip daddr ${VIP} counter; }
  chain out { type filter hook input priority 0; ip saddr ${VIP} counter; }`;
const [REQUESTS, REFUSED, HELD, DATAGRAMS, MEGABYTES] = [40, 5, 3, 10_000, 10];

const top = async (): Promise<TrafficReport> =>
  JSON.parse(await ananta("top counted --interval 1s -o json")) as TrafficReport;

/** Totals of the VIP, and those of the client's firewall. */
async function read(): Promise<{ readonly report: TrafficReport; readonly client: Counts }> {
  const unfinished = `ss -Hnt state connected exclude time-wait dst ${VIP}`;
  await until("the client's connections to end", async () => (await on("client", unfinished)) === "");
  const report = await top();
  const rules = await on("client", "nft list table ip traffic");
  const [packetsIn = 0, bytesIn = 0, packetsOut = 0, bytesOut = 0] = [
    ...rules.matchAll(/packets (\d+) bytes (\d+)/g),
  ].flatMap((found) => found.slice(1).map(Number));
  return { report, client: { ...noCounts(), packetsIn, bytesIn, packetsOut, bytesOut } };
}

/** Runs the script on the client. Returns its output, and what the hosts and the client have counted meanwhile. */
async function during(script: string) {
  const before = await read();
  const output = await on("client", script);
  const after = await read();
  const gained = (of: (reading: typeof after) => Counts | null | undefined): Counts =>
    countsOf((name) => (of(after)?.[name] ?? 0) - (of(before)?.[name] ?? 0));
  return {
    output,
    hosts: gained(({ report }) => report.vips[0]?.total),
    client: gained(({ client }) => client),
    ofMember: (address: string) => gained(({ report }) => report.members.find(({ dip }) => dip === address)?.total),
  };
}

const sizes = ({ packetsIn, bytesIn, packetsOut, bytesOut }: Counts): string =>
  `${packetsIn} packets with ${bytesIn} bytes in, ${packetsOut} with ${bytesOut} out`;
const isNear = (value: number, wanted: number, part: number): boolean => Math.abs(value - wanted) <= part * wanted;

/** Number of packets that the container's host has read from the kernel's log, or has served without it. */
const packetsOfHost = (kind: "tracked" | "untracked"): Promise<number> =>
  metric(`host${CONTAINER.host}`, `ananta_agent_${kind}_packets_total`);

/** Short connections pass the kernel's log. The long one becomes an offloaded flow. */
async function smallPackets(): Promise<string> {
  const before = await packetsOfHost("tracked");
  const { output, hosts, client, ofMember } = await during(
    `for i in $(seq ${REQUESTS - 1}); do curl -sSf -m 10 http://${VIP}/who; done
     curl -sSf -m 30 --rate 200/s "http://${VIP}/who?[1-200]" | uniq
     for i in $(seq ${REFUSED}); do nc -w 10 ${VIP} 81 </dev/null || true; done`,
  );
  expect((await packetsOfHost("tracked")) > before, "the kernel has logged no packet");
  expect(sizes(hosts) === sizes(client), `hosts: ${sizes(hosts)}; client: ${sizes(client)}`);
  expect(hosts.connections === REQUESTS + REFUSED && hosts.resetsByMember === REFUSED, JSON.stringify(hosts));
  for (const { name, ipv4 } of BACKENDS) {
    const total = ofMember(ipv4);
    const served = output.split("\n").filter((line) => line === name).length;
    expect(total.connections - total.resetsByMember === served, `${name} served ${served}: ${JSON.stringify(total)}`);
  }
  return `${hosts.connections} connections, ${hosts.resetsByMember} resets, ${sizes(hosts)}, as the client counted`;
}

/** The kernel joins and cuts these segments on their way, so each place sees other numbers of headers. */
async function download(): Promise<string> {
  const { hosts, client } = await during(`curl -sSf -o /dev/null http://${VIP}/${MEGABYTES * 2 ** 20}`);
  const { bytesOut, packetsOut } = hosts;
  const isWhole = bytesOut > MEGABYTES * 2 ** 20 && isNear(bytesOut, client.bytesOut, 0.1);
  return expect(
    isWhole && isNear(bytesOut / packetsOut, 1_440, 0.05),
    `${MEGABYTES} MiB as ${bytesOut} bytes in ${packetsOut} packets`,
  );
}

/** Above the endpoint's limit the kernel counts datagrams without its log. */
async function flood(): Promise<string> {
  const before = await packetsOfHost("untracked");
  const { hosts } = await during(`for i in $(seq ${DATAGRAMS}); do echo >/dev/udp/${VIP}/53; done`);
  const unlogged = (await packetsOfHost("untracked")) - before;
  return expect(
    isNear(hosts.packetsIn, DATAGRAMS, 0.01) && hosts.bytesIn === 29 * hosts.packetsIn && hosts.packetsOut === 0,
    `${hosts.packetsIn} of ${DATAGRAMS} datagrams, ${unlogged} of them not logged`,
  );
}

async function openConnections(): Promise<string> {
  const held = Array.from({ length: HELD }, () => new Program("client", `nc ${VIP} 80`));
  await until("open connections", async () => {
    const open = await on("client", `ss -Hnt state established dst ${VIP}`);
    return open.trim().split("\n").length === HELD;
  });
  const { vips, clients } = await top();
  await Promise.all(held.map((program) => program.stop()));
  const seen = `${vips[0]?.open} open, of ${clients.map(({ remote, open }) => `${remote} ${open}`).join(", ")}`;
  return expect(seen === `${HELD} open, of ${CLIENT.ipv4} ${HELD}`, seen);
}

export const traffic: Check = {
  onlyWithAll: "takes long",
  title: "top counts the connections, packets, bytes and resets that the client has counted",
  async run() {
    for (const { name } of BACKENDS) new Program(name, `${labProgram("counted-service")} ${name} ${PORT}`);
    for (const { name } of BACKENDS) await listening(name, PORT);
    // With redispatch, several hosts would count a refused SYN that the client has sent once.
    const dips = BACKENDS.map(({ ipv4 }) => ipv4);
    await create([pool("refusing", dips, { more: "  redispatch: false\n" }), vipOnly("counted", VIP, RULES)]);
    await untilRouted(VIP);
    await until("an answer", () => on("client", `curl -sf -m 5 http://${VIP}/who`));
    defer(() => ananta("flow reset --vip counted"));
    await addTable("client", "ip traffic", FIREWALL);
    return [await smallPackets(), await openConnections(), await download(), await flood()].join("; ");
  },
};
