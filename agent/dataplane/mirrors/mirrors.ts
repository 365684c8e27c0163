/**
 * Mirror sessions of this host: copies of all packets of a backend go to another backend of its tenant.
 *
 *     backend's interface --tap, every 20 ms--> copy --> VXLAN --> target
 *     packets that pass this process ------------^
 *
 * (O1) Mirroring is transparent: the backend's packets use their usual path, and offloaded flows stay in the kernel.
 *      Without a tap (built-in network; the server itself as a backend) its flows pass this process meanwhile.
 * (O2) At most `packetsPerSecond` packets are copied, and the tap's buffer bounds the backlog. The rest is counted.
 * (O3) A session ends at `until`, whether a Manager can be reached or not.
 * (O4) Copies are never copied again, whatever sessions the tables have.
 */
import type { DipId, IpAddress } from "../../../lib/core/brands.js";
import { parseUtcTime } from "../../../lib/core/utc-time.js";
import type { HostDipItem, HostMirrorItem } from "../../../lib/dataplane/host-items.js";
import { PacketBatch } from "../../../lib/dataplane/packet-batch.js";
import { addressWords } from "../../../lib/packet/address-words.js";
import { type CopyRoute, CopyWriter, isFamily4 } from "./copy-writer.js";
import { COPY_SOURCES, isCopy } from "./is-copy.js";
import type { MirrorTable } from "./mirror-table.js";

/**
 * Maximum burst of copies, in ms at the session's rate. More would overflow queues on the path to the target. The tap
 * buffers the other packets.
 */
const BURST_MS = 100;
/** Without a tap nothing buffers packets, so a session may overdraw its allowance by this many ms at its rate. */
const ADVANCE_MS = 1_000;
/** First UDP source port of copies. Each backend has its own port, so that the network keeps its copies in order. */
const SOURCE_PORT = 49_152;
/** Size of the batch for packets from a tap: enough for one GSO packet, cut into short segments. */
const SEEN = { packets: 1_024, bytes: 1 << 18 };
/** Room for copies, which leave with the next tick. */
const COPIES = { packets: 8_192, bytes: 1 << 23 };
/** Maximum number of copies sent at once: half of the queue of the network interface. */
const SENT_AT_ONCE = 1_024;

/** Source of all packets of a backend, including those that the kernel forwards by itself. */
export interface PacketTap {
  /**
   * Appends the next packet, or all segments of the next super-packet, to the empty batch. A link of 1 means "to the
   * backend", 0 "from it". Returns their number, 0 if no packet waits.
   */
  receive(batch: PacketBatch): number;
  /** Returns the number of packets that the tap has dropped since the last call, because its buffer was full. */
  takeLost(): number;
}

export interface MirrorsOptions extends Pick<CopyRoute, "mtuBytes" | "format"> {
  readonly table: Pick<MirrorTable, "mirrored">;
  /** Changes whenever any table of the host does. */
  readonly generation: () => number;
  readonly dipOf: (dipId: DipId) => HostDipItem | null;
  /** Opens taps for exactly these backends. Returns those that exist; packets of the others pass this process. */
  readonly tap: (dipIds: readonly DipId[]) => ReadonlyMap<DipId, PacketTap>;
  /** Called with the backends whose packets must pass this process. */
  readonly watch: (dipIds: readonly DipId[]) => void;
  readonly send: (copies: PacketBatch) => void;
}

/** State of a mirror session, as operators see it. */
export interface MirrorState {
  readonly tenant: string;
  readonly dip: IpAddress;
  readonly packets: number;
  readonly bytes: number;
  /** Packets that were not copied, because there were too many. */
  readonly missed: number;
  readonly isRunning: boolean;
}

interface Session {
  readonly item: HostMirrorItem;
  readonly dip: HostDipItem;
  readonly writer: CopyWriter;
  readonly untilMs: number;
  /** Number of packets that may be copied now; below 0 after a super-packet. */
  allowance: number;
  readonly counts: { packets: number; bytes: number; missed: number };
  isRunning: boolean;
}

interface Batches {
  /** Packets from a tap. */
  readonly seen: PacketBatch;
  readonly copies: PacketBatch;
  /** Batch for one send. It shares the memory of `copies`, and refers to some of its packets. */
  readonly part: PacketBatch;
}

function newBatches(): Batches {
  const copies = new PacketBatch(COPIES);
  const memory = copies.arena.buffer as ArrayBuffer; // the batch has allocated this buffer itself
  return { seen: new PacketBatch(SEEN), copies, part: new PacketBatch({ packets: SENT_AT_ONCE, memory }) };
}

export class Mirrors {
  readonly #options: MirrorsOptions;
  #sessions: readonly Session[] = [];
  #generation = -1;
  #tickedMs = 0;
  /** Running sessions without a tap. */
  readonly #seen = new Map<number, Session>();
  #watched = "";
  /** Memory for packets, which exists only while there are sessions. */
  #batches: Batches | null = null;
  /** Totals of sessions that are gone. */
  readonly #gone = { packets: 0, missed: 0 };

  constructor(options: MirrorsOptions) {
    this.#options = options;
  }

  /** True if packets that pass this process must be shown to `received` and `sent`. */
  get watches(): boolean {
    return this.#seen.size > 0;
  }

  /** True while a backend is mirrored. */
  get isRunning(): boolean {
    return this.#sessions.some((session) => session.isRunning);
  }

