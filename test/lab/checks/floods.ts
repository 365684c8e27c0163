/**
 * A MUX is flooded as fast as one processor can send, while the pool changes and clients use their ports again. The
 * same computer also does the work of hosts and backends, so only a flood that ends behind the MUX is surely fast
 * enough to count as one there.
 */
import { readFileSync, writeFileSync } from "node:fs";
import { availableParallelism } from "node:os";
import type { Ipv4 } from "../../../lib/core/brands.js";
import { parseIpv4 } from "../../../lib/core/address.js";
import { buildTcpPacket, buildUdpPacket } from "../../../lib/packet/build.js";
import { TCP_ACK, TCP_SYN } from "../../../lib/packet/tcp.js";
import { asFirstFragment } from "../../packet/first-fragment.js";
import type { Requests } from "../programs/returning-clients.js";
import { ananta } from "../site/ananta.js";
import { labProgram, Program, sleep } from "../site/commands.js";
import { pool, vip } from "../site/objects.js";
import { APP, CONTAINER, inFolder, SECOND_CONTAINER } from "../site/plan.js";
import { logFile, pidOf, stopProcess } from "../site/processes.js";
import { untilRouted } from "../site/router.js";
import { startWeb } from "../site/services.js";
import { managerNumbers, muxNumbers } from "../site/size.js";
import { ROUTERS } from "../site/switched.js";
import { type Check, defer, expect } from "./check.js";
import { captureFor } from "./syns.js";
import { listening, metric } from "./tools.js";
import { addTable, changeServer, create, loseMux } from "./undone.js";

const NAME = "flood";
const MEMBERS = [CONTAINER, SECOND_CONTAINER, APP];
const FORGED = { first: parseIpv4("100.64.0.0")!, prefix: "100.64.0.0/10" } as const; // an address
/** More than a MUX remembers, so a source that comes again is new. */
const SOURCES = 200_000;
const CHANGES = 4;
const CHANGE_MS = 1_500;

type Ends = Pick<Parameters<typeof buildUdpPacket>[0], "source" | "destination" | "sourcePort">;

/** `beginsFlows`: the MUX is to find the VIP flooded. `reachesMux`: its process gets every packet. */
const FLOODS = [
  {
    what: "SYNs",
    beginsFlows: true,
    reachesMux: false,
    build: (ends: Ends) => buildTcpPacket({ ...ends, destinationPort: 80, flags: TCP_SYN }),
  },
  {
    what: "datagrams",
    beginsFlows: true,
    reachesMux: false,
    build: (ends: Ends) => buildUdpPacket({ ...ends, destinationPort: 5_201, payload: new Uint8Array(18) }),
  },
  {
    what: "ACKs",
    beginsFlows: false,
    reachesMux: false,
    build: (ends: Ends) => buildTcpPacket({ ...ends, destinationPort: 80, flags: TCP_ACK }),
  },
  {
    what: "fragments",
    beginsFlows: false,
    reachesMux: true,
    build: (ends: Ends) =>
      asFirstFragment(buildUdpPacket({ ...ends, destinationPort: 5_201, payload: new Uint8Array(24) })),
  },
] as const;

const poolWithout = (left: number): string =>
  pool(
    NAME,
    MEMBERS.filter((_, at) => at !== left).map(({ ipv4 }) => ipv4),
    { more: "  balance: leastConnections\n" },
  );

async function writeFlood(address: string, build: (ends: Ends) => Uint8Array): Promise<string> {
  const { header, recordOf } = await captureFor({
    from: { server: "neighbour", nic: "eth0" },
    to: { server: "mux1", nic: "eth0" },
  });
  const destination = parseIpv4(address)!; // an address
  const records = Array.from({ length: SOURCES }, (_, at) =>
    recordOf(build({ source: (FORGED.first + at) as Ipv4, destination, sourcePort: 1_024 + (at % 60_000) })),
  );
  writeFileSync(inFolder("flood.pcap"), Buffer.concat([header, ...records]));
  return inFolder("flood.pcap");
}

/** The half-open connections of a flood would stay in the backends for a minute. */
async function restartMembers(): Promise<void> {
  for (const member of MEMBERS) {
    await stopProcess(`${member.name}-web`);
    startWeb(member);
    await listening(member.name, 8_080);
  }
}

