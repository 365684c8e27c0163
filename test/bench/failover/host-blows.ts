/**
 * Hosts of the site of `npm start` are killed, stopped and cut off while clients open connections all the time. The
 * router is this process, so it sees the last SYN that a MUX sends to the dead host: from then on new connections avoid
 * it.
 */
import { readFileSync, statSync } from "node:fs";
import type { Port } from "../../../lib/core/brands.js";
import type { EmbeddedSite } from "../../../sandbox/embedded-site.js";
import { FlowGenerator } from "../../../sandbox/flow-generator.js";
import { DEMO_VIP } from "../../../sandbox/site.js";
import { progress } from "../measure/benchmark.js";
import { pause } from "./gaps.js";
import { NO_FAULT } from "../../../lib/packet/fault.js";
import { createPacketHeader } from "../../../lib/packet/header.js";
import { parseIpHeader, parseIpPacket, startsTcpFlow } from "../../../lib/packet/parse.js";
import { innerLength, innerOffset, tunnelledFamily } from "../../../lib/packet/tunnel.js";

const KINDS = ["killed", "stopped", "cut off"] as const;
/** A host without a new connection for this time in ms is out. Each of three hosts gets one every 30 ms. */
const QUIET_MS = 1_000;
const OUT_MS_MAX = 15_000;
const BACK_MS_MAX = 30_000;
const SETTLE_MS = 2_000;
/** Time in ms for which no Manager reaches any host, and for which hosts are watched afterwards. */
const MANAGERS_AWAY_MS = 5_000;
const WATCH_MS = 5_000;
const TAKEN_OUT = "a host does not answer: its DIPs get no new connections";

const header = createPacketHeader();

/** True for a tunnel packet with a TCP SYN, and no ACK. */
function beginsConnection(packet: Uint8Array): boolean {
  const view = new DataView(packet.buffer, packet.byteOffset, packet.byteLength);
  if (parseIpHeader(view, 0, packet.length, header) !== NO_FAULT || tunnelledFamily(view, header) === 0) return false;
  return parseIpPacket(view, innerOffset(header), innerLength(header), header) === NO_FAULT && startsTcpFlow(header);
}

export class HostBlows {
  readonly #site: EmbeddedSite;
  /** When the last new connection was sent to each host. */
  readonly #lastMs = new Map<string, number>();
  #cutOff: string | null = null;

  constructor(site: EmbeddedSite) {
    this.#site = site;
    const { router } = site.fabric;
    const forward = router.forward.bind(router);
    router.forward = (packet) => {
      const port = forward(packet);
      if (port?.kind !== "host") return port;
      if (beginsConnection(packet)) this.#lastMs.set(port.name, performance.now());
      return port.name === this.#cutOff ? null : port;
    };
  }

  /** Times in ms from each blow to the last new connection that was sent to the host. */
  async run(count: number): Promise<readonly number[]> {
    const { fabric, env, plan } = this.#site;
    const connections = new FlowGenerator(
      {
        direction: "inbound",
        flows: 100,
        opensMax: null,
        opensPerSecond: 100,
        requestIntervalMs: 10,
        lifetimeMs: 0,
        sources: fabric.clients,
        destinations: [{ address: DEMO_VIP, port: 80 as Port }],
      },
      env.random.fork(),
    );
    fabric.add(connections);
    const times: number[] = [];
    try {
      await pause(SETTLE_MS);
      for (let at = 0; at < count; at++) {
        const kind = KINDS[at % KINDS.length]!; // in range, as below
        const { name } = plan.hosts[Math.floor(at / KINDS.length) % plan.hosts.length]!;
        await pause(Math.random() * 200);
        const outMs = await this.#blow(name, kind);
        progress(`host ${at + 1} of ${count} ${kind}: new connections avoid it after ${outMs.toFixed(0)} ms`);
        times.push(outMs);
      }
    } finally {
      fabric.remove(connections);
    }
    return times;
  }

  /** Hosts that are taken out although they work: no Manager reaches any host for a while. */
  async wronglyRemoved(): Promise<number> {
    const { plan, supervisor, folder } = this.#site;
    const logs = plan.managers.map(({ name }) => folder.logPath(name));
    const sizes = logs.map((path) => statSync(path).size);
    const pids = supervisor
      .list()
      .flatMap(({ name, pid }) => (name.startsWith("manager-") && pid !== null ? [pid] : []));
    for (const pid of pids) process.kill(pid, "SIGSTOP");
    await pause(MANAGERS_AWAY_MS);
    for (const pid of pids) process.kill(pid, "SIGCONT");
    await pause(WATCH_MS);
    const lines = logs.flatMap((path, at) => readFileSync(path).subarray(sizes[at]).toString("utf8").split("\n"));
    return lines.filter((line) => line.includes(TAKEN_OUT)).length;
  }

  async #blow(name: string, kind: (typeof KINDS)[number]): Promise<number> {
    const { supervisor } = this.#site;
    const pid = supervisor.list().find((child) => child.name === name)?.pid ?? 0;
    const startMs = performance.now();
    if (kind === "killed") supervisor.killAndHold(name);
    else if (kind === "stopped") process.kill(pid, "SIGSTOP");
    else this.#cutOff = name;
    const last = (): number => this.#lastMs.get(name) ?? startMs;
    while (performance.now() - Math.max(startMs, last()) < QUIET_MS) {
      if (performance.now() - startMs > OUT_MS_MAX) throw new Error(`${name}, ${kind}, still gets new connections`);
      await pause(10);
    }
    const outMs = Math.max(0, last() - startMs);
    if (kind === "killed") supervisor.start(name);
    else if (kind === "stopped") process.kill(pid, "SIGCONT");
    else this.#cutOff = null;
    const backMs = performance.now();
    while (last() < backMs) {
      if (performance.now() - backMs > BACK_MS_MAX) throw new Error(`${name} gets no new connections after its return`);
      await pause(10);
    }
    await pause(SETTLE_MS);
    return outMs;
  }
}
