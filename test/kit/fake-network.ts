/**
 * RPC between simulated processes. A channel has one connection, as HTTP/2 over TCP: frames of one direction arrive in
 * order, and the method's codecs run on both sides, so that only bytes cross it.
 *
 * The faults and what they stand for:
 *   no process listens     the connection attempt is refused after one round trip (RST): UNAVAILABLE, facts.refused
 *   process crashed        its kernel closes the sockets: peers see their streams end after one link delay
 *   machine lost (silent)  nothing is sent: peers notice after `brokenAfterMs` (keepalive)
 *   paused                 connections stay, frames wait; peers notice after `brokenAfterMs`
 *   link cut               frames are held, in order. If it is repaired before `brokenAfterMs`, they arrive after a
 *                          retransmission pause, and the streams continue. After a longer cut, both ends lose the
 *                          connection and the held frames. A connection attempt waits for the link like its SYNs
 *   filter                 as a cut link, but only for the frames that it loses and those behind them
 *
 * Flow control: `send` returns false while the receiving process has not consumed 64 kB or more of a stream.
 */
import { AnantaError } from "../../lib/core/errors.js";
import type { Random } from "../../lib/core/random.js";
import type { Log, Network, Reach, Server } from "../../lib/runtime/env.js";
import { FakeChannel } from "./fake-channel.js";
import { CLIENT, Connection, type End, type Endpoint, type Frame, SERVER, refused } from "./fake-frames.js";
import { FakeServer, type Served } from "./fake-server.js";
import type { Links } from "./links.js";
import type { ScheduledEvent, VirtualClock } from "./virtual-clock.js";
import { type VirtualProcess, never } from "./virtual-process.js";

export interface FakeNetworkOptions {
  /** Time in ms after which connections to a silent peer break: keepalive time plus timeout of the real network. */
  readonly brokenAfterMs: number;
  /**
   * Maximum time in ms until held frames arrive after a repair (TCP's retransmission timer, which has backed off
   * meanwhile).
   */
  readonly retransmitMaxMs: number;
}

/** Returns true for traffic that is lost. `address`: of the connection's server. `bytes`: 0 for all but messages. */
export type Filter = (traffic: { from: string; to: string; address: string; bytes: number }) => boolean;

export const DEFAULT_NETWORK_OPTIONS: FakeNetworkOptions = { brokenAfterMs: 10_000, retransmitMaxMs: 50 };

const FIRST_FREE_PORT = 32_768;

/** The network of the whole world. */
export class FakeNetwork {
  readonly clock: VirtualClock;
  readonly links: Links;
  readonly options: FakeNetworkOptions;
  readonly #listeners = new Map<string, FakeServer>();
  /** Last process that served an address. Connection attempts are sent to its machine. */
  readonly #homes = new Map<string, VirtualProcess>();
  readonly #connections = new Set<Connection>();
  readonly #silent = new Set<VirtualProcess>();
  /** Connection attempts that wait for a cut link. */
  readonly #waitingForLink = new Set<() => void>();
  #nextPort = FIRST_FREE_PORT;
  #filter: Filter | null = null;

  constructor(clock: VirtualClock, links: Links, options: FakeNetworkOptions) {
    this.clock = clock;
    this.links = links;
    this.options = options;
  }

  forProcess(process: VirtualProcess, random: Random, log: Log): Network {
    return {
      serve: (address, handlers, options) => this.#serve(process, address, { handlers, http: options?.http }, log),
      connect: (address, options) => new FakeChannel(this, process, random, address, options ?? {}),
      probe: (address, timeoutMs) => this.#probe(process, address, timeoutMs),
    };
  }

  /** Server at `address` as visible to a test, or null. */
  serverAt(address: string): Pick<FakeServer, "serving" | "openStreams" | "http"> | null {
    return this.#listeners.get(address) ?? null;
  }

  // ---- faults ----

