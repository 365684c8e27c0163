/** UDP flows that send a numbered datagram every half second, and report whether the same backend answers them. */
import type { IpAddress, Port } from "../../../lib/core/brands.js";
import type { Endpoint } from "../../../sandbox/endpoints/endpoint.js";
import { line, parseAnswer } from "../../../sandbox/endpoints/identity-server.js";
import type { Traffic } from "./traffic.js";

const INTERVAL_MS = 500;
/** Time in ms without an answer after which a flow is broken. A dead MUX costs a second. */
const SILENCE_MS = 2_000;

interface Flow {
  readonly source: Endpoint;
  readonly port: Port;
  sentAtMs: number;
  answeredAtMs: number | null;
  /** Backend that answered first, and the source that it saw. */
  first: string | null;
  hasMoved: boolean;
}

export interface UdpFlowsPlan {
  readonly flows: number;
  readonly sources: readonly Endpoint[];
  readonly destination: { readonly address: IpAddress; readonly port: Port };
  /** Inbound: the same backend must answer. Outbound: the server must see the same source. */
  readonly direction: "inbound" | "outbound";
}

export class UdpFlows implements Traffic {
  readonly #flows: readonly Flow[];
  readonly #plan: UdpFlowsPlan;
  #nowMs = 0;
  #isFinished = false;

  constructor(plan: UdpFlowsPlan) {
    this.#plan = plan;
    this.#flows = Array.from({ length: plan.flows }, (_, n) => {
      const source = plan.sources[n % plan.sources.length]!; // in range by the modulus
      const port = source.freeUdpPort();
      const flow: Flow = { source, port, sentAtMs: -INTERVAL_MS, answeredAtMs: null, first: null, hasMoved: false };
      source.listenUdp(port, (payload) => this.#receive(flow, new TextDecoder().decode(payload).trimEnd()));
      return flow;
    });
  }

  tick(nowMs: number): void {
    this.#nowMs = nowMs;
    for (const flow of this.#flows) {
      if (this.#isFinished || nowMs - flow.sentAtMs < INTERVAL_MS) continue;
      flow.sentAtMs = nowMs;
      const { address: destination, port: destinationPort } = this.#plan.destination;
      const { source, port } = flow;
      source.sendUdp({ source: source.address, sourcePort: port, destination, destinationPort }, line("who"));
    }
  }

  finish(): void {
    this.#isFinished = true;
    for (const { source, port } of this.#flows) source.unlistenUdp(port);
  }

  /** UDP has no end, so nothing hangs. */
  get open(): number {
    return 0;
  }

  get isAnswered(): boolean {
    return this.#flows.some(({ first }) => first !== null);
  }

  trouble(mayMove: boolean): string | null {
    const opened = this.#flows.length;
    const answered = this.#flows.filter(({ first }) => first !== null);
    if (answered.length < opened) return `${opened - answered.length} of ${opened} had no answer`;
    const silent = answered.filter(({ answeredAtMs }) => this.#nowMs - (answeredAtMs ?? 0) > SILENCE_MS);
    if (silent.length > 0) return `${silent.length} of ${opened} get no answers`;
    const moved = answered.filter(({ hasMoved }) => hasMoved);
    return moved.length > 0 && !mayMove ? `${moved.length} of ${opened} moved to another backend or port` : null;
  }

  #receive(flow: Flow, text: string): void {
    const answer = parseAnswer(text);
    if (answer === null) return;
    const peer = this.#plan.direction === "inbound" ? answer.by : answer.saw;
    flow.first ??= peer;
    flow.hasMoved ||= flow.first !== peer;
    flow.answeredAtMs = this.#nowMs;
  }
}