/** Drops the tunnel packets whose inner source lies in `FORGED`. */
const END_BEHIND_MUX = `chain flood {
  type filter hook ingress device mux1 priority 0; udp dport 4754 @th,192,10 0x191 drop; }`;

/**
 * Makes the switch spread flows over two processors, as a NIC's queues do. Otherwise one processor's backlog overflows,
 * and segments on the other overtake it by 200 ms. A backend with SYN cookies then resets connections by itself.
 */
const steerFlows = (processors: number): string =>
  `for file in /sys/class/net/*/queues/rx-*/rps_cpus; do echo ${2 ** processors - 1} > "$file"; done`;

/** Leaves the first MUX about a fifth of the processor that sends the flood, so that it reads less than arrives. */
function starveMux(): Promise<void> {
  const pid = String(pidOf("mux1"));
  const schedule = (processors: string, nice: number): string =>
    `taskset -pc ${processors} ${pid} && renice -n ${nice} -p ${pid} && ` +
    `{ [ ! -e /proc/${pid}/autogroup ] || echo ${nice} > /proc/${pid}/autogroup; }`;
  return changeServer("mux1", schedule("0", 6), schedule(`0-${availableParallelism() - 1}`, 0));
}

/** Returns how often the Managers have declared a host dead. */
const hostDeaths = (): number =>
  managerNumbers()
    .flatMap((n) => readFileSync(logFile(`manager${n}`), "utf8").split("\n"))
    .filter((line) => line.includes("a host does not answer")).length;

const CASES = FLOODS.flatMap((flood) => [true, false].map((endsEarly) => ({ ...flood, endsEarly })));

export const floods: readonly Check[] = CASES.map(({ what, beginsFlows, reachesMux, build, endsEarly }, index) => ({
  onlyWithAll: "needs an idle machine",
  title:
    `No request fails in a flood of ${what} up to the ${endsEarly ? "MUX" : "backends"}, ` +
    "while the pool changes and clients use their ports again",
  async run() {
    const address = `203.0.113.${171 + index}`;
    await create([poolWithout(-1), vip(NAME, address, NAME, "  overload: { action: none }\n")]);
    await untilRouted(address);
    for (const n of muxNumbers().slice(1)) loseMux(n, "SIGTERM"); // all clients then meet the flood
    for (const { name } of ROUTERS)
      await changeServer(name, `ip route add blackhole ${FORGED.prefix}`, `ip route del ${FORGED.prefix}`);
    if (endsEarly) await addTable("switch", "netdev lab", END_BEHIND_MUX);
    else {
      defer(restartMembers);
      await changeServer("switch", steerFlows(Math.min(2, availableParallelism())), steerFlows(0));
    }
    const file = await writeFlood(address, build);
    const clients = new Program("client", `${labProgram("returning-clients")} ${address} ${20_000 + 100 * index} 20`);
    await sleep(CHANGE_MS);
    const before = await metric("mux1", "ananta_mux_flood_packets_total");
    const deathsBefore = hostDeaths();
    if (reachesMux && endsEarly) await starveMux();
    const replay = new Program(
      "neighbour",
      `taskset -c 0 tcpreplay -i eth0 --topspeed --preload-pcap --loop 0 ${file}`,
    );
    for (let change = 0; change < CHANGES; change++) {
      await sleep(CHANGE_MS);
      await create([poolWithout(change % 2 === 0 ? change / 2 : -1)]);
    }
    const status = await ananta("status || true");
    const isFlooded = (await metric("mux1", "ananta_mux_flooded_vips")) === 1;
    const flows = (await metric("mux1", "ananta_mux_flood_packets_total")) - before;
    const rate = Math.round(Number(/([\d.]+) pps/.exec(await replay.stop())?.[1]));
    const { served, late, failures } = (await clients.ask()) as Requests;
    const isInStatus = status.includes(`${address} is flooded`);
    const isTold = isFlooded === beginsFlows && isInStatus === beginsFlows;
    const deaths = hostDeaths() - deathsBefore;
    return expect(
      failures.length === 0 && deaths === 0 && served > 1_000 && (isTold || !endsEarly),
      `${rate} packets/s, ${flows} in flood mode; metric and status say so: ${isFlooded}, ${isInStatus}; ` +
        `${deaths} hosts declared dead; ${served} requests served, ${late} late, ` +
        `failed: ${failures.slice(0, 5).join(", ") || "none"}`,
    );
  },
}));
