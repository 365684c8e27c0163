/**
 * Invariants of the workload of `backends.ts`. They compare the clients' packets and results with what the simulator
 * knows about services and hosts.
 *
 * (B1) A client gets the answer of one backend. A second one needs a second copy of the SYN, which passes another MUX
 *      or follows a loss or a delay. Left out are times in which the network doubles SYNs, or an agent crashes.
 * (B2) A client is not refused while a member listens, and its Host Agent runs.
 * (B3) A connection breaks only if its own service is killed, whatever happens to MUXes, agents and other hosts. Left
 *      out is one that changes its MUX, and whose own host the Managers declare dead. A carried
 *      connection also ends with its carrier.
 * (B4) A carrier gives the source of an open connection to no other one towards the same port of a backend.
 */
import type { IpAddress } from "../../lib/core/brands.js";
import type { TcpHandle } from "../../sandbox/endpoints/endpoint.js";
import { ACK, type BrokenReason, SYN } from "../../sandbox/endpoints/mini-tcp.js";
import { readPacket, reverse, type Tuple } from "../../sandbox/endpoints/packets.js";
import type { Backend } from "./backend.js";
import { describeSegment } from "./segments.js";
import type { SimSite } from "./site.js";
import { Violation } from "./violation.js";

/** Time in ms after a crash in which a process is away: it starts again, and router or MUXes notice that. */
export const OUTAGE_MS = 1_500;

export interface CallCounts {
  calls: number;
  /** Numbers of calls that were refused while no member listened, and that ended with their own service. */
  refusedCalls: number;
  killedCalls: number;
  /** Numbers of calls that an agentless backend has accepted, and of those that ended with their carrier. */
  carriedCalls: number;
  uncarriedCalls: number;
}

export const NO_CALL_COUNTS: Readonly<CallCounts> = {
  calls: 0,
  refusedCalls: 0,
  killedCalls: 0,
  carriedCalls: 0,
  uncarriedCalls: 0,
};

export interface Call {
  /** Address and port of the client. */
  readonly name: string;
  readonly openedMs: number;
  isConnected: boolean;
  /** True when the client has closed it, or has seen its end. */
  isOver: boolean;
  /** The MUX of each SYN that the client has sent. */
  readonly syns: string[];
  /** Processes of MUXes that its segments have passed. */
  readonly muxes: Set<object>;
  /** Sequence numbers of the SYN-ACKs that it has got. */
  readonly answers: Set<number>;
  /** The backend that has the connection. Until one has: those that have got a SYN. */
  backends: Arrival[];
}

/** A backend, and the host through which a call has reached it. */
interface Arrival {
  readonly backend: Backend;
  readonly host: string;
}

const nameOf = ({ source, sourcePort }: Tuple): string => `${source}:${sourcePort}`;
const sourceKeyOf = (tuple: Tuple): string => `${nameOf(tuple)} > ${tuple.destination}:${tuple.destinationPort}`;

export class BackendWatch {
  readonly counts: CallCounts = { ...NO_CALL_COUNTS };
  /** Gets a line for each segment that reaches the router or a backend. */
  onLine: ((line: string) => void) | null = null;
  readonly #site: SimSite;
  readonly #backends: readonly Backend[];
  readonly #calls = new Map<string, Call>();
  /** Calls by the sequence number of their SYN, which carriers keep. */
  readonly #bySequence = new Map<number, Call>();
  /** By `sourceKeyOf`: the call whose SYN a backend has got last, and the one that it has accepted last. */
  readonly #askers = new Map<string, Call>();
  readonly #holders = new Map<string, Call>();
  /** Times in ms until which packets may have been lost, and doubled. */
  #losesUntilMs = -Infinity;
  #doublesUntilMs = -Infinity;
  /** Last time in ms at which a host had no agent, and at which the Managers called it dead. */
  readonly #awayMs = new Map<string, number>();
  readonly #deadMs = new Map<string, number>();

