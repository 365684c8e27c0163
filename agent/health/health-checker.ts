/**
 * [pure] Executes health checks with packets that the agent builds and sends to the backend's virtual NIC. A check thus
 * takes the same path as traffic, needs no address in the tenant's network, and works if tenants' addresses overlap.
 *
 * Each exchange has its own port and connection, because a kept connection would hide that a service is draining.
 *
 *     start --> packets --> backend --> packets --> receive --> outcome
 *
 * This file has the transports: TCP, TLS and UDP. `exchanges.ts` defines what a check sends and accepts.
 */
import type { DipId, IpAddress } from "../../lib/core/brands.js";
import { joined } from "../../lib/core/bytes.js";
import { type CheckOutcome, unasked } from "../../lib/core/http-check.js";
import { HEALTH_CHECK_PROTOCOLS } from "../../lib/core/health-check-protocols.js";
import type { Random } from "../../lib/core/random.js";
import { isInRun, type PortRun } from "../../lib/dataplane/carried-flows.js";
import type { HealthCheckItem } from "../../lib/dataplane/host-items.js";
import type { PacketBatch } from "../../lib/dataplane/packet-batch.js";
import { addressWords } from "../../lib/packet/address-words.js";
import { NO_FAULT } from "../../lib/packet/fault.js";
import type { PacketHeader } from "../../lib/packet/header.js";
import { isPortUnreachable } from "../../lib/packet/icmp.js";
import { createPacketHeader, isFragment, PROTOCOL_TCP, PROTOCOL_UDP } from "../../lib/packet/ipv4.js";
import { isIcmp, parseIpPacket } from "../../lib/packet/parse.js";
import { parseQuoted } from "../../lib/packet/quoted.js";
import { HEALTH_CHECK_PORTS } from "../dataplane/reserved.js";
import { buildDatagram } from "../dataplane/segment.js";
import { type Exchange, EXCHANGES, failing, lackOf } from "./exchanges.js";
import type { FindLogin } from "./logins.js";
import type { HealthCheckOutcome } from "./monitor.js";
import type { CheckPath } from "./check-paths.js";
import { RECEIVED_MAX, resetOf, TcpAttempt } from "./tcp-attempt.js";

/** Input and output of an encrypted connection, see `tls-session.ts`. */
export interface TlsSession {
  /** Handles encrypted bytes from the backend. */
  received(bytes: Uint8Array): void;
  /** Call it when the backend has closed the connection, after its last bytes. */
  closed(): void;
  /** Calls `sent` when the encrypted bytes have gone to `transmit`, or before any other event. */
  send(bytes: Uint8Array, sent: () => void): void;
  end(): void;
}

export interface TlsEvents {
  /** Sends encrypted bytes to the backend. */
  transmit(bytes: Uint8Array): void;
  secured(): void;
  plain(bytes: Uint8Array): void;
  failed(reason: string): void;
}

export interface HealthCheckerOptions {
  readonly random: Random;
  /** Sends a packet to the backend of a DIP. */
  readonly transmit: (dipId: DipId, packet: Uint8Array) => void;
  /** `alpn`: the ALPN protocol to offer; null: none. */
  readonly openTls: (host: string | null, alpn: string | null, events: TlsEvents) => TlsSession;
  readonly findLogin: FindLogin;
  /** See `HealthCheckHost`. */
  readonly linkOf?: (dipId: DipId) => DipId;
}

export interface ExchangeOptions {
  /** Any protocol but "command". */
  readonly check: HealthCheckItem;
  /** The backend's own address. */
  readonly address: IpAddress;
  readonly path: CheckPath;
  /** True resets the connection after the SYN-ACK, so that the service does not see it. */
  readonly isSynOnly: boolean;
  /** Range from which the source port is chosen. Default: `HEALTH_CHECK_PORTS`. */
  readonly ports?: PortRun | undefined;
}

export interface RunningExchange {
  /** True after the backend has accepted the connection. */
  isConnected(): boolean;
  /** Ends the exchange with the result of a timeout. */
  expire(): void;
  /** Ends the exchange without a result. */
  cancel(): void;
}

