/**
 * [pure] A few UDP flows that ask for an echo now and then. UDP does not repeat lost datagrams, so they are only
 * counted. An answer from another DIP than before is a fault while the pool does not change (Ananta §3.3.2).
 */
import { familyOf } from "../lib/core/address.js";
import { assert } from "../lib/core/assert.js";
import type { IpAddress, Port } from "../lib/core/brands.js";
import type { Endpoint } from "./endpoints/endpoint.js";
import { line, parseAnswer } from "./endpoints/identity-server.js";
import type { Tuple } from "./endpoints/packets.js";

export interface UdpPlan {
  readonly sources: readonly Endpoint[];
  /** Destinations; a source uses one of its own family. */
  readonly destinations: readonly { readonly address: IpAddress; readonly port: Port }[];
  readonly flows: number;
  readonly intervalMs: number;
}

interface Probe {
  readonly source: Endpoint;
  readonly tuple: Tuple;
  nextMs: number;
  sequence: number;
  by: string | null;
}

export class UdpProber {
  asked = 0;
  answered = 0;
  /** Number of answers from another DIP than the flow's answer before. */
  moved = 0;
  readonly #plan: UdpPlan;
  readonly #probes: Probe[] = [];
  readonly #decoder = new TextDecoder();

  constructor(plan: UdpPlan) {
    this.#plan = plan;
  }

  tick(nowMs: number): void {
    if (this.#probes.length === 0) for (let n = 0; n < this.#plan.flows; n++) this.#add(n, nowMs);
    for (const probe of this.#probes) {
      if (nowMs < probe.nextMs) continue;
      probe.nextMs = nowMs + this.#plan.intervalMs;
      probe.sequence++;
      this.asked++;
      probe.source.sendUdp(probe.tuple, line(`udp ${probe.sequence}`));
    }
  }

  #add(n: number, nowMs: number): void {
    const source = this.#plan.sources[n % this.#plan.sources.length]!; // in range by the modulus
    const sourcePort = source.freeUdpPort();
    const family = familyOf(source.address);
    const destination = this.#plan.destinations.find((one) => familyOf(one.address) === family);
    assert(destination !== undefined, `there is a destination for ${source.address}`);
    const { address, port } = destination;
    const probe: Probe = {
      source,
      tuple: { source: source.address, sourcePort, destination: address, destinationPort: port },
      nextMs: nowMs + (this.#plan.intervalMs * n) / this.#plan.flows,
      sequence: 0,
      by: null,
    };
    this.#probes.push(probe);
    source.listenUdp(sourcePort, (payload) => {
      const answer = parseAnswer(this.#decoder.decode(payload).trimEnd());
      if (answer === null) return;
      this.answered++;
      if (probe.by !== null && answer.by !== probe.by) this.moved++;
      probe.by = answer.by;
    });
  }
}
