/**
 * Tests whether packets to each VIP reach a MUX. The MUX sends test packets to the VIPs through its router.
 *
 *     this MUX --test, to VIP:46803--> router --as for clients' packets--> any MUX --receipt--> this MUX
 *     this MUX --control, to its own address--> router --> this MUX
 *
 * (T1) The test comes after the announcement, because without a route no test packet could arrive.
 * (T2) The router may choose any MUX, and always the same one. That MUX confirms the arrival with a receipt.
 * (T3) A failed test is reported, and the routes stay. Otherwise a filter on the router could take down the whole pool.
 * (T4) Some routers send no packet back to the network that it came from. Lost tests therefore count only if a test or
 *      a control packet has come back at some time.
 * (T5) Packets of clients prove the path, too.
 * (T6) While tests of other VIPs arrive, a lost one is no fault of the MUX, which stays ready.
 */
import { familyOf, type AddressFamily } from "../../lib/core/address.js";
import type { IpAddress } from "../../lib/core/brands.js";
import type { Random } from "../../lib/core/random.js";
import { WIRE_LINK, type PacketBatch } from "../../lib/dataplane/packet-batch.js";
import { NOT_FOUND } from "../../lib/dataplane/word-index.js";
import { addressWords } from "../../lib/packet/address-words.js";
import { MAPPED_WORD } from "../../lib/packet/header.js";
import {
  buildPathPacket,
  CONTROL,
  PATH_TEST_PORT,
  type PathMessage,
  readPathPacket,
  RECEIPT,
  TEST,
} from "./path-test-packets.js";

const SOURCE_PORT_MIN = 1_024;
const ROUND_MS = 400;
/** Number of rounds without an arrival after which a VIP fails. A process that stalls counts no rounds meanwhile. */
const MISSED_MAX = 4;
/** Maximum number of healthy VIPs tested per round, and also of VIPs whose last test was lost. VIPs rotate. */
const VIPS_PER_ROUND = 16;
/** Number of packets to a VIP whose last test was lost. Their source ports differ, so ECMP may spread them. */
const RETRY_PACKETS = 4;
/** Time in ms for which a packet of a client outweighs lost tests (T5). */
const TRAFFIC_MS = 60_000;
/** Maximum number of receipts that wait for the next tick: one round of 16 MUXes whose tests all come here. */
const RECEIPTS_MAX = 256;
const VIPS_NAMED_MAX = 3;

export interface PathTestOptions {
  readonly random: Random;
  /** IPv4 address of this MUX in the pool. */
  readonly address: IpAddress;
  /** Addresses of the interface towards the router. Null: this family is not tested. */
  readonly own: Readonly<Record<AddressFamily, IpAddress | null>>;
  /** Returns the VIPs that routers currently have from this MUX. */
  readonly vips: () => readonly IpAddress[];
  readonly tables: {
    readonly peers: { findIpv4(address: number): number };
    readonly vips: { find(a: number, b: number, c: number, d: number): number; packetsOf(slot: number): number };
  };
}

interface PathProblem {
  readonly text: string;
  /** True if the fault is the MUX's; false if it concerns only some VIPs (T6). */
  readonly isOfMux: boolean;
}

interface TestedVip {
  readonly vip: IpAddress;
  readonly number: number;
  hasArrived: boolean;
  /** True from the sending of a round's test packets to this VIP until one of them arrives. */
  isAwaited: boolean;
  missed: number;
  /** The VIP's counter of client packets, as of the last missed round. */
  packets: number;
  trafficAtMs: number;
}

export class PathTest {
  readonly #options: PathTestOptions;
  readonly #mark: bigint;
  readonly #address: Int32Array;
  /** Tested VIPs by `number`, least recently tested first. */
  readonly #tested = new Map<number, TestedVip>();
  readonly #receipts: PathMessage[] = [];
  /** Number of rounds that have begun since any test arrived. */
  #silentRounds = 0;
  #lastNumber = 0;
  #roundAtMs = -Infinity;
  /** True once a test or control packet has come back from the router (T4). */
  #doesRouterReturn = false;

  constructor(options: PathTestOptions) {
    this.#options = options;
    this.#mark = (BigInt(options.random.nextUint32()) << 32n) | BigInt(options.random.nextUint32());
    this.#address = addressWords(options.address)!; // an IpAddress always parses, as below
  }

