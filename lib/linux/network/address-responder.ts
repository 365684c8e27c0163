/**
 * Answers ARP and neighbour discovery on an interface for addresses that the kernel does not have. If the interface
 * gets another MAC address or is recreated, the addresses are announced again (gratuitous ARP, unsolicited NA).
 */
import { createSocket, type Socket } from "node:dgram";
import { setTimeout as sleep } from "node:timers/promises";
import { familyOf } from "../../core/address.js";
import type { IpAddress } from "../../core/brands.js";
import {
  ETHERTYPE_ARP,
  ETHERTYPE_IPV6,
  ICMPV6_TYPE_AT,
  NEIGHBOUR_ADVERTISEMENT,
  NEIGHBOUR_SOLICITATION,
  neighbourAnnouncement,
  neighbourAnswer,
  neighbourProbe,
  type NeighbourClaim,
  type NeighbourQuestion,
  NEXT_HEADER_AT,
  readNeighbourClaim,
  readNeighbourQuestion,
  solicitedNodeGroup,
} from "../../packet/neighbour-messages.js";
import { PROTOCOL_ICMPV6 } from "../../packet/ipv4.js";
import { HostNetwork } from "./host-network.js";
import { macOf } from "./neighbour.js";
import type { Link } from "./netlink-messages.js";
import { linkOf } from "./uplink-state.js";
import { acceptOnly } from "../ports/socket-filter.js";
import { bind, checked, close, MSG_DONTWAIT, onReadable, recvfrom, sendto, socket, SystemError } from "../system.js";

// linux/if_packet.h
const AF_PACKET = 17;
const SOCK_RAW = 3;
const SOCKADDR_LL_BYTES = 20;

const FRAME_BYTES = 1_514;
/** The kernel lets a socket join some hundred multicast groups. */
const GROUPS_PER_SOCKET = 200;
/** Delays in ms of the announcements after an interface change. There are several, because one can be lost. */
const TELL_AT_MS = [0, 250, 1_000] as const;
/** Number of duplicate-address probes per address, and the time in ms to wait for a reply to each. */
const PROBES = 2;
const PROBE_MS = 300;
/** Number of probes that are sent at once. The socket's buffer holds their answers. */
const PROBES_AT_ONCE = 64;

/** eBPF programs that answer ordinary ARP and NDP requests in the kernel, even while this process is stalled. */
export interface KernelAnswers {
  answerFor(link: Link, addresses: ReadonlySet<IpAddress>): void;
}

export class AddressResponder {
  readonly #kernel: KernelAnswers | null;
  readonly #unwatch: () => void;
  #link: Link;
  #mac: Uint8Array;
  /** Empty while the interface is gone. */
  #sockets: readonly number[] = [];
  #stopWaiting: readonly (() => void)[] = [];
  #telling: readonly NodeJS.Timeout[] = [];
  readonly #buffer = new Uint8Array(FRAME_BYTES);
  #addresses: ReadonlySet<IpAddress> = new Set();
  #defended: ReadonlySet<IpAddress> = new Set();
  #held: ReadonlySet<IpAddress> = new Set();
  /** For each running `othersWith`: the MAC that has claimed each address so far, or null. */
  readonly #claims = new Set<Map<IpAddress, string | null>>();
  /** Sockets that have joined the solicited-node multicast groups of the IPv6 addresses. */
  #members: readonly Socket[] = [];
  /** The groups of `#members` as one text; null: they must be joined again. */
  #groups: string | null = "";

  /** Throws if the interface does not exist, or without CAP_NET_RAW. */
  constructor(
    interfaceName: string,
    network: Pick<HostNetwork, "view" | "watch"> = HostNetwork.shared,
    kernel: KernelAnswers | null = null,
  ) {
    this.#kernel = kernel;
    const link = network.view.linkNamed(interfaceName);
    if (link === null) throw new Error(`there is no interface ${interfaceName}`);
    this.#link = link;
    this.#mac = macOf(link.mac);
    this.#open();
    this.#unwatch = network.watch(() => this.#follow(linkOf(network.view, interfaceName, this.#link.index)));
  }

