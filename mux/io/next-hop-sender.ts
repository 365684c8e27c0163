/** Sends the packets of a MUX's process to the next hops that the programs in the kernel use, too. */
import type { IpAddress } from "../../lib/core/brands.js";
import { mixWords } from "../../lib/dataplane/flow-hash.js";
import type { PacketBatch } from "../../lib/dataplane/packet-batch.js";
import { type HopTable, HOP_KIND } from "../kernel/hop-table.js";
import { Exits } from "../kernel/ports/exits.js";
import { addressWords, formatWords } from "../../lib/packet/address-words.js";
import { MAPPED_WORD } from "../../lib/packet/header.js";
import {
  IPV4_DESTINATION,
  IPV4_HEADER_BYTES,
  IPV4_PROTOCOL,
  IPV4_SOURCE,
  PROTOCOL_UDP,
} from "../../lib/packet/ipv4.js";
import { IPV6_DESTINATION, IPV6_HEADER_BYTES, IPV6_NEXT_HEADER, IPV6_SOURCE } from "../../lib/packet/ipv6.js";
import { UDP_DESTINATION_PORT } from "../../lib/packet/udp.js";
import { NO_ROUTE } from "../dataplane/offload/kernel-tables.js";
import { PEER_PORT } from "../peers/peer-message.js";
import type { Routes } from "./routes.js";

export interface PacketSenderOptions {
  readonly routes: Routes;
  readonly table: HopTable;
  /** Sources of the MUX's own packets. All others are answers in the name of a VIP. */
  readonly own: readonly IpAddress[];
  readonly isVip: (address: IpAddress) => boolean;
}

export class NextHopSender {
  /** Number of packets dropped because they had no next hop, or because the interface was gone. */
  unrouted = 0;
  /** VIPs served at other interfaces. The kernel routes their answers: the uplink's routers may lack a route. */
  vipsElsewhere: ReadonlySet<IpAddress> = new Set();
  readonly #options: PacketSenderOptions;
  readonly #own: readonly Int32Array[];
  readonly #exits = new Exits();

  constructor(options: PacketSenderOptions) {
    this.#options = options;
    this.#own = options.own.map((address) => addressWords(address)!); // an IpAddress always parses
  }

  /** Packets that the kernel has refused to send. */
  get unsent(): number {
    return this.#exits.unsent;
  }

  /** `link`: index of the MUX's interface; 0: it is gone. */
  send(batch: PacketBatch, link: number): void {
    const { table, routes } = this.#options;
    const { view, offsets, lengths, count } = batch;
    const exits = this.#exits;
    for (let index = 0; index < count; index++) {
      const offset = offsets[index]!; // index < count
      const at = table.hopAt(this.#routeOf(view, offset), hashOf(view, offset, lengths[index]!));
      const kind = table.kindAt(at);
      if (link === 0 || kind === HOP_KIND.none) this.unrouted++;
      else if (kind === HOP_KIND.own) exits.byInterface(batch, index, table.view, at, link);
      else if (kind === HOP_KIND.other) exits.byInterface(batch, index, table.view, at, table.interfaceAt(at));
      else if (kind === HOP_KIND.agent) exits.toAgent(batch, index, table.view, at, link);
      else {
        const vip = this.#vipElsewhere(view, offset);
        exits.byStack(batch, index, vip && routes.sourceFor(vip));
      }
    }
  }

  close(): void {
    this.#exits.close();
  }

  /** Returns the packet's route in the hop table. `NO_ROUTE` sends it through the kernel's IP stack. */
  #routeOf(view: DataView, offset: number): number {
    const { routes, isVip } = this.#options;
    const isIpv6 = view.getUint8(offset) >>> 4 === 6;
    const a = isIpv6 ? view.getInt32(offset + IPV6_DESTINATION) : 0;
    const b = isIpv6 ? view.getInt32(offset + IPV6_DESTINATION + 4) : 0;
    const c = isIpv6 ? view.getInt32(offset + IPV6_DESTINATION + 8) : MAPPED_WORD;
    const d = view.getInt32(offset + (isIpv6 ? IPV6_DESTINATION + 12 : IPV4_DESTINATION));
    if (!isIpv6 && isToItself(view, offset)) return routes.toVips(false);
    const route = routes.find(a, b, c, d);
    routes.use(route);
    if (route !== NO_ROUTE) return route;
    const address = formatWords(a, b, c, d);
    if (this.#isOwn(view, offset, isIpv6))
      return isVip(address) ? routes.toVips(isIpv6) : routes.add(a, b, c, d, isIpv6);
    const isForKernel = this.#vipElsewhere(view, offset) !== null || (routes.isNeighbour(address) && !isVip(address));
    return isForKernel ? NO_ROUTE : routes.toClients(isIpv6);
  }

  /** Returns the source of the packet if that is one of `vipsElsewhere`. */
  #vipElsewhere(view: DataView, offset: number): IpAddress | null {
    if (this.vipsElsewhere.size === 0) return null;
    const at = offset + IPV6_SOURCE;
    const isIpv6 = view.getUint8(offset) >>> 4 === 6;
    if (this.#isOwn(view, offset, isIpv6)) return null;
    const source = isIpv6
      ? formatWords(view.getInt32(at), view.getInt32(at + 4), view.getInt32(at + 8), view.getInt32(at + 12))
      : formatWords(0, 0, MAPPED_WORD, view.getInt32(offset + IPV4_SOURCE));
    return this.vipsElsewhere.has(source) ? source : null;
  }

  #isOwn(view: DataView, offset: number, isIpv6: boolean): boolean {
    for (const own of this.#own) {
      if (!isIpv6 && own[2] === MAPPED_WORD && own[3] === view.getInt32(offset + IPV4_SOURCE)) return true;
      let word = 0;
      while (isIpv6 && word < 4 && own[word] === view.getInt32(offset + IPV6_SOURCE + word * 4)) word++;
      if (word === 4) return true;
    }
    return false;
  }
}

/** True for the message by which the path test finds out whether the router sends packets back at all. */
const isToItself = (view: DataView, offset: number): boolean =>
  view.getInt32(offset + IPV4_SOURCE) === view.getInt32(offset + IPV4_DESTINATION) &&
  view.getUint8(offset + IPV4_PROTOCOL) === PROTOCOL_UDP &&
  view.getUint16(offset + IPV4_HEADER_BYTES + UDP_DESTINATION_PORT) === PEER_PORT;

/**
 * Returns a number that is the same for all packets of a flow. A UDP source port and an IPv6 flow label have the low
 * bits of the flow hash, so these packets take the hop that the programs choose.
 */
function hashOf(view: DataView, offset: number, length: number): number {
  if (view.getUint8(offset) >>> 4 === 6)
    return view.getUint16(offset + (view.getUint8(offset + IPV6_NEXT_HEADER) === PROTOCOL_UDP ? IPV6_HEADER_BYTES : 2));
  const inner = offset + IPV4_HEADER_BYTES;
  if (view.getUint8(offset + IPV4_PROTOCOL) === PROTOCOL_UDP) return view.getUint16(inner);
  const isInnerIpv6 = view.getUint8(inner) >>> 4 === 6;
  const ports = inner + (isInnerIpv6 ? IPV6_HEADER_BYTES : IPV4_HEADER_BYTES);
  if (ports + 4 > offset + length) return 0;
  return mixWords(view.getInt32(inner + (isInnerIpv6 ? IPV6_SOURCE + 12 : IPV4_SOURCE)), view.getInt32(ports), 0, 0);
}
