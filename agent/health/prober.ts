/**
 * [pure] Executes probes with packets of the host itself, which go to the machine's virtual network card. A probe thus
 * has the same path as traffic, needs no address in the tenant's network, and works if tenants have the same addresses.
 *
 * The source address is the one of `PROBE_SOURCES` with the machine's family, which never appears on a wire. Each
 * attempt has its own port and connection, because a kept connection would hide that a service is draining.
 *
 *     start --> packets --> machine --> packets --> receive --> outcome
 *
 * This file has the transports: TCP, TLS and UDP. `PROBE_PROTOCOLS` says what a probe sends and accepts.
 */
import type { DipId } from "../../lib/core/brands.js";
import { joined } from "../../lib/core/bytes.js";
import { PROBE_PROTOCOLS } from "../../lib/core/probe-protocols.js";
import { type Exchange, exchangeOf } from "./exchanges.js";
import type { Random } from "../../lib/core/random.js";
import type { HostProbeItem } from "../../lib/dataplane/host-items.js";
import type { PacketBatch } from "../../lib/dataplane/packet-batch.js";
import { addressWords, isIpv4Words } from "../../lib/packet/address-words.js";
import { NO_FAULT } from "../../lib/packet/fault.js";
import type { PacketHeader } from "../../lib/packet/header.js";
import { createPacketHeader, PROTOCOL_TCP, PROTOCOL_UDP } from "../../lib/packet/ipv4.js";
import { isIcmp, parseIpPacket } from "../../lib/packet/parse.js";
import { parseQuoted } from "../../lib/packet/quoted.js";
import type { ProbeOutcome } from "./monitor.js";
import { TcpAttempt } from "./tcp-attempt.js";
import { PROBE_SOURCES } from "../dataplane/reserved.js";
import { buildDatagram } from "../dataplane/segment.js";

/** Input and output of an encrypted connection, see `tls-session.ts`. */
export interface TlsSession {
  /** Handles encrypted bytes from the machine. */
  received(bytes: Uint8Array): void;
  /** Call it when the machine has closed the connection, after its last bytes. */
  closed(): void;
  send(bytes: Uint8Array): void;
  end(): void;
}

export interface TlsEvents {
  /** Sends encrypted bytes to the machine. */
  transmit(bytes: Uint8Array): void;
  secured(): void;
  plain(bytes: Uint8Array): void;
  failed(reason: string): void;
}

export interface ProberOptions {
  readonly random: Random;
  /** Sends a packet to the machine of a DIP. */
  readonly transmit: (dipId: DipId, packet: Uint8Array) => void;
  readonly finished: (probe: HostProbeItem, attempt: number, outcome: ProbeOutcome) => void;
  readonly openTls: (serverName: string | null, events: TlsEvents) => TlsSession;
}

interface Attempt {
  readonly probe: HostProbeItem;
  readonly exchange: Exchange;
  readonly attempt: number;
  readonly port: number;
  readonly deadlineMs: number;
  readonly tcp: TcpAttempt | null;
  readonly tls: TlsSession | null;
  plain: Uint8Array;
  isSecured: boolean;
  failure: string | null;
}

const PORT_FIRST = 1_024;
const PORTS = 65_536 - PORT_FIRST;

/** True for "destination unreachable" in both families, with any code. */
const isPortUnreachable = ({ family, icmpType }: PacketHeader): boolean => icmpType === (family === 6 ? 1 : 3);

export class Prober {
  readonly #options: ProberOptions;
  readonly #attempts = new Map<number, Attempt>();
  readonly #header = createPacketHeader();
  readonly #quoted = createPacketHeader();
  #nextPort: number;

  constructor(options: ProberOptions) {
    this.#options = options;
    this.#nextPort = options.random.below(PORTS);
  }

  start(probe: HostProbeItem, attempt: number, address: string, nowMs: number): void {
    const { random, transmit, openTls } = this.#options;
    const destination = addressWords(address);
    if (destination === null || this.#attempts.size >= PORTS) {
      this.#options.finished(probe, attempt, { ok: false, reason: "this host has too many probes under way" });
      return;
    }
    const [a, b, c] = destination as unknown as readonly [number, number, number];
    // both are valid addresses
    const source = addressWords(isIpv4Words(a, b, c) ? PROBE_SOURCES.ipv4 : PROBE_SOURCES.ipv6)!;
    const port = this.#freePort();
    const path = { source, sourcePort: port, destination, destinationPort: probe.port };
    const send = (packet: Uint8Array): void => transmit(probe.dipId, packet);
    const deadlineMs = nowMs + probe.timeoutSeconds * 1_000;
    const exchange = exchangeOf(probe, address);
    const { request } = exchange;
    const { transport } = PROBE_PROTOCOLS[probe.protocol];
    let tcp: TcpAttempt | null = null;
    if (transport === "udp") send(buildDatagram({ ...path, payload: request }));
    else tcp = new TcpAttempt(path, random.below(0x1_0000_0000), send, nowMs);
    const tls =
      transport === "tls"
        ? openTls(probe.host ?? null, {
            transmit: (bytes) => tcp?.send(bytes, nowMs),
            secured: () => {
              current.isSecured = true;
              current.tls?.send(request);
              this.#checkOutcome(current);
            },
            plain: (bytes) => {
              current.plain = joined([current.plain, bytes]);
              this.#checkOutcome(current);
            },
            failed: (reason) => {
              current.failure ??= reason;
              this.#checkOutcome(current);
            },
          })
        : null;
    const current: Attempt = {
      probe,
      exchange,
      attempt,
      port,
      deadlineMs,
      tcp,
      tls,
      plain: new Uint8Array(0),
      isSecured: false,
      failure: null,
    };
    if (tls === null) tcp?.send(request, nowMs);
    this.#attempts.set(port, current);
  }

