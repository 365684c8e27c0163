/**
 * Handles ICMP errors about packets that this MUX encapsulated. Routers send them to the outer source, which is the
 * MUX. The MUX learns path MTUs from them (`lib/dataplane/path-mtu.ts`) and ignores other errors, because the Managers
 * decide whether a host is reachable.
 */
import { DROP } from "../../lib/dataplane/drop-reasons.js";
import { DISTRIBUTION_FIVE_TUPLE } from "../../lib/dataplane/flow-hash.js";
import type { PathMtus } from "../../lib/dataplane/path-mtu.js";
import { NO_FAULT } from "../../lib/packet/fault.js";
import { createPacketHeader, type PacketHeader } from "../../lib/packet/header.js";
import { isTooBig, parseIcmp } from "../../lib/packet/icmp.js";
import { isFragment, PROTOCOL_TCP, PROTOCOL_UDP } from "../../lib/packet/ipv4.js";
import { parseInTunnel } from "../../lib/packet/quoted.js";
import type { MuxTables } from "./tables.js";

const FLOW_LABEL_MASK = 0xf_ffff;

export class MuxTunnelErrors {
  readonly #tables: MuxTables;
  readonly #paths: PathMtus;
  readonly #quoted = createPacketHeader();
  readonly #inner = createPacketHeader();

  constructor(tables: MuxTables, paths: PathMtus) {
    this.#tables = tables;
    this.#paths = paths;
  }

  /** Handles the ICMP packet in `header`, which is for this MUX. Returns `NO_FAULT` if it was accepted. */
  take(view: DataView, header: PacketHeader, now: number): number {
    const quoted = this.#quoted;
    if (parseIcmp(view, header) !== NO_FAULT || !isTooBig(header)) return DROP.no_vip;
    const fault = this.#paths.read(view, header, quoted);
    if (fault !== NO_FAULT) return fault;
    return this.#hasOwnHash(view) ? this.#paths.learn(view, header, quoted, now) : DROP.path_mtu_unmatched;
  }

  /**
   * True if the quoted outer header has the hash of the inner flow, as proof that this MUX sent the packet: others do
   * not know the hash key. IPv6 packets have the hash in their flow label, and routers quote enough of them (RFC 4443
   * §3.2). IPv4 packets have no hash, so their errors are accepted without this proof.
   */
  #hasOwnHash(view: DataView): boolean {
    const quoted = this.#quoted;
    if (quoted.family === 4) return true;
    const inner = this.#inner;
    const isFlow = parseInTunnel(view, quoted, inner) === NO_FAULT && !isFragment(inner.fragment);
    const { protocol } = inner;
    if (!isFlow || (protocol !== PROTOCOL_TCP && protocol !== PROTOCOL_UDP)) return false;
    const ports = (inner.sourcePort << 16) | inner.destinationPort;
    // packets are processed only with a hash key
    const hash = this.#tables.hasher!.header(inner, ports, protocol, DISTRIBUTION_FIVE_TUPLE);
    return (view.getInt32(quoted.offset) & FLOW_LABEL_MASK) === (hash & FLOW_LABEL_MASK);
  }
}