  get counts(): { readonly packets: number; readonly missed: number } {
    const total = { ...this.#gone };
    for (const { counts } of this.#sessions) {
      total.packets += counts.packets;
      total.missed += counts.missed;
    }
    return total;
  }

  states(): readonly MirrorState[] {
    return this.#sessions.map(({ dip, counts, isRunning }) => {
      return { tenant: dip.tenant, dip: dip.address, ...counts, isRunning };
    });
  }

  /** Copies what has arrived since the last call, and sends all copies. Call it every 20 ms. */
  tick(nowMs: number, wallMs: number): void {
    if (this.#generation !== this.#options.generation()) this.#update();
    const passedMs = Math.min(nowMs - this.#tickedMs, BURST_MS);
    this.#tickedMs = nowMs;
    if (this.#sessions.length === 0) return;
    for (const session of this.#sessions) session.isRunning = wallMs < session.untilMs;
    const running = this.#sessions.filter(({ isRunning }) => isRunning);
    const taps = this.#options.tap(running.map(({ item }) => item.dipId));
    this.#seen.clear();
    for (const session of running) {
      const { packetsPerSecond, dipId } = session.item;
      const most = Math.max(1, (packetsPerSecond * BURST_MS) / 1_000);
      session.allowance = Math.min(most, session.allowance + (packetsPerSecond * passedMs) / 1_000);
      const tap = taps.get(dipId);
      if (tap === undefined) this.#seen.set(dipId, session);
      else this.#read(session, tap);
    }
    this.#watch();
    this.#flush();
  }

  /** Copies packets that backends have sent. */
  received(batch: PacketBatch): void {
    this.#copyAll(batch, false);
  }

  /** Copies packets that backends get. */
  sent(out: PacketBatch): void {
    this.#copyAll(out, true);
  }

  #copyAll(batch: PacketBatch, isToBackend: boolean): void {
    for (let index = 0; index < batch.count; index++) {
      const session = this.#seen.get(batch.links[index]!); // index < count
      if (session === undefined) continue;
      if (session.allowance > (-session.item.packetsPerSecond * ADVANCE_MS) / 1_000)
        this.#copy(session, batch, index, isToBackend);
      else session.counts.missed++;
    }
  }

  #read(session: Session, tap: PacketTap): void {
    const { seen, copies } = (this.#batches ??= newBatches());
    session.counts.missed += tap.takeLost();
    while (session.allowance >= 1) {
      seen.clear();
      const count = tap.receive(seen);
      if (count === 0) return;
      if (copies.usedBytes > COPIES.bytes / 2 || copies.count > COPIES.packets / 2) this.#flush();
      // all segments of a super-packet, also beyond the allowance
      for (let index = 0; index < count; index++) this.#copy(session, seen, index, seen.links[index] === 1);
    }
  }

  #copy(session: Session, batch: PacketBatch, index: number, isToBackend: boolean): void {
    const { counts, writer } = session;
    const { copies } = (this.#batches ??= newBatches());
    session.allowance--; // skipped copies count too, so that they cannot keep `#read` busy
    if (isCopy(batch, index)) return;
    if (!writer.write(batch, index, isToBackend, copies)) {
      counts.missed++;
      return;
    }
    counts.packets++;
    counts.bytes += batch.lengths[index]!; // index < count
  }

  #flush(): void {
    if (this.#batches === null) return;
    const { copies, part } = this.#batches;
    for (let index = 0; index < copies.count; index++) {
      part.refer(copies.offsets[index]!, copies.lengths[index]!, copies.links[index]!); // index < count
      if (part.freePackets > 0 && index < copies.count - 1) continue;
      this.#options.send(part);
      part.clear();
    }
    copies.clear();
  }

  /** Rebuilds the sessions from the tables. A session that continues keeps its counts. */
  #update(): void {
    const { table, dipOf, generation } = this.#options;
    this.#generation = generation();
    const before = new Map(this.#sessions.map((session) => [session.item.dipId, session]));
    this.#sessions = table.mirrored.flatMap((item): readonly Session[] => {
      const dip = dipOf(item.dipId);
      const writer = dip === null ? null : this.#writerFor(item, dip);
      if (dip === null || writer === null) return [];
      const known = before.get(item.dipId);
      before.delete(item.dipId);
      const counts = known?.counts ?? { packets: 0, bytes: 0, missed: 0 };
      const untilMs = parseUtcTime(item.until) ?? 0;
      return [{ item, dip, writer, untilMs, allowance: known?.allowance ?? 0, counts, isRunning: false }];
    });
    for (const { counts } of before.values()) {
      this.#gone.packets += counts.packets;
      this.#gone.missed += counts.missed;
    }
    if (this.#sessions.length > 0) return;
    this.#options.tap([]);
    this.#seen.clear();
    this.#watch();
    this.#batches = null;
  }

  /** Returns null if the locators of backend and target have different address families, so no tunnel is possible. */
  #writerFor(item: HostMirrorItem, dip: HostDipItem): CopyWriter | null {
    const words = (address: IpAddress): Int32Array => addressWords(address)!; // the decoder has checked it
    const target = words(item.targetAddress);
    const isIpv4 = isFamily4(target);
    const source = words(dip.locator);
    const destination = words(item.targetLocator);
    const isHere = this.#options.dipOf(item.target) !== null;
    if (!isHere && isFamily4(source) !== isFamily4(destination)) return null;
    return new CopyWriter({
      backend: words(dip.address),
      vni: item.vni,
      sourcePort: SOURCE_PORT + (item.dipId & 0x3fff),
      source: isIpv4 ? COPY_SOURCES.ipv4 : COPY_SOURCES.ipv6,
      target,
      link: item.target,
      tunnel: isHere ? null : { source, destination },
      mtuBytes: this.#options.mtuBytes,
      format: this.#options.format,
      packetBytes: item.packetBytes,
    });
  }

  #watch(): void {
    const dipIds = [...this.#seen.keys()] as DipId[];
    const text = dipIds.join();
    if (text === this.#watched) return;
    this.#watched = text;
    this.#options.watch(dipIds);
  }
}