  processEnd(process: VirtualProcess, silent: boolean): void {
    for (const [address, server] of this.#listeners) if (server.process === process) this.#listeners.delete(address);
    if (silent) this.#silent.add(process);
    for (const connection of [...this.#connections]) {
      for (const end of [CLIENT, SERVER] as const) {
        if (connection.ends[end].process !== process || !connection.open[end]) continue;
        if (silent) connection.silentSinceMs[end] = this.clock.nowMs;
        else this.close(connection, end);
      }
    }
    if (silent) this.linksChanged();
  }

  /** Loses traffic by its port or size, as a firewall or a small MTU does; null: none any more. */
  setFilter(filter: Filter | null): void {
    this.#filter = filter;
    this.linksChanged();
  }

  /** Restarts a machine, which then resets connections that it does not know. */
  machineBack(name: string): void {
    for (const process of [...this.#silent]) if (process.name === name) this.#silent.delete(process);
    for (const connection of [...this.#connections]) {
      for (const end of [CLIENT, SERVER] as const) {
        if (connection.name(end) !== name || connection.silentSinceMs[end] === null) continue;
        connection.silentSinceMs[end] = null;
        this.close(connection, end);
      }
    }
  }

  /** Resets every connection between the two machines and informs both ends. Their processes continue and listen. */
  breakConnections(a: string, b: string): void {
    for (const connection of [...this.#connections]) {
      const names = [connection.name(CLIENT), connection.name(SERVER)];
      if (!names.includes(a) || !names.includes(b)) continue;
      for (const end of [CLIENT, SERVER] as const)
        connection.ends[end].process.deliver(() => this.#lose(connection, end, "the connection was reset"));
    }
  }

  /** Must be called when a link was cut or repaired, or a process was paused or lost. */
  linksChanged(): void {
    for (const connection of this.#connections) {
      for (const from of [CLIENT, SERVER] as const)
        if (connection.held[from].length > 0) this.#retransmit(connection, from);
    }
    for (const retry of [...this.#waitingForLink]) retry();
    this.clock.schedule(this.options.brokenAfterMs, () => this.#breakSilentConnections());
  }

  // ---- addresses ----

  #serve(process: VirtualProcess, wanted: string, served: Served, log: Log): Promise<Server> {
    if (process.crashed) return never();
    return process.operation(0, () => {
      const address = wanted.endsWith(":0") ? `${wanted.slice(0, -1)}${this.#nextPort++}` : wanted;
      if (this.#listeners.has(address)) {
        throw new AnantaError("FAILED_PRECONDITION", `port ${address} is already in use`, { address });
      }
      const server = new FakeServer(this, process, address, served, log);
      this.#listeners.set(address, server);
      this.#homes.set(address, process);
      return server;
    });
  }

  unlisten(server: FakeServer): void {
    if (this.#listeners.get(server.address) === server) this.#listeners.delete(server.address);
  }

  ephemeralPort(): number {
    return this.#nextPort++;
  }

  /**
   * Tries to connect. Exactly one of the callbacks is called, in the client's process, unless the attempt is cancelled.
   */
  connect(
    client: Endpoint,
    address: string,
    outcome: { connected(connection: Connection): void; failed(error: AnantaError): void },
  ): ScheduledEvent {
    const { process } = client;
    let over = false;
    const finish = (delayMs: number, run: () => void): void => {
      process.schedule(delayMs, () => {
        if (over) return;
        over = true;
        this.#waitingForLink.delete(arrive);
        timeout.cancel();
        run();
      });
    };
    const homeName = (): string => (this.#listeners.get(address)?.process ?? this.#homes.get(address))?.name ?? address;
    const arrive = (): void => {
      if (over) return;
      const name = homeName();
      const isFiltered = this.#filter?.({ from: process.name, to: name, address, bytes: 0 }) === true;
      if (isFiltered || this.links.isCut(process.name, name) || this.links.isCut(name, process.name)) {
        this.#waitingForLink.add(arrive);
        return;
      }
      const server = this.#listeners.get(address);
      const home = this.#homes.get(address);
      if (server === undefined && home !== undefined && this.#silent.has(home)) {
        this.#waitingForLink.add(arrive); // no process is there to refuse
        return;
      }
      this.#waitingForLink.delete(arrive);
      const backMs = this.links.streamDelay(name, process.name);
      if (server === undefined) {
        finish(backMs, () => outcome.failed(refused(address)));
        return;
      }
      server.process.deliver(() => {
        if (over) return;
        const accepted = server.accept(client, `${process.name}:${this.ephemeralPort()}`);
        finish(this.links.streamDelay(name, process.name), () => {
          if (accepted === null) outcome.failed(refused(address));
          else outcome.connected(accepted);
        });
      });
    };
    const timeout = process.schedule(this.options.brokenAfterMs, () =>
      finish(0, () =>
        outcome.failed(new AnantaError("UNAVAILABLE", `no connection to ${address}: timed out`, { address })),
      ),
    );
    this.clock.schedule(this.links.lookUpMs + this.links.streamDelay(process.name, homeName()), arrive);
    return {
      cancel: () => {
        over = true;
        timeout.cancel();
        this.#waitingForLink.delete(arrive);
      },
    };
  }

  #probe(process: VirtualProcess, address: string, timeoutMs: number): Promise<Reach> {
    return new Promise((resolve) => {
      const timeout = process.schedule(timeoutMs, () => {
        attempt.cancel();
        resolve("silent");
      });
      const done = (reach: Reach): void => {
        timeout.cancel();
        resolve(reach);
      };
      const nobody: Endpoint = { process, receive: () => undefined, lost: () => undefined };
      const attempt = this.connect(nobody, address, {
        connected: (connection) => {
          this.close(connection, CLIENT);
          done("listening");
        },
        failed: (error) => done(error.facts["refused"] === true ? "refused" : "silent"),
      });
    });
  }

  established(client: Endpoint, server: Endpoint, address: string): Connection {
    const connection = new Connection(client, server, address);
    this.#connections.add(connection);
    return connection;
  }

  // ---- frames ----

  transmit(connection: Connection, from: End, frame: Frame): void {
    if (!connection.open[from]) return;
    const to = from === CLIENT ? SERVER : CLIENT;
    const earliest = this.clock.nowMs + this.links.streamDelay(connection.name(from), connection.name(to));
    const atMs = Math.max(earliest, connection.lastArrivalMs[from]);
    connection.lastArrivalMs[from] = atMs;
    this.clock.schedule(atMs - this.clock.nowMs, () => this.#arrive(connection, from, frame));
  }

  /** Closes the connection from one end. Data sent before still arrives. */
  close(connection: Connection, end: End): void {
    if (!connection.open[end]) return;
    this.transmit(connection, end, { kind: "fin" });
    connection.open[end] = false;
    this.#forgetIfOver(connection);
  }

  #arrive(connection: Connection, from: End, frame: Frame): void {
    const to = from === CLIENT ? SERVER : CLIENT;
    if (connection.held[from].length === 0 && this.#isFiltered(connection, from, frame)) {
      connection.filteredSinceMs[from] = this.clock.nowMs;
      this.clock.schedule(this.options.brokenAfterMs, () => this.#breakSilentConnections());
    } else if (connection.held[from].length === 0 && !this.links.isCut(connection.name(from), connection.name(to))) {
      this.#deliver(connection, to, frame);
      return;
    }
    connection.held[from].push(frame);
  }

  #isFiltered(connection: Connection, from: End, frame: Frame): boolean {
    if (this.#filter === null) return false;
    const [{ address }, to] = [connection, connection.name(from === CLIENT ? SERVER : CLIENT)];
    const bytes = frame.kind === "message" ? frame.bytes.length : 0;
    return this.#filter({ from: connection.name(from), to, address, bytes });
  }

  #deliver(connection: Connection, to: End, frame: Frame): void {
    const end = connection.ends[to];
    end.process.deliver(() => {
      if (!connection.open[to]) return;
      if (frame.kind === "fin") this.#lose(connection, to, "the peer closed the connection");
      else end.receive(frame);
    });
  }

  #retransmit(connection: Connection, from: End): void {
    const to = from === CLIENT ? SERVER : CLIENT;
    if (this.links.isCut(connection.name(from), connection.name(to))) return;
    this.clock.schedule(this.links.chance(this.options.retransmitMaxMs), () => {
      if (this.links.isCut(connection.name(from), connection.name(to))) return;
      if (connection.held[from].some((frame) => this.#isFiltered(connection, from, frame))) return;
      connection.filteredSinceMs[from] = null;
      const held = connection.held[from].splice(0);
      for (const frame of held) this.clock.schedule(0, () => this.#deliver(connection, to, frame));
      connection.lastArrivalMs[from] = Math.max(connection.lastArrivalMs[from], this.clock.nowMs);
    });
  }

  #breakSilentConnections(): void {
    const { nowMs } = this.clock;
    const { brokenAfterMs } = this.options;
    for (const connection of [...this.#connections]) {
      const quiet = ([from, to]: readonly [End, End]): boolean =>
        [
          this.links.cutSinceMs(connection.name(from), connection.name(to)),
          connection.ends[from].process.pausedSinceMs,
          connection.silentSinceMs[from],
          connection.filteredSinceMs[from],
        ].some((sinceMs) => sinceMs !== null && sinceMs + brokenAfterMs <= nowMs); // rounds as the timer does
      if (!quiet([CLIENT, SERVER]) && !quiet([SERVER, CLIENT])) continue;
      for (const end of [CLIENT, SERVER] as const) {
        connection.ends[end].process.deliver(() =>
          this.#lose(connection, end, "the peer has been silent for too long"),
        );
      }
    }
  }

  #lose(connection: Connection, end: End, reason: string): void {
    if (!connection.open[end]) return;
    connection.open[end] = false;
    this.#forgetIfOver(connection);
    connection.ends[end].lost(reason);
  }

  #forgetIfOver(connection: Connection): void {
    const over = ([CLIENT, SERVER] as const).every(
      (end) => !connection.open[end] || connection.ends[end].process.crashed,
    );
    if (over) this.#connections.delete(connection);
  }
}
