/**
 * The packet path of a MUX on a real interface: data plane, programs and tap device, without Managers and
 * announcer. The test is at the other end of the cable, where it writes and reads whole Ethernet frames. Everything is
 * in the test's own network namespace.
 *
 *     test --frames-- far ======== eth0, 10.9.0.2 -- MUX
 */
import { openSync } from "node:fs";
import type { IpAddress, LogIndex } from "../../lib/core/brands.js";
import { MUX_LAYOUT } from "../../lib/dataplane/layouts.js";
import type { MuxChange, MuxItem } from "../../lib/dataplane/mux-items.js";
import { PacketBatch } from "../../lib/dataplane/packet-batch.js";
import { attachXdp, BpfObject } from "../../lib/linux/bpf/bpf.js";
import { MINIMAL_OBJECT } from "../bench/xdp/minimal.js";
import { hookKind } from "../../lib/linux/bpf/tc-hook.js";
import { HostNetwork } from "../../lib/linux/network/host-network.js";
import {
  bind,
  checked,
  close,
  ifNameToIndex,
  ioctl,
  MSG_DONTWAIT,
  recvfrom,
  sendto,
  socket,
} from "../../lib/linux/system.js";
import { XdpIo } from "../../mux/io/xdp-io.js";
import type { XdpIoConfig } from "../../mux/config.js";
import { createMuxDataplane, type MuxDataplane } from "../../mux/dataplane/mux-dataplane.js";
import type { Log, LogFields } from "../../lib/runtime/env.js";
import { nodeClock } from "../../lib/runtime/node/clock.js";
import { ip } from "../kit/own-network.js";
import { SMALL_LAYOUT } from "../mux/dataplane/mux-kit.js";

export const ROUTER_MAC = Uint8Array.of(2, 0, 0, 0, 0, 1);
export const MUX_MAC = Uint8Array.of(2, 0, 0, 0, 0, 2);
const macText = (mac: Uint8Array): string =>
  Buffer.from(mac)
    .toString("hex")
    .replace(/..(?!$)/g, "$&:");

const TUNSETIFF = 0x4004_54ca;
const IFF_TUN_WITHOUT_HEADER = 0x1001;
const AF_PACKET = 17;
const SOCK_RAW = 3;
const ETH_P_ALL = 0x0003;
/** Offset of `sll_pkttype` in struct sockaddr_ll. */
const PACKET_TYPE_AT = 10;
const PACKET_OUTGOING = 4;

export interface CableOptions {
  readonly queues?: number;
  readonly mtuBytes?: number;
}

/** Creates the cable. Its far end has no address, so only the test answers there. */
export function makeCable({ queues = 1, mtuBytes = 1_500 }: CableOptions = {}): void {
  const count = `numrxqueues ${queues} numtxqueues ${queues}`;
  ip(
    `link add eth0 address ${macText(MUX_MAC)} mtu ${mtuBytes} ${count} type veth peer name far address ${macText(ROUTER_MAC)} mtu ${mtuBytes} ${count}`,
  );
  ip("link set eth0 up");
  ip("link set far up");
  ip("address add 10.9.0.2/24 dev eth0");
  ip("address add fd00:9::2/64 dev eth0 nodad");
}

/** Adds default routes, and the router's hardware address as an ARP reply would. */
export function addRouter(name = "eth0", mac: Uint8Array = ROUTER_MAC): void {
  for (const router of ["10.9.0.1", "fd00:9::1"]) {
    ip(`neigh replace ${router} lladdr ${macText(mac)} nud permanent dev ${name}`);
    ip(`route replace ${router.includes(":") ? "::" : "0.0.0.0"}/0 via ${router} dev ${name} onlink`);
  }
}

/** Adds a neighbour whose hardware address ends with this byte. */
export function addNeighbour(address: string, lastByte: number, name = "eth0"): void {
  ip(`neigh replace ${address} lladdr ${macText(Uint8Array.of(2, 0, 0, 0, 0, lastByte))} nud permanent dev ${name}`);
}

/** Creates a TUN interface, and keeps it open so that it has a carrier. */
export function openTun(name: string): { close(): void } {
  const fd = openSync("/dev/net/tun", "r+");
  const request = Buffer.alloc(40); // struct ifreq
  request.write(name);
  request.writeUInt16LE(IFF_TUN_WITHOUT_HEADER, 16);
  checked("TUNSETIFF", ioctl(fd, TUNSETIFF, request));
  ip(`link set ${name} up`);
  return { close: () => void close(fd) };
}

/** The far end of the cable: sends and receives whole frames. */
export class Wire {
  readonly #fd: number;
  readonly #frame = new Uint8Array(65_536);
  /**
   * Passes every packet. A veth interface accepts frames of XDP_TX only if the other end has an XDP program, or GRO.
   */
  readonly #program = new BpfObject(MINIMAL_OBJECT, Uint32Array.of(0));
  readonly #detach: () => void;

