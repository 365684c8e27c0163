/**
 * UDP between simulated processes. The seed decides whether a datagram is lost, delayed (and so reordered) or
 * duplicated. Across a cut everything is lost. A paused process has a socket buffer that overflows.
 */
import { AnantaError } from "../../lib/core/errors.js";
import type { DatagramNetwork, DatagramSocket } from "../../lib/runtime/env.js";
import type { Links } from "./links.js";
import { type VirtualProcess, never } from "./virtual-process.js";

/**
 * Maximum number of datagrams that wait for a paused process: about as many small packets as fit into 212 kB (Linux'
 * default rmem).
 */
const SOCKET_BUFFER_DATAGRAMS = 256;
/** First port that Linux assigns when none is requested. */
const FIRST_FREE_PORT = 32_768;

interface Bound {
  readonly process: VirtualProcess;
  listener: ((bytes: Uint8Array, from: string) => void) | null;
  waiting: number;
  lost: number;
}

/** The place of a machine's eBPF programs: before the sockets of its process, whatever that process does. */
export interface MachineKernel {
  readonly name: string;
  /**
   * Passes each datagram for the address to `take` first, until the machine loses power or another call replaces it.
   * If `take` returns true, the socket does not get the datagram.
   */
  intercept(address: string, take: (bytes: Uint8Array, from: string) => boolean): void;
  intercepts(address: string): boolean;
  /** True while the process has a socket with this address. */
  holds(address: string): boolean;
  send(bytes: Uint8Array, from: string, to: string): void;
}

interface Interceptor {
  readonly machine: string;
  readonly take: (bytes: Uint8Array, from: string) => boolean;
}

export class FakeDatagrams {
  /** Machines whose kernel is paused with their process. */
  readonly frozen = new Set<string>();
  readonly #links: Links;
  readonly #bound = new Map<string, Bound>();
  readonly #interceptors = new Map<string, Interceptor>();
  #nextPort = FIRST_FREE_PORT;

  constructor(links: Links) {
    this.#links = links;
  }

  forProcess(process: VirtualProcess): DatagramNetwork {
    return { bind: (address) => this.#bind(process, address) };
  }

  kernelOf(process: VirtualProcess): MachineKernel {
    return {
      name: process.name,
      intercept: (address, take) => this.#interceptors.set(address, { machine: process.name, take }),
      intercepts: (address) => this.#interceptors.has(address),
      holds: (address) => this.#bound.get(address)?.process === process,
      send: (bytes, from, to) => this.#send(process, bytes.slice(), from, to),
    };
  }

  powerLoss(name: string): void {
    for (const [address, { machine }] of this.#interceptors) if (machine === name) this.#interceptors.delete(address);
  }

  processEnd(process: VirtualProcess): void {
    for (const [address, bound] of this.#bound) if (bound.process === process) this.#bound.delete(address);
  }

  #bind(process: VirtualProcess, wanted: string): Promise<DatagramSocket> {
    if (process.crashed) return never();
    return process.operation(0, () => {
      const address = wanted.endsWith(":0") ? `${wanted.slice(0, -1)}${this.#nextPort++}` : wanted;
      if (this.#bound.has(address)) {
        throw new AnantaError("FAILED_PRECONDITION", `port ${address} is already in use`, { address });
      }
      const bound: Bound = { process, listener: null, waiting: 0, lost: 0 };
      this.#bound.set(address, bound);
      const released = process.hold("datagram socket", address);
      return {
        address,
        send: (bytes, to) => {
          if (!process.crashed && this.#bound.get(address) === bound) this.#send(process, bytes.slice(), address, to);
        },
        lost: () => bound.lost,
        listen: (listener) => {
          bound.listener = listener;
        },
        close: () => {
          if (this.#bound.get(address) === bound) this.#bound.delete(address);
          bound.listener = null;
          released();
        },
      };
    });
  }

  #send(sender: VirtualProcess, bytes: Uint8Array, from: string, to: string): void {
    const receiver = this.#bound.get(to)?.process.name ?? this.#interceptors.get(to)?.machine ?? to;
    for (const delayMs of this.#links.datagramDelays(sender.name, receiver)) {
      sender.clock.schedule(delayMs, () => this.#arrive(sender.name, bytes, from, to));
    }
  }

  #arrive(sender: string, bytes: Uint8Array, from: string, to: string): void {
    const first = this.#interceptors.get(to);
    const isFrozen = first !== undefined && this.frozen.has(first.machine);
    if (first !== undefined && this.#links.isCut(sender, first.machine)) return;
    if (!isFrozen && first?.take(bytes, from) === true) return;
    const bound = this.#bound.get(to);
    if (bound === undefined || this.#links.isCut(sender, bound.process.name)) return;
    if (bound.waiting >= SOCKET_BUFFER_DATAGRAMS) {
      bound.lost++;
      return;
    }
    bound.waiting++;
    bound.process.deliver(() => {
      bound.waiting--;
      if (!isFrozen || !first.take(bytes, from)) bound.listener?.(bytes, from);
    });
  }
}
