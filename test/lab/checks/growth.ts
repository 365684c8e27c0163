/**
 * The site grows and shrinks again under open downloads: from one VIP to 2,000, then from no flow to over a million.
 *
 * The flows are replayed from the neighbour straight to each MUX. The switch drops their tunnel packets: the MUXes are
 * the subject, and the lab has too few backends for so many connections.
 */
import { appendFileSync, rmSync, writeFileSync } from "node:fs";
import { parseIpv4 } from "../../../lib/core/address.js";
import type { Ipv4 } from "../../../lib/core/brands.js";
import { MUX_LAYOUT } from "../../../lib/dataplane/layouts.js";
import { buildTcpPacket, buildUdpPacket } from "../../../lib/packet/build.js";
import { TCP_ACK, TCP_SYN } from "../../../lib/packet/tcp.js";
import { kernelMibOf, privateMibOf } from "../../bench/idle/footprint.js";
import { ananta } from "../site/ananta.js";
import { DEADLINE_SECONDS, on, until } from "../site/commands.js";
import { apply, pool, siteObjects, vipOnly } from "../site/objects.js";
import { inFolder, BACKENDS, TWO_NICS } from "../site/plan.js";
import { pidOf } from "../site/processes.js";
import { untilRouted } from "../site/router.js";
import { muxNumbers } from "../site/size.js";
import { type Check, defer, expect, measured } from "./check.js";
import { startDownloads } from "./open-connections.js";
import { captureFor } from "./syns.js";
import { metric } from "./tools.js";
import { addTable } from "./undone.js";

const DOWNLOADS = 100;
const VIPS = 2_000;
/** Number of VIPs, each with a pool of its own, in one change. */
const VIPS_AT_ONCE = 250;
/** Numbers of flows that the first two MUXes get. The first gets more than its table holds. */
const FLOWS = [1_000_000, 300_000];
/** Time in s in which they arrive, and their longer idle time. A MUX reads at most 5,000 new flows/s of one CPU. */
const REPLAY_SECONDS = 220;
const IDLE_SECONDS = 270;
const FLOWS_AT_ONCE = 500;
/** Memory in MiB that a MUX may keep, in the kernel and in its process. Small tables do not shrink. */
const KEPT_MAX = { kernel: 4, process: 32 };

const FLOODED = "203.0.113.68";
/** The sources are from the range for benchmarks, with 16 ports each. */
const FIRST_SOURCE = parseIpv4("198.18.0.0")!;
/** The switch knows the flows' packets by their size. */
const PAYLOAD = new Uint8Array(120);
const FLOWS_DROPPED = `chain flows {
  type filter hook forward priority 0; oifname ${TWO_NICS.name} ip daddr ${TWO_NICS.ipv4} udp length 156-200 drop; }`;

const numbers = (count: number, first = 0): readonly number[] => Array.from({ length: count }, (_, at) => first + at);
const sum = (all: readonly number[]): number => all.reduce((total, one) => total + one, 0);
const muxes = (): readonly string[] => muxNumbers().map((n) => `mux${n}`);
const flowCounts = (): Promise<readonly number[]> => Promise.all(muxes().map((mux) => metric(mux, "ananta_mux_flows")));

/** The lab's IPv4 prefix is too small. */
const addressOf = (n: number): string => `2001:db8:113::1:${n}`;

function numberedVip(n: number): readonly string[] {
  const name = `grown-${n}`;
  const dips = BACKENDS.map(({ ipv6 }) => ipv6);
  return [
    pool(name, dips).replace(/^ *probe:.*$/m, ""),
    vipOnly(name, addressOf(n), `{ name: http, protocol: tcp, port: 80, pool: ${name}, backendPort: 8080 }`),
  ];
}

function floodedVip(): readonly string[] {
  const rule = `{ name: all, protocol: tcp_udp, port: 80, pool: flooded, idleSeconds: ${IDLE_SECONDS} }`;
  return [pool("flooded", [TWO_NICS.ipv4]), vipOnly("flooded", FLOODED, rule)];
}

async function remove(manifests: readonly string[]): Promise<void> {
  writeFileSync(inFolder("delete.yaml"), manifests.join("---"));
  await ananta(`delete -f ${inFolder("delete.yaml")} --ignore-not-found`);
}

/** Even flows are a SYN and an ACK, and odd ones two datagrams. */
function packetOf(flow: number, isFirst: boolean): Uint8Array {
  const source = (FIRST_SOURCE + (flow >> 4)) as Ipv4;
  const fields = { source, destination: parseIpv4(FLOODED)!, sourcePort: 30_000 + (flow & 15), destinationPort: 80 };
  return flow % 2 === 1
    ? buildUdpPacket({ ...fields, payload: PAYLOAD })
    : buildTcpPacket({ ...fields, payload: PAYLOAD, flags: isFirst ? TCP_SYN : TCP_ACK, sequence: isFirst ? 0 : 1 });
}