  /** `takesXdp`: the other end may send with native XDP. */
  constructor(interfaceName = "far", takesXdp = true) {
    this.#fd = checked("socket AF_PACKET", socket(AF_PACKET, SOCK_RAW, 0));
    const address = new DataView(new ArrayBuffer(20)); // struct sockaddr_ll
    address.setUint16(0, AF_PACKET, true);
    address.setUint16(2, ETH_P_ALL);
    address.setUint32(4, ifNameToIndex(interfaceName), true);
    checked("bind AF_PACKET", bind(this.#fd, address, 20));
    this.#detach = takesXdp ? attachXdp(this.#program.program("take"), interfaceName).detach : () => undefined;
  }

  send(packet: Uint8Array, from: Uint8Array = ROUTER_MAC, tag: readonly number[] = [], to = MUX_MAC): void {
    const type = packet[0]! >> 4 === 4 ? [0x08, 0x00] : [0x86, 0xdd];
    this.sendFrame(Uint8Array.of(...to, ...from, ...tag, ...type, ...packet));
  }

  sendFrame(frame: Uint8Array): void {
    checked("send", sendto(this.#fd, frame, frame.length, 0, null, 0));
  }

  /** Returns the IP frames to the router that have arrived since the last call. */
  receive(): Uint8Array[] {
    return this.receiveAll().filter((frame) => {
      const isIp = (frame[12] === 8 && frame[13] === 0) || (frame[12] === 0x86 && frame[13] === 0xdd);
      return isIp && (frame[0]! & 1) === 0;
    });
  }

  /** Returns the frames of any kind that have arrived since the last call. */
  receiveAll(): Uint8Array[] {
    const frames: Uint8Array[] = [];
    const from = new Uint8Array(20);
    for (;;) {
      const length = recvfrom(this.#fd, this.#frame, this.#frame.length, MSG_DONTWAIT, from, Uint32Array.of(20));
      if (length < 0) return frames;
      if (from[PACKET_TYPE_AT] !== PACKET_OUTGOING) frames.push(this.#frame.slice(0, length));
    }
  }

  close(): void {
    this.#detach();
    this.#program.close();
    close(this.#fd);
  }
}

export class MuxOnCable {
  readonly io: XdpIo;
  readonly dataplane: MuxDataplane;
  /** Log events of levels "warn" and "error", with their fields. */
  readonly problems: string[] = [];
  /** While true it does not tick, as in a process that is late. */
  isLate = false;
  hasLateAgents = false;
  /** Number of packets that the process has read from its tap device. */
  packetsRead = 0;
  #index = 0;
  readonly #ticking: NodeJS.Timeout;

  constructor(items: readonly MuxItem[], config: Partial<XdpIoConfig> = {}, hooks = hookKind()) {
    const write = (event: string, fields?: LogFields): void =>
      void this.problems.push(`${event} ${JSON.stringify(fields ?? {})}`);
    const log: Log = { debug: () => {}, info: () => {}, warn: write, error: write, with: () => log };
    const layout = { ...MUX_LAYOUT, ...SMALL_LAYOUT, snatRanges: 4_096 };
    const address = "10.9.0.2" as IpAddress;
    const addressIpv6 = "fd00:9::2" as IpAddress;
    const io: XdpIoConfig = {
      kind: "xdp",
      interface: "eth0",
      ownAddress: address,
      ownAddressIpv6: addressIpv6,
      router: "10.9.0.1" as IpAddress,
      routerIpv6: "fd00:9::1" as IpAddress,
      mtuBytes: 1_500,
      fast: true,
      hook: "xdp",
      ...config,
    };
    this.io = new XdpIo(io, { clock: nodeClock, log, address, addressIpv6, layout, hooks });
    this.dataplane = createMuxDataplane({
      address,
      addressIpv6,
      layout,
      fabricMtuBytes: io.mtuBytes,
      ...(this.io.kernel === null ? {} : { kernel: this.io.kernel, routes: this.io.routes }),
    });
    this.io.serve(this.dataplane);
    this.dataplane.tables.apply({ kind: "snapshot", items }, ++this.#index as LogIndex);
    this.io.take(items.flatMap((item) => (item.kind === "vip" ? [item.address] : [])));
    const out = new PacketBatch({ packets: 1_024 });
    const flush = (): void => {
      if (out.count > 0) this.io.send(out);
      out.clear();
    };
    void this.io.start((batch) => {
      this.packetsRead += batch.count;
      this.dataplane.process(batch, nodeClock.nowMs(), out);
      flush();
    });
    this.#ticking = setInterval(() => {
      if (this.isLate) return;
      this.dataplane.tick(nodeClock.nowMs(), out);
      this.io.tick(this.hasLateAgents);
      flush();
    }, 20);
  }

  change(...changes: readonly MuxChange[]): void {
    this.dataplane.tables.apply({ kind: "changes", changes }, ++this.#index as LogIndex);
  }

  stop(): void {
    clearInterval(this.#ticking);
    this.io.stop();
  }
}

/** Removes the cable and everything that the process knows about it. */
export function removeCable(): void {
  HostNetwork.shared.close();
  ip("link del eth0");
}