  /** Handles a packet that the machine of `dipId` sent to the source address of probes. */
  receive(batch: PacketBatch, index: number, dipId: number, nowMs: number): void {
    const header = this.#header;
    if (parseIpPacket(batch.view, batch.offsets[index]!, batch.lengths[index]!, header) !== NO_FAULT) return;
    if (isIcmp(header)) {
      this.#receiveError(batch, dipId);
      return;
    }
    const current = this.#attempts.get(header.destinationPort);
    if (current?.probe.dipId !== dipId || current.probe.port !== header.sourcePort) return;
    if (header.protocol === PROTOCOL_TCP && current.tcp !== null) {
      current.tcp.receive(batch.view, header, nowMs);
      this.#checkOutcome(current);
    } else if (header.protocol === PROTOCOL_UDP && current.tcp === null) {
      const payload = batch.arena.subarray(header.payloadOffset, header.offset + header.totalBytes);
      const outcome = current.exchange.judge(payload);
      if (outcome !== null) this.#end(current, outcome);
    }
  }

  tick(nowMs: number): void {
    for (const current of this.#attempts.values()) {
      if (nowMs >= current.deadlineMs) this.#end(current, { ok: false, reason: timeoutReason(current) });
      else current.tcp?.tick(nowMs);
    }
  }

  stop(): void {
    for (const current of this.#attempts.values()) current.tls?.end();
    this.#attempts.clear();
  }

  /** Handles the ICMP error of a machine that has no service on the UDP port. */
  #receiveError(batch: PacketBatch, dipId: number): void {
    const header = this.#header;
    if (!isPortUnreachable(header) || parseQuoted(batch.view, header, this.#quoted) !== NO_FAULT) return;
    const current = this.#attempts.get(this.#quoted.sourcePort);
    if (current?.probe.dipId === dipId && current.tcp === null)
      this.#end(current, { ok: false, reason: "port unreachable", port: "closed" });
  }

  #checkOutcome(current: Attempt): void {
    const { exchange, tcp, tls } = current;
    if (tcp === null || !this.#attempts.has(current.port)) return;
    if (tcp.state === "refused") {
      this.#end(current, { ok: false, reason: "connection refused", port: "closed" });
      return;
    }
    // A TLS record is readable only as a whole, and may be longer than `tcp` keeps.
    if (tls !== null && tcp.received.length > 0) tls.received(tcp.takeReceived());
    if (current.failure !== null) {
      this.#end(current, { ok: false, reason: current.failure });
      return;
    }
    const isOpen = tls === null ? tcp.state !== "opening" : current.isSecured;
    const outcome = isOpen ? exchange.judge(tls === null ? tcp.received : current.plain) : null;
    if (outcome !== null) {
      this.#end(current, outcome);
      return;
    }
    if (tcp.state !== "closed") return;
    // The session returns decrypted bytes one event-loop turn after they arrived, and fails after the last ones.
    if (tls !== null) tls.closed();
    else this.#end(current, { ok: false, reason: "closed without an answer" });
  }

  #end(current: Attempt, outcome: ProbeOutcome): void {
    if (!this.#attempts.delete(current.port)) return;
    current.tls?.end();
    current.tcp?.end();
    this.#options.finished(current.probe, current.attempt, outcome);
  }

  #freePort(): number {
    for (;;) {
      this.#nextPort = (this.#nextPort + 1) % PORTS;
      const port = PORT_FIRST + this.#nextPort;
      if (!this.#attempts.has(port)) return port;
    }
  }
}

function timeoutReason({ tcp, tls, isSecured }: Attempt): string {
  if (tcp === null) return "no reply to a datagram";
  if (tcp.state === "opening") return "timed out: no answer to SYN";
  if (tls !== null && !isSecured) return "timed out in the TLS handshake";
  return "timed out: connected, but no answer";
}