  /**
   * Answers for exactly `addresses` from now on. Duplicate-address probes (`othersWith`) are answered only for those in
   * `defended`, followed by an announcement: neighbours may have learned the prober's MAC. `held`: the addresses that
   * are not being handed over. They are announced when the kernel of a hung or killed MUX answers for them.
   */
  answerFor(addresses: readonly IpAddress[], defended = addresses, held = defended): void {
    this.#defended = new Set(defended);
    this.#held = new Set(held);
    this.#addresses = new Set(addresses);
    this.#kernel?.answerFor(this.#link, this.#addresses);
    this.#joinGroups(addresses.filter((address) => familyOf(address) === "ipv6").map(solicitedNodeGroup));
  }

  /** Sends a gratuitous ARP or unsolicited NA for each address, so that neighbours update their caches. */
  announce(addresses: readonly IpAddress[]): void {
    for (const address of addresses) this.#send(neighbourAnnouncement(address, this.#mac));
  }

  /** Sends duplicate-address probes. Resolves with the addresses that other devices have, and their MAC addresses. */
  async othersWith(addresses: readonly IpAddress[]): Promise<ReadonlyMap<IpAddress, string>> {
    const claims = new Map<IpAddress, string | null>(addresses.map((address) => [address, null]));
    this.#claims.add(claims);
    for (let round = 0; round < PROBES; round++) {
      for (const [at, address] of addresses.entries()) {
        this.#send(neighbourProbe(address, this.#mac));
        if ((at + 1) % PROBES_AT_ONCE === 0) await sleep(1);
      }
      await sleep(PROBE_MS);
    }
    this.#claims.delete(claims);
    return new Map([...claims].flatMap(([address, mac]) => (mac === null ? [] : [[address, mac]])));
  }