/** Writes a capture file for each MUX, and returns the commands that replay them. */
async function writeFlows(): Promise<readonly string[]> {
  const commands: string[] = [];
  for (const [at, mux] of muxes().slice(0, FLOWS.length).entries()) {
    const [first, count] = [sum(FLOWS.slice(0, at)), FLOWS[at]!];
    const file = inFolder(`flows-${mux}.pcap`);
    const cable = { from: { server: "neighbour", nic: "eth0" }, to: { server: mux, nic: "eth0" } };
    const { header, recordOf } = await captureFor(cable);
    defer(() => rmSync(file));
    writeFileSync(file, header);
    for (let done = 0; done < count; done += FLOWS_AT_ONCE) {
      const flows = numbers(FLOWS_AT_ONCE, first + done);
      const packets = [true, false].flatMap((isFirst) => flows.map((flow) => packetOf(flow, isFirst)));
      appendFileSync(file, Buffer.concat(packets.map(recordOf)));
    }
    const pace = `--timer nano --pps ${Math.round((2 * count) / REPLAY_SECONDS)} --pps-multi 100`;
    commands.push(`tcpreplay -q -i eth0 ${pace} ${file}`);
  }
  return commands;
}

interface Memory {
  readonly kernel: number;
  readonly process: number;
}

/** In MiB, for each MUX. */
const memory = (): readonly Memory[] =>
  muxes().map((mux) => {
    const pids = [pidOf(mux) ?? 0];
    return { kernel: kernelMibOf(pids), process: privateMibOf(pids) };
  });

const memoryText = (all: readonly Memory[]): string =>
  all.map(({ kernel, process }) => `${kernel.toFixed(0)}+${process.toFixed(0)}`).join(" and ");

async function grow(): Promise<string> {
  const steps = numbers(Math.ceil((VIPS - 2) / VIPS_AT_ONCE)).map((step) =>
    numbers(VIPS - 2, 1)
      .slice(step * VIPS_AT_ONCE, (step + 1) * VIPS_AT_ONCE)
      .flatMap(numberedVip),
  );
  const removeAll = async (): Promise<void> => {
    for (const step of [...steps, floodedVip()]) await remove(step);
  };
  const replays = await writeFlows();
  defer(() => apply(siteObjects()));
  await remove(siteObjects().filter((text) => text.includes("kind: Vip") && !text.includes("{ name: web,")));
  const downloads = await startDownloads(DOWNLOADS);
  const seen: string[] = [];
  const reached = async (stage: string): Promise<void> => {
    const alive = await downloads.alive();
    seen.push(`${stage}: ${memoryText(memory())}`);
    expect(alive === DOWNLOADS, `${alive} of ${DOWNLOADS} downloads go on; ${seen.join("; ")}`);
  };
  await reached("MiB of the MUXes in kernel+process with one VIP");
  const before = memory();

  defer(removeAll);
  const startMs = performance.now();
  for (const step of [floodedVip(), ...steps]) await apply(step);
  await untilRouted(addressOf(VIPS - 2));
  measured("manyVipsMs", performance.now() - startMs);
  const urls = numbers(VIPS - 2, 1).map((n) => `url = http://[${addressOf(n)}]/who`);
  writeFileSync(inFolder("urls.txt"), urls.join("\n"));
  await on("client", `curl -gsSf --fail-early -m 30 -K ${inFolder("urls.txt")}`);
  await reached(`${VIPS} VIPs that serve`);

  await addTable("switch", "bridge growth", FLOWS_DROPPED);
  await Promise.all(replays.map((command) => on("neighbour", command, REPLAY_SECONDS + DEADLINE_SECONDS)));
  const wanted = muxes().map((_, at) => Math.min(FLOWS[at] ?? 0, MUX_LAYOUT.trustedFlows));
  const counts = await until("the MUXes to count the flows", IDLE_SECONDS - REPLAY_SECONDS, async () => {
    const now = await flowCounts();
    // A busy MUX may miss the record of a second packet. That flow would count with its next one.
    expect(
      now.every((count, at) => count >= 0.95 * wanted[at]!) && sum(now) >= Math.min(1e6, 0.95 * sum(wanted)),
      `${now.join(" and ")} flows; ${seen.join("; ")}`,
    );
    return now;
  });
  await reached(`${counts.join(" and ")} flows`);

  await until("the flows to end", IDLE_SECONDS + DEADLINE_SECONDS, async () => sum(await flowCounts()) < 10_000);
  await removeAll();
  await until("the memory to return", DEADLINE_SECONDS, () => {
    const now = memory();
    const isBack = (kind: keyof Memory): boolean =>
      now.every((one, at) => one[kind] - before[at]![kind] <= KEPT_MAX[kind]);
    return expect(isBack("kernel") && isBack("process"), `${seen.join("; ")}; now: ${memoryText(now)}`);
  });
  await reached("afterwards");
  return `${DOWNLOADS} downloads went on; ${seen.join("; ")}`;
}

export const growth: Check = {
  onlyWithAll: "takes long",
  title: `The site grows to ${VIPS} VIPs and a million flows under open downloads: none breaks, and memory returns`,
  run: grow,
};
