/** Faults of the path between a Host Agent's health checks and a backend. Each hits a chosen segment once. */
import { vi } from "vitest";
import { PacketBatch } from "../../lib/dataplane/packet-batch.js";
import { createPacketHeader, type PacketHeader } from "../../lib/packet/header.js";
import { hasDataOrFin, parseIpPacket } from "../../lib/packet/parse.js";
import { TCP_ACK, TCP_FIN, TCP_RST, TCP_SYN } from "../../lib/packet/tcp.js";
import { nodeClock } from "../../lib/runtime/node/env.js";
import type { BareAgent } from "./bare-agent.js";

interface Rule {
  readonly from: "agent" | "backend";
  readonly hits: (header: PacketHeader) => boolean;
  /** "overtaken": it arrives after the backend's next segment. "late": it arrives after the agent's reset. */
  readonly effect: "lost" | "overtaken" | "late";
}

const has = (flag: number) => (header: PacketHeader) => (header.tcpFlags & flag) !== 0;
const hasPayload = (header: PacketHeader): boolean => hasDataOrFin(header) && !has(TCP_FIN)(header);
const lost = (from: Rule["from"], hits: Rule["hits"]): Rule => ({ from, hits, effect: "lost" });

export const FAULTS = {
  "no fault": [],
  "a lost ACK of the handshake": [lost("agent", ({ tcpFlags }) => tcpFlags === TCP_ACK)],
  "a lost request": [lost("agent", hasPayload)],
  "a lost reply": [lost("backend", hasPayload)],
  "a reordered reply": [{ from: "backend", hits: hasPayload, effect: "overtaken" }],
  "a lost FIN of the backend": [lost("backend", has(TCP_FIN))],
  "a lost FIN and reset of the agent": [lost("agent", has(TCP_FIN)), lost("agent", has(TCP_RST))],
  "a SYN-ACK after the timeout, whose reset is lost": [
    { from: "backend", hits: has(TCP_SYN), effect: "late" },
    lost("agent", has(TCP_RST)),
  ],
} as const satisfies Record<string, readonly Rule[]>;

/** The path to one port of the backend. */
export class FaultyPath {
  /** True once the backend has sent a SYN-ACK. */
  isAnswered = false;
  /** Rules that have not hit yet. */
  readonly rules: Set<Rule>;
  #held: { readonly effect: Rule["effect"]; readonly deliver: () => void } | null = null;

  constructor(rules: readonly Rule[]) {
    this.rules = new Set(rules);
  }

  pass(from: Rule["from"], header: PacketHeader, deliver: () => void): void {
    const held = this.#held;
    const isReset = from === "agent" && has(TCP_RST)(header);
    if (from === "backend" && has(TCP_SYN)(header)) this.isAnswered = true;
    if (from === "backend" && held?.effect === "late") return;
    const rule = [...this.rules].find((one) => one.from === from && one.hits(header));
    if (rule === undefined) deliver();
    else {
      this.rules.delete(rule);
      if (rule.effect !== "lost") this.#held = { effect: rule.effect, deliver };
    }
    if (held === null || !(held.effect === "late" ? isReset : from === "backend")) return;
    this.#held = null;
    queueMicrotask(held.deliver);
  }
}

/** Leads the segments of the agent's health checks over `paths`, by the backend's port. */
export function interpose({ health, dataplane }: BareAgent, paths: ReadonlyMap<number, FaultyPath>): void {
  const receive = health.receive.bind(health);
  const send = dataplane.processFromHost.bind(dataplane);
  const single = new PacketBatch({ packets: 1 });
  const pass = (from: Rule["from"], batch: PacketBatch, index: number, deliver: () => void): void => {
    const [packet, link, header] = [batch.packet(index).slice(), batch.links[index], createPacketHeader()];
    parseIpPacket(new DataView(packet.buffer), 0, packet.length, header);
    const path = paths.get(from === "agent" ? header.destinationPort : header.sourcePort) ?? new FaultyPath([]);
    path.pass(from, header, () => {
      single.clear();
      single.append(packet, link);
      deliver();
    });
  };
  vi.spyOn(health, "receive").mockImplementation((batch, index, dipId) =>
    pass("backend", batch, index, () => receive(single, 0, dipId, nodeClock.nowMs())),
  );
  vi.spyOn(dataplane, "processFromHost").mockImplementation((batch, nowMs, out) => {
    for (let index = 0; index < batch.count; index++) pass("agent", batch, index, () => send(single, nowMs, out));
  });
}
