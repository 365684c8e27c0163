/**
 * A host for tests that run over IPv4 and IPv6. Tests speak IPv4. For IPv6, the address a.b.c.d stands for
 * fd00::a.b.c.d, in items, in packets, and in what comes out.
 */
import { parseIpv4 } from "../../../lib/core/address.js";
import type { IpAddress } from "../../../lib/core/brands.js";
import type { HostItem } from "../../../lib/dataplane/host-items.js";
import { addressWords, formatWords } from "../../../lib/packet/address-words.js";
import { buildIpv6Packet } from "../../../lib/packet/build.js";
import { checksum } from "../../../lib/packet/checksum.js";
import { writeIpv4Header } from "../../../lib/packet/ipv4.js";
import type { AddressWords } from "../../../lib/packet/ipv6.js";
import { address, read } from "../../packet/packet-kit.js";
import { AgentBench, DIP, MUX, type Sent } from "./agent-kit.js";

export type Family = 4 | 6;
export const FAMILIES: readonly Family[] = [4, 6];

const PREFIX = 0xfd00_0000 | 0;
const wordsOf = (ipv4: string): AddressWords => [PREFIX, 0, 0, address(ipv4) | 0];
const ipv6Of = (ipv4: string): IpAddress => formatWords(PREFIX, 0, 0, address(ipv4) | 0);

function itemOverIpv6(item: HostItem): HostItem {
  if (item.kind === "mux") return { ...item, addressIpv6: ipv6Of(item.address) };
  const text = JSON.stringify(item).replace(/(\d+\.\d+\.\d+\.\d+)(?:\/(\d+))?/g, (_, ipv4: string, bits?: string) =>
    bits === undefined ? ipv6Of(ipv4) : `${ipv6Of(ipv4)}/${96 + Number(bits)}`,
  );
  return JSON.parse(text) as HostItem;
}

/** Type and code of an ICMP message in both families. */
export type IcmpKind = Readonly<Record<Family, readonly [number, number]>>;

export class EitherHost {
  bench: AgentBench;
  readonly #family: Family;
  readonly #items: readonly HostItem[];

  constructor(family: Family, items: readonly HostItem[]) {
    this.#family = family;
    this.#items = family === 4 ? items : items.map(itemOverIpv6);
    this.bench = new AgentBench(this.#items);
  }

  /** The next process of the agent has the rules, and with `hasCopy` the flows. */
  restart(hasCopy: boolean): void {
    const before = this.bench.agent;
    before.inheritFlows(new Uint8Array(0), 1);
    const part = before.copyFlows(this.bench.nowMs, true)!;
    const file = new Uint8Array(hasCopy ? part.offset + part.bytes.length : 0);
    if (hasCopy) file.set(part.bytes, part.offset);
    this.bench = new AgentBench([]);
    const { agent } = this.bench;
    agent.inheritFlows(file, 1);
    agent.restarted();
    agent.tables.apply({ kind: "snapshot", items: this.#items }, agent.tables.index());
    this.bench.elapse(20);
  }

  /** Returns an IPv4 packet of TCP or UDP in this family. `destination`: an address of this family instead. */
  packet(ipv4: Uint8Array, ends: { readonly source?: string; readonly destination?: string } = {}): Uint8Array {
    if (ipv4[0]! >> 4 !== 4 || this.#family === 4) return ipv4;
    const { source, destination, protocol, body } = read(ipv4);
    return this.#ip(ends.source ?? source, ends.destination ?? destination, protocol, body);
  }

  /** Returns an ICMP error of `from` about a packet. */
  error(kind: IcmpKind, from: string, about: Uint8Array): Uint8Array {
    const body = Uint8Array.of(...kind[this.#family], 0, 0, 0, 0, 5, 0, ...this.packet(about));
    if (this.#family === 6) return this.#ip(from, read(about).source, 58, body);
    const bytes = new Uint8Array(20 + body.length);
    const view = new DataView(bytes.buffer);
    const ends = { source: address(from), destination: address(read(about).source) };
    writeIpv4Header(view, 0, { ...ends, protocol: 1, totalBytes: bytes.length });
    bytes.set(body, 20);
    view.setUint16(22, checksum(view, 20, body.length));
    return bytes;
  }

  fromMux(packet: Uint8Array): readonly string[] {
    if (this.#family === 4) return seen(this.bench.fromMux(packet));
    return seen(this.bench.wire(this.#ip(MUX, DIP, 41, this.packet(packet))));
  }

  fromNetwork(packet: Uint8Array): readonly string[] {
    return seen(this.bench.wire(this.packet(packet)));
  }

  fromBackend(packet: Uint8Array): readonly string[] {
    return seen(this.bench.fromBackend(this.packet(packet)));
  }

  /** Lets time pass with a tick per second, and returns what the host sends by itself. */
  pass(seconds: number): readonly string[] {
    return Array.from({ length: seconds }, () => seen(this.bench.elapse(1_000))).flat();
  }

  get flowCount(): number {
    return this.bench.agent.telemetry.gauges().flows;
  }

  #ip(from: string, to: string, protocol: number, body: Uint8Array): Uint8Array {
    const words = (text: string): AddressWords =>
      parseIpv4(text) === null ? ([...addressWords(text)!] as unknown as AddressWords) : wordsOf(text);
    return buildIpv6Packet({ source: words(from), destination: words(to), protocol, body });
  }
}

/** Texts such as "10.0.0.1:80 > 10.0.0.9:50000 SA", those to the backend first. */
const seen = ({ toBackend, toWire }: Sent): readonly string[] =>
  [...toBackend, ...toWire].map((packet) => {
    const { flow, flags } = read(packet);
    const ipv4 = flow.replace(/\[?(fd00::[\da-f]+:[\da-f]+)\]?/g, (_, ipv6: string) =>
      formatWords(0, 0, 0xffff, addressWords(ipv6)![3]!),
    );
    return `${ipv4} ${flags}`.trim();
  });