interface Attempt {
  readonly check: HealthCheckItem;
  readonly exchange: Exchange;
  readonly finished: (outcome: HealthCheckOutcome) => void;
  readonly port: number;
  startMs: number;
  readonly tcp: TcpAttempt | null;
  readonly tls: TlsSession | null;
  plain: Uint8Array;
  isSecured: boolean;
  failure: string | null;
}

/** Time in ms without "port unreachable" after which a UDP port counts as open. Kernels send that error at once. */
const SILENCE_MS = 200;

export const CLOSED_WITHOUT_ANSWER = "closed without an answer";

/** "Port unreachable" for TCP comes from a firewall. The port is closed, although a service may listen there. */
export const REJECTED_SYN: HealthCheckOutcome = {
  ok: false,
  reason: "a firewall refuses the connection",
  port: "closed",
};

/** Codes of "destination unreachable" that firewalls send, by IP version (RFC 1812 §5.2.7.1, RFC 4443 §3.1). */
const PROHIBITED = { 4: [9, 10, 13], 6: [1, 5, 6] };
const FRAGMENTATION_NEEDED = 4;

/** Returns the outcome of the health check whose packet an ICMP error quotes; null: ignore the message. */
function outcomeOfError(header: PacketHeader, isTcp: boolean): HealthCheckOutcome | null {
  const { family, icmpType, icmpCode } = header;
  if (isPortUnreachable(header))
    return isTcp ? REJECTED_SYN : { ok: false, reason: "port unreachable", port: "closed" };
  if (family === 6 ? icmpType !== 1 : icmpType !== 3 || icmpCode === FRAGMENTATION_NEEDED) return null;
  const isProhibited = PROHIBITED[family === 6 ? 6 : 4].includes(icmpCode);
  return { ok: false, reason: isProhibited ? "a firewall rejects the health check" : "the backend is unreachable" };
}

export class HealthChecker {
  readonly #options: HealthCheckerOptions;
  readonly #attempts = new Map<number, Attempt>();
  readonly #header = createPacketHeader();
  readonly #quoted = createPacketHeader();
  /** Connections of finished checks that the backend has not closed yet, by source port. */
  readonly #closing = new Map<number, { readonly check: HealthCheckItem; readonly tcp: TcpAttempt }>();
  #nextPort: number;
  /** Source port range of the latest check of an agentless backend. */
  #ports: PortRun = HEALTH_CHECK_PORTS;
  #nowMs = 0;

  constructor(options: HealthCheckerOptions) {
    this.#options = options;
    this.#nextPort = options.random.below(HEALTH_CHECK_PORTS.count);
  }

  /** True while an exchange runs, or a connection closes. */
  get isBusy(): boolean {
    return this.#attempts.size + this.#closing.size > 0;
  }