  /** Adds the packets to `out` that are due, or will be within `earlyMs`. Call at least twice in a round. */
  tick(nowMs: number, out: PacketBatch, earlyMs = 0): void {
    for (const receipt of this.#receipts.splice(0))
      this.#send(receipt, this.#address, Int32Array.of(0, 0, MAPPED_WORD, receipt.sender), out);
    if (nowMs + earlyMs - this.#roundAtMs < ROUND_MS) return;
    this.#roundAtMs = nowMs;
    this.#silentRounds++;
    this.#followVips();
    const all = [...this.#tested.values()];
    for (const tested of all) if (tested.isAwaited) this.#missed(tested, nowMs);
    const doubtful = all.filter(({ missed }) => missed > 0).slice(0, VIPS_PER_ROUND);
    for (const tested of [...all.filter(({ missed }) => missed === 0).slice(0, VIPS_PER_ROUND), ...doubtful])
      this.#test(tested, out);
    if (doubtful.length > 0 && !this.#doesRouterReturn)
      this.#send(this.#message(CONTROL, 0), this.#address, this.#address, out);
  }

  /** Removes the path test packets of this and other MUXes from the batch, and handles them. */
  take(batch: PacketBatch): void {
    const { view, offsets, lengths, count } = batch;
    let kept = 0;
    for (let index = 0; index < count; index++) {
      const offset = offsets[index]!; // index < count
      const length = lengths[index]!;
      const message = readPathPacket(view, offset, length);
      if (message !== null) {
        this.#received(message);
        continue;
      }
      batch.move(index, kept++);
    }
    batch.count = kept;
  }

  /** Returns the VIPs whose packets are known to get lost, sorted. */
  lost(nowMs: number): readonly IpAddress[] {
    if (!this.#doesRouterReturn) return []; // (T4)
    const lost: IpAddress[] = [];
    for (const { vip, missed, trafficAtMs } of this.#tested.values())
      if (missed >= MISSED_MAX && nowMs - trafficAtMs >= TRAFFIC_MS) lost.push(vip);
    const announced = new Set(lost.length > 0 ? this.#options.vips() : []);
    return lost.filter((vip) => announced.has(vip)).sort();
  }

  /** Returns null unless packets are known to get lost, to a VIP that is not among `except`. */
  problem(nowMs: number, except?: ReadonlySet<IpAddress>): PathProblem | null {
    const failed = this.lost(nowMs).filter((vip) => except?.has(vip) !== true);
    if (failed.length === 0) return null;
    const more = failed.length > VIPS_NAMED_MAX ? ` and ${failed.length - VIPS_NAMED_MAX} more VIPs` : "";
    const text =
      `no test packet to ${failed.slice(0, VIPS_NAMED_MAX).join(", ")}${more} comes from the router to a MUX; check ` +
      `that the router works, has routes to the MUXes, and lets UDP port ${PATH_TEST_PORT} pass`;
    return { text, isOfMux: this.#silentRounds >= MISSED_MAX };
  }

  /** True from the first announcement of an address family until its first test has a result. */
  get isPending(): boolean {
    const { own, vips } = this.#options;
    const decided = [...this.#tested.values()].filter(({ hasArrived, missed }) => hasArrived || missed >= MISSED_MAX);
    const families = new Set(decided.map(({ vip }) => familyOf(vip)));
    return vips().some((vip) => own[familyOf(vip)] !== null && !families.has(familyOf(vip)));
  }

  #received(message: PathMessage): void {
    if (message.mark !== this.#mark) {
      const isOfPeer = message.kind === TEST && this.#options.tables.peers.findIpv4(message.sender) >= 0;
      if (isOfPeer && this.#receipts.length < RECEIPTS_MAX) this.#receipts.push({ ...message, kind: RECEIPT }); // (T2)
      return;
    }
    this.#doesRouterReturn = true;
    const tested = this.#tested.get(message.number);
    if (tested === undefined) return;
    this.#silentRounds = 0;
    Object.assign(tested, { hasArrived: true, isAwaited: false, missed: 0, trafficAtMs: -Infinity });
  }

  #followVips(): void {
    const { own, vips } = this.#options;
    const added = new Set(vips().filter((vip) => own[familyOf(vip)] !== null));
    for (const { vip, number } of this.#tested.values()) if (!added.delete(vip)) this.#tested.delete(number);
    for (const vip of added) {
      const number = ++this.#lastNumber;
      this.#tested.set(number, {
        vip,
        number,
        hasArrived: false,
        isAwaited: false,
        missed: 0,
        packets: 0,
        trafficAtMs: -Infinity,
      });
    }
  }

  #missed(tested: TestedVip, nowMs: number): void {
    const { vips } = this.#options.tables;
    const [a = 0, b = 0, c = 0, d = 0] = addressWords(tested.vip)!;
    const slot = vips.find(a, b, c, d);
    const packets = slot === NOT_FOUND ? 0 : vips.packetsOf(slot);
    // Client packets of the first missed rounds may have been in flight when the path broke.
    if (++tested.missed >= MISSED_MAX && packets > tested.packets) tested.trafficAtMs = nowMs;
    tested.packets = packets;
    tested.isAwaited = false;
  }

  #test(tested: TestedVip, out: PacketBatch): void {
    const { vip, number, missed } = tested;
    const from = addressWords(this.#options.own[familyOf(vip)]!)!; // only families with an address are tested
    for (let left = missed === 0 ? 1 : RETRY_PACKETS; left > 0; left--)
      if (this.#send(this.#message(TEST, number), from, addressWords(vip)!, out)) tested.isAwaited = true;
    this.#tested.delete(number);
    this.#tested.set(number, tested);
  }

  #message(kind: number, number: number): PathMessage {
    return { kind, number, mark: this.#mark, sender: this.#address[3]! };
  }

  #send(message: PathMessage, from: Int32Array, to: Int32Array, out: PacketBatch): boolean {
    const sourcePort = SOURCE_PORT_MIN + this.#options.random.below(65_536 - SOURCE_PORT_MIN);
    return out.append(buildPathPacket(message, from, to, sourcePort), WIRE_LINK);
  }
}