  constructor(site: SimSite, backends: readonly Backend[], vip: IpAddress) {
    this.#site = site;
    this.#backends = backends;
    const { router } = site.fabric!; // the network has started
    const forward = router.forward.bind(router);
    router.forward = (packet) => {
      this.#trace("router", packet);
      const port = forward(packet);
      const read = readPacket(packet);
      if (read.kind !== "tcp") return port;
      const { tuple, segment } = read;
      if (tuple.source !== vip && tuple.destination !== vip) return port; // between a carrier and a backend
      if (segment.flags === SYN) {
        this.#callOf(tuple).syns.push(port?.name ?? "");
        this.#bySequence.set(segment.seq, this.#callOf(tuple));
      }
      const mux = site.muxes.find(({ name }) => name === port?.name)?.unit;
      if (mux) this.#calls.get(nameOf(tuple))?.muxes.add(mux);
      // A backend may still answer the former client of a carrier's source. This one resets that.
      const isAnswer = segment.flags === (SYN | ACK) && this.#bySequence.get((segment.ack - 1) >>> 0);
      if (isAnswer === this.#calls.get(nameOf(reverse(tuple))))
        this.#answered(this.#callOf(reverse(tuple)), segment.seq);
      return port;
    };
    site.fabric!.add({
      tick: (nowMs) => {
        for (const { name, unit } of site.agents) if (unit === null) this.#awayMs.set(name, nowMs);
        for (const { name, silentSinceMs } of site.leading()?.unit?.state.hosts() ?? [])
          if (silentSinceMs !== undefined) this.#deadMs.set(name, nowMs);
      },
    });
    for (const backend of backends) {
      backend.onPacket = (packet) => {
        this.#trace(backend.state, packet);
        const read = readPacket(packet);
        if (read.kind === "tcp" && read.segment.flags === SYN) this.#asked(backend, read.tuple, read.segment.seq);
      };
      backend.onConnection = (tuple) => this.#accepted(backend, tuple);
    }
  }

  /** Notes that packets may be lost from now on, for this time in ms. */
  loses(forMs: number): void {
    this.#losesUntilMs = Math.max(this.#losesUntilMs, this.#site.world.nowMs + forMs);
  }

  /** Notes that SYNs may get two answers from now on, for this time in ms. */
  doubles(forMs: number): void {
    this.#doublesUntilMs = Math.max(this.#doublesUntilMs, this.#site.world.nowMs + forMs);
  }

  /** Returns the call of a connection that has just sent its first SYN. */
  opened({ tuple }: TcpHandle): Call {
    this.counts.calls++;
    return this.#callOf(tuple);
  }

  ended(call: Call, how: "closed" | BrokenReason): void {
    if (how === "closed") return;
    const { backends, openedMs } = call;
    if (call.isConnected) {
      const wasKilled = backends.some(({ backend }) => backend.killedMs >= openedMs);
      const isUncarried = backends.some(({ backend, host }) => backend.isAgentless && this.#hasForgotten(host, call));
      this.counts[isUncarried && !wasKilled ? "uncarriedCalls" : "killedCalls"]++;
      const isLost = call.muxes.size > 1 && backends.some(({ host }) => (this.#deadMs.get(host) ?? 0) >= openedMs);
      const places = backends.map(({ backend, host }) => `${backend.endpoint.address} by ${host}`);
      const text = `${how} at ${places.join(" or ")}`;
      this.#mustHold(wasKilled || isUncarried || isLost, "a connection ends only with its service", call, text); // (B3)
      return;
    }
    this.counts.refusedCalls++;
    const runs = (host: string): boolean => (this.#awayMs.get(host) ?? -Infinity) + OUTAGE_MS < openedMs;
    const listener = this.#backends.find(
      ({ state, changedMs, hosts }) => state === "listening" && changedMs < openedMs && hosts.some(runs),
    );
    const text = `${how}, although ${listener?.endpoint.address} listens`;
    this.#mustHold(listener === undefined, "no client is refused while a member listens", call, text); // (B2)
  }

  /** A backend gets a SYN, of a call or of a health check. */
  #asked(backend: Backend, tuple: Tuple, sequence: number): void {
    const [key, call] = [sourceKeyOf(tuple), this.#bySequence.get(sequence)];
    const arrival = this.#arrivalAt(backend, tuple);
    const holder = this.#holders.get(key);
    if (backend.isAgentless && holder !== undefined && holder !== call) {
      const isOpen = !holder.isOver && backend.killedMs < holder.openedMs && !this.#hasForgotten(arrival.host, holder);
      const text = `${call?.name ?? "a health check"} gets ${key} too`;
      this.#mustHold(!isOpen, "open connections share no source", holder, text); // (B4)
    }
    if (call === undefined || backend.state !== "listening") return;
    call.backends.push(arrival);
    this.#askers.set(key, call);
  }

  #accepted(backend: Backend, tuple: Tuple): void {
    const call = this.#askers.get(sourceKeyOf(tuple));
    if (call === undefined) return; // a health check
    call.backends = [this.#arrivalAt(backend, tuple)];
    this.#holders.set(sourceKeyOf(tuple), call);
    if (backend.isAgentless) this.counts.carriedCalls++;
  }

  #arrivalAt(backend: Backend, { source }: Tuple): Arrival {
    const carrier = this.#site.layout.hosts.find(({ server }) => server.some((own) => own === source));
    return { backend, host: carrier?.name ?? backend.hosts[0]! }; // each backend has a host
  }

  /** True if the carrier has lost its flows since the call began. Without programs, they are in the agent's memory. */
  #hasForgotten(host: string, { openedMs }: Call): boolean {
    const { powerLostMs, hasKernels } = this.#site;
    const lostMs = [powerLostMs.get(host), hasKernels ? undefined : this.#awayMs.get(host)];
    return lostMs.some((atMs) => atMs !== undefined && atMs >= openedMs);
  }

  #answered(call: Call, sequence: number): void {
    const { answers, openedMs, syns } = call;
    answers.add(sequence);
    if (this.#doublesUntilMs >= openedMs) return;
    const holds = answers.size <= (this.#losesUntilMs >= openedMs ? syns.length : new Set(syns).size);
    // (B1)
    this.#mustHold(holds, "a client gets the answer of one backend", call, `${answers.size} to ${syns.length} SYNs`);
  }

  #trace(where: string, packet: Uint8Array): void {
    const text = this.onLine && describeSegment(packet);
    if (text !== null) this.onLine?.(`${this.#site.world.nowMs.toFixed(1)} ${where}: ${text}`);
  }

  /** `tuple` has the client as its source. */
  #callOf(tuple: Tuple): Call {
    const [name, openedMs] = [nameOf(tuple), this.#site.world.nowMs];
    const call = this.#calls.get(name) ?? {
      name,
      openedMs,
      isConnected: false,
      isOver: false,
      syns: [],
      muxes: new Set(),
      answers: new Set(),
      backends: [],
    };
    this.#calls.set(name, call);
    return call;
  }

  /** The violation ends the world after the present event, which is in the middle of the network's work. */
  #mustHold(holds: boolean, invariant: string, { name, openedMs }: Call, text: string): void {
    if (!holds) this.#site.violation ??= new Violation(invariant, `${name}, opened at ${openedMs} ms: ${text}`);
  }
}