  /** Starts an exchange. Calls `finished` at most once, and never synchronously. */
  start(options: ExchangeOptions, nowMs: number, finished: (outcome: HealthCheckOutcome) => void): RunningExchange {
    const { random, transmit, openTls, findLogin } = this.#options;
    const { check, address, isSynOnly, ports = HEALTH_CHECK_PORTS } = options;
    const { protocol } = check;
    const port = this.#freePort(ports);
    if (protocol === "command" || port === null) {
      const expire = (): void => finished({ ok: false, reason: "this host has too many health checks under way" });
      return { isConnected: () => false, expire, cancel: () => undefined };
    }
    this.#nowMs = nowMs;
    // both are valid addresses
    const [source, destination] = [addressWords(options.path.source)!, addressWords(options.path.target)!];
    const path = { source, sourcePort: port, destination, destinationPort: check.port };
    const send = (packet: Uint8Array): void => transmit(check.dipId, packet);
    const sequence = random.below(0x1_0000_0000);
    const login = check.login === undefined ? undefined : findLogin(check.login, check.dipId);
    const exchangeWith = EXCHANGES[protocol].bind(null, check, address, sequence & 0xffff);
    const exchange = typeof login === "string" ? failing(exchangeWith(), login) : exchangeWith(login);
    const { request } = exchange;
    const { transport } = HEALTH_CHECK_PROTOCOLS[protocol];
    let tcp: TcpAttempt | null = null;
    if (transport === "udp") send(buildDatagram({ ...path, payload: request }));
    else tcp = new TcpAttempt({ path, firstSequence: sequence, transmit: send, isSynOnly }, nowMs);
    const tls =
      transport === "tls"
        ? openTls(check.host ?? null, protocol === "grpcs" ? "h2" : null, {
            transmit: (bytes) => tcp?.send(bytes, this.#nowMs),
            secured: () =>
              current.tls?.send(request, () => {
                current.isSecured = true;
                this.#checkOutcome(current);
              }),
            plain: (bytes) => {
              current.plain = joined([current.plain, bytes.subarray(0, RECEIVED_MAX - current.plain.length)]);
              this.#checkOutcome(current);
            },
            failed: (reason) => {
              current.failure ??= reason;
              this.#checkOutcome(current);
            },
          })
        : null;
    const current: Attempt = {
      check,
      exchange,
      finished,
      port,
      startMs: nowMs,
      tcp,
      tls,
      plain: new Uint8Array(0),
      isSecured: false,
      failure: null,
    };
    if (tls === null) tcp?.send(request, nowMs);
    this.#attempts.set(port, current);
    return {
      isConnected: () => tcp !== null && tcp.state !== "opening",
      expire: () => this.#end(current, timeoutOutcome(current)),
      cancel: () => this.#end(current, null),
    };
  }

  /** Handles a packet that the backend of `dipId` sent to a source address of health checks. */
  receive(batch: PacketBatch, index: number, dipId: number, nowMs: number): void {
    const header = this.#header;
    this.#nowMs = nowMs;
    if (parseIpPacket(batch.view, batch.offsets[index]!, batch.lengths[index]!, header) !== NO_FAULT) return;
    if (isIcmp(header)) {
      this.#receiveError(batch, dipId);
      return;
    }
    if (header.protocol === PROTOCOL_TCP) {
      this.#receiveSegment(batch.view, dipId);
      return;
    }
    const current = this.#attempts.get(header.destinationPort);
    if (current === undefined || !this.#isOf(current.check, dipId, header.sourcePort)) return;
    if (header.protocol !== PROTOCOL_UDP || current.tcp !== null) return;
    const payload = batch.arena.subarray(header.payloadOffset, header.offset + header.totalBytes);
    const outcome = current.exchange.judge(payload);
    if (outcome !== null) this.#end(current, answered(outcome));
  }

  tick(nowMs: number): void {
    this.#nowMs = nowMs;
    for (const [port, { tcp }] of this.#closing) {
      tcp.tick(nowMs);
      if (tcp.state !== "closing") this.#closing.delete(port);
    }
    for (const current of this.#attempts.values()) {
      if (current.check.protocol === "udpPort" && nowMs - current.startMs >= SILENCE_MS)
        this.#end(current, { ok: true });
      else current.tcp?.tick(nowMs);
    }
  }

  /** Extends the wait of running `udpPort` checks (`SILENCE_MS`) by `ms`. */
  skip(ms: number): void {
    for (const current of this.#attempts.values()) current.startMs += ms;
  }

  /** Resets the connections that are still closing. Cancel the exchanges first. */
  stop(): void {
    for (const { tcp } of this.#closing.values()) tcp.end();
    this.#closing.clear();
  }

  #isOf(check: HealthCheckItem, link: number, port: number): boolean {
    return check.port === port && (this.#options.linkOf?.(check.dipId) ?? check.dipId) === link;
  }

  #receiveSegment(view: DataView, dipId: number): void {
    const header = this.#header;
    const port = header.destinationPort;
    const current = this.#attempts.get(port);
    const { check, tcp = null } = current ?? this.#closing.get(port) ?? {};
    if (tcp !== null && check !== undefined && this.#isOf(check, dipId, header.sourcePort)) {
      tcp.receive(view, header, this.#nowMs);
      if (current !== undefined) this.#checkOutcome(current);
      else if (tcp.state !== "closing") this.#closing.delete(port);
      return;
    }
    // Reset only health check ports: hairpin flows use other ports of this address, and may outlive their NAT entries.
    if (!isInRun(HEALTH_CHECK_PORTS, port) && !isInRun(this.#ports, port)) return;
    const reset = isFragment(header.fragment) ? null : resetOf(view, header);
    if (reset !== null) this.#options.transmit(dipId as DipId, reset);
  }

  #receiveError(batch: PacketBatch, dipId: number): void {
    const quoted = this.#quoted;
    if (parseQuoted(batch.view, this.#header, quoted) !== NO_FAULT) return;
    const current = this.#attempts.get(quoted.sourcePort);
    if (current === undefined || !this.#isOf(current.check, dipId, quoted.destinationPort)) return;
    const outcome = outcomeOfError(this.#header, current.tcp !== null);
    if (outcome !== null && (current.tcp?.state ?? "opening") === "opening") this.#end(current, outcome);
  }

  #checkOutcome(current: Attempt): void {
    const { exchange, tcp, tls } = current;
    if (tcp === null || this.#attempts.get(current.port) !== current) return;
    if (tcp.state === "refused") {
      this.#end(current, { ok: false, reason: "connection refused", port: "closed" });
      return;
    }
    // A TLS record is readable only as a whole, and may be longer than `tcp` keeps.
    if (tls !== null && tcp.received.length > 0) tls.received(tcp.takeReceived());
    if (current.failure !== null) {
      this.#end(current, unfinished(current, current.failure));
      return;
    }
    const isOpen = tls === null ? tcp.state !== "opening" : current.isSecured;
    const outcome = isOpen ? exchange.judge(receivedBy(current)) : null;
    const reply = exchange.takeReply?.();
    if (reply?.length) tcp.send(reply, this.#nowMs);
    if (outcome !== null) {
      this.#end(current, answered(outcome));
      return;
    }
    if (tcp.state !== "closed") return;
    // TLS delivers decrypted bytes one event-loop turn later, so let it report the close after its last bytes.
    if (tls !== null) tls.closed();
    else this.#end(current, unfinished(current, CLOSED_WITHOUT_ANSWER));
  }

  #end(current: Attempt, outcome: HealthCheckOutcome | null): void {
    if (this.#attempts.get(current.port) !== current) return;
    this.#attempts.delete(current.port);
    current.tls?.end();
    const { tcp, check, port } = current;
    tcp?.close(this.#nowMs);
    if (tcp?.state === "closing") this.#closing.set(port, { check, tcp });
    if (outcome !== null) current.finished(outcome);
  }

  /** Returns an unused source port, or null if all are in use. */
  #freePort(ports: PortRun): number | null {
    if (ports !== HEALTH_CHECK_PORTS) this.#ports = ports;
    for (let left = ports.count; left > 0; left--) {
      const port = ports.first + (++this.#nextPort % ports.count);
      if (!this.#attempts.has(port) && !this.#closing.has(port)) return port;
    }
    return null;
  }
}

const receivedBy = ({ tcp, tls, plain }: Attempt): Uint8Array => (tls === null && tcp !== null ? tcp.received : plain);

const answered = (outcome: CheckOutcome): HealthCheckOutcome => (outcome.ok ? outcome : { ...outcome, port: "open" });

/** Outcome for a connection that has ended before its response could be evaluated. */
function unfinished(current: Attempt, reason: string): HealthCheckOutcome {
  const { protocol, expectText } = current.check;
  // MySQL and Redis frame their responses, so this response is incomplete rather than a negative one.
  if (HEALTH_CHECK_PROTOCOLS[protocol].uses.includes("login")) return answered(unasked(reason));
  const lacksText = expectText !== undefined && receivedBy(current).length > 0;
  return { ok: false, reason: lacksText ? lackOf(expectText) : reason, port: "open" };
}

function timeoutOutcome(current: Attempt): HealthCheckOutcome {
  const { tcp, tls, isSecured } = current;
  if (tcp === null) return { ok: false, reason: "no reply to a datagram" };
  if (tcp.state === "opening") return { ok: false, reason: "timed out: no answer to SYN" };
  const isInHandshake = tls !== null && !isSecured;
  return unfinished(current, isInHandshake ? "timed out in the TLS handshake" : "timed out: connected, but no answer");
}