  close(): void {
    this.#unwatch();
    this.#kernel?.answerFor(this.#link, new Set());
    for (const timer of this.#telling) clearTimeout(timer);
    this.#closeSockets();
    for (const member of this.#members) member.close();
    this.#members = [];
  }

  #open(): void {
    const { index } = this.#link;
    this.#sockets = [openSocket(index, ETHERTYPE_ARP)];
    try {
      for (const type of [NEIGHBOUR_SOLICITATION, NEIGHBOUR_ADVERTISEMENT]) {
        const isOfType = [
          { at: NEXT_HEADER_AT, value: PROTOCOL_ICMPV6 },
          { at: ICMPV6_TYPE_AT, value: type },
        ];
        this.#sockets = [...this.#sockets, openSocket(index, ETHERTYPE_IPV6, (fd) => acceptOnly(fd, isOfType))];
      }
    } catch (caught) {
      this.#closeSockets();
      throw caught;
    }
    this.#stopWaiting = this.#sockets.map((fd) => onReadable(fd, () => this.#read(fd)));
  }

  #closeSockets(): void {
    for (const stop of this.#stopWaiting) stop();
    for (const fd of this.#sockets) close(fd);
    this.#stopWaiting = this.#sockets = [];
  }

  #follow(link: Link | null): void {
    const before = this.#link;
    if (link?.index !== before.index) this.#closeSockets();
    if (link === null) return;
    this.#link = link;
    if (this.#sockets.length > 0 && link.mac === before.mac && link.hasCarrier === before.hasCarrier) return;
    this.#mac = macOf(link.mac);
    try {
      if (this.#sockets.length === 0) this.#open();
    } catch (caught) {
      if (caught instanceof SystemError && caught.code === "ENODEV") return; // deleted again; a notification follows
      throw caught;
    }
    this.#groups = null;
    this.answerFor([...this.#addresses], [...this.#defended], [...this.#held]);
    for (const timer of this.#telling) clearTimeout(timer);
    this.#telling = TELL_AT_MS.map((delayMs) => setTimeout(() => this.announce([...this.#addresses]), delayMs));
  }

  #read(fd: number): void {
    for (;;) {
      const length = recvfrom(fd, this.#buffer, FRAME_BYTES, MSG_DONTWAIT, null, null);
      if (length <= 0) return;
      const frame = this.#buffer.subarray(0, length);
      const claim = readNeighbourClaim(frame);
      // Ignore our own MAC: a MUX loops its server's requests for VIPs back in, and so answers its own probes.
      if (claim !== null && claim.mac !== this.#link.mac) this.#claimed(claim);
      const question = readNeighbourQuestion(frame);
      if (question !== null) this.#answer(question);
    }
  }

  #claimed({ address, mac, isBroadcastAnswer }: NeighbourClaim): void {
    for (const claims of this.#claims) if (claims.has(address)) claims.set(address, mac);
    // The sender is a MUX's eBPF program without a running process, which missed our announcement (mux-neighbours.h).
    if (isBroadcastAnswer && this.#held.has(address)) this.announce([address]);
  }

  #answer(question: NeighbourQuestion): void {
    const { target, asker, askerMac } = question;
    if (!(asker === null ? this.#defended : this.#addresses).has(target)) return;
    this.#send(neighbourAnswer(question, this.#mac));
    // IPv6 needs no announcement: the reply to a probe is multicast to all nodes.
    if (asker === null && familyOf(target) === "ipv4" && Buffer.compare(askerMac, this.#mac) !== 0)
      this.announce([target]);
  }

  /** A frame that cannot be sent is lost; the neighbour asks again. */
  #send(frame: Uint8Array): void {
    const [fd] = this.#sockets;
    if (fd !== undefined) sendto(fd, frame, frame.length, MSG_DONTWAIT, null, 0);
  }

  /** Joins these solicited-node groups. NICs and switches deliver neighbour solicitations only to group members. */
  #joinGroups(wanted: readonly IpAddress[]): void {
    const groups = [...new Set(wanted)].sort();
    if (groups.join() === this.#groups) return;
    this.#groups = groups.join();
    const before = this.#members;
    const count = Math.ceil(groups.length / GROUPS_PER_SOCKET);
    this.#members = Array.from({ length: count }, (_, at) => {
      const member = createSocket({ type: "udp6", reuseAddr: true });
      member.on("error", () => undefined); // solicitations to all nodes still arrive
      member.bind(0, () => {
        for (const group of groups.slice(at * GROUPS_PER_SOCKET, (at + 1) * GROUPS_PER_SOCKET))
          this.#join(member, group);
        for (const old of at === 0 ? before : []) old.close();
      });
      return member.unref();
    });
    if (count === 0) for (const old of before) old.close();
  }

  #join(member: Socket, group: IpAddress): void {
    try {
      member.addMembership(group, `::%${this.#link.name}`);
    } catch {
      // The interface has lost IPv6. Its NIC passes on all groups, or none.
    }
  }
}

function openSocket(interfaceIndex: number, protocol: number, prepare: (fd: number) => void = () => undefined): number {
  // Protocol 0 receives nothing until the filter is in place and `bind` names the protocol.
  const fd = checked("socket AF_PACKET", socket(AF_PACKET, SOCK_RAW, 0));
  try {
    prepare(fd);
    const address = new DataView(new ArrayBuffer(SOCKADDR_LL_BYTES));
    address.setUint16(0, AF_PACKET, true);
    address.setUint16(2, protocol);
    address.setUint32(4, interfaceIndex, true);
    checked(`bind AF_PACKET to interface ${interfaceIndex}`, bind(fd, address, SOCKADDR_LL_BYTES));
    return fd;
  } catch (caught) {
    close(fd);
    throw caught;
  }
}
