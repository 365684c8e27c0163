/**
 * [pure] All captures of a MUX or Host Agent. While one is running, the process handles packets one by one, so that the
 * output of each packet is known:
 *
 *     io --batch--> process(packet) --> 0..n packets      both forms --> filter --> store
 *
 * (C1) Without a running capture, packets are processed in batches, at the cost of one comparison per batch.
 * (C2) At most `PACKETS_PER_SECOND_MAX` packets are examined per second. The others are only processed and counted.
 */
import { AnantaError } from "../../core/errors.js";
import { addressWords } from "../../packet/address-words.js";
import type { FiveTuple } from "../../packet/five-tuple.js";
import { HOST_LINK, PacketBatch, WIRE_LINK } from "../packet-batch.js";
import { Capture, type CaptureSpec } from "./capture.js";
import type { CaptureScope } from "./capture-scope.js";
import { POINT } from "./points.js";
import type { PacketPage } from "./packet-store.js";
import { flowNumber, SeenPacket } from "./seen-packet.js";

/** Default of the setting `captureMegabytes`: memory in MiB for captured packets. */
export const CAPTURE_MEGABYTES = 64;
/** Maximum number of packets per second that captures examine, so that forwarding has most of the processor. */
export const PACKETS_PER_SECOND_MAX = 50_000;
/** Maximum number of captures of a process, ended ones included. */
const CAPTURES_MAX = 16;
/** Maximum number of running captures. Each may use an equal share of the memory. */
const CAPTURES_RUNNING_MAX = 4;
/** Time in ms for which an ended capture can be read. */
const KEEP_MS = 86_400_000;
const TICK_MS = 1_000;

type Process = (batch: PacketBatch, nowMs: number, out: PacketBatch) => void;

export interface CapturesOptions {
  readonly role: "mux" | "host";
  /** Memory for captured packets. 0: captures are refused. */
  readonly bytesMax: number;
  /** Counters of dropped packets, in the order of `DROP_REASONS`. */
  readonly drops: Float64Array;
  /** Called with the scopes of all running captures when these change. Packets in scope must go through `process`. */
  readonly watch: (scopes: readonly CaptureScope[]) => void;
}

export interface CaptureCounts {
  /** Memory in use. */
  readonly usedBytes: number;
  /** Packets that were not examined, because there were too many. */
  readonly missed: number;
}

export class Captures {
  #missed = 0;
  readonly #options: CapturesOptions;
  readonly #captures = new Map<string, Capture>();
  #running: readonly Capture[] = [];
  readonly #forms: SeenPacket[] = [];
  #single = new PacketBatch({ packets: 1, bytes: 1 });
  readonly #dropsBefore: Float64Array;
  #secondMs = 0;
  #inSecond = 0;
  #tickAtMs = 0;
  /**
   * Wall clock time minus the monotonic `nowMs`, in ms. The wall clock is truncated to whole ms, so the largest of many
   * samples is the exact offset. Packets of two servers then sort correctly if their clocks agree.
   */
  wallOffsetMs = 0;

  constructor(options: CapturesOptions) {
    this.#options = options;
    this.#dropsBefore = new Float64Array(options.drops.length);
  }

  /** True while a capture is running (C1). */
  get isRunning(): boolean {
    return this.#running.length > 0;
  }

  get counts(): CaptureCounts {
    return { usedBytes: this.list().reduce((sum, { store }) => sum + store.usedBytes, 0), missed: this.#missed };
  }

  // ---- packets ----

  /** Processes the packets of `batch` by `process` and captures them. */
  process(batch: PacketBatch, nowMs: number, out: PacketBatch, process: Process): void {
    const { drops } = this.#options;
    const single = this.#singleFor(batch);
    single.segmentBytes = batch.segmentBytes;
    for (let index = 0; index < batch.count; index++) {
      single.clear();
      single.refer(batch.offsets[index]!, batch.lengths[index]!, batch.links[index]!); // index < count
      single.tags[0] = batch.tags[index]!;
      if (!this.#mayExamine(nowMs)) {
        process(single, nowMs, out);
        continue;
      }
      this.#dropsBefore.set(drops);
      const first = out.count;
      process(single, nowMs, out);
      const received = this.#form(0);
      received.set(single, 0, this.#receivedAt(single.links[0]!)); // `single` has one packet
      // A packet that was answered with a reset or "too big" counts as dropped, too.
      received.drop = drops.findIndex((count, reason) => count !== this.#dropsBefore[reason]);
      this.#take(this.#formsOf(out, first, 1), nowMs);
    }
  }

  /** Captures the packets in `out` from index `first` on, which this process has generated itself. */
  sent(out: PacketBatch, first: number, nowMs: number): void {
    for (let index = first; index < out.count; index++) {
      if (out.links[index] === HOST_LINK || !this.#mayExamine(nowMs)) continue;
      this.#form(0).set(out, index, this.#sentTo(out.links[index]!)); // index < count
      // A host resets both ends of a connection. One reset has the VIP and the other the backend, so capture both.
      const isPair = this.#isOtherReset(out, index + 1);
      this.#take(isPair ? 2 : 1, nowMs);
      if (isPair) index++;
    }
  }

  /** True if `#form(0)` is a reset to a backend, and packet `index`, loaded into `#form(1)`, the one to its remote. */
  #isOtherReset(out: PacketBatch, index: number): boolean {
    const [toBackend, toRemote] = [this.#form(0), this.#form(1)];
    if (toBackend.point !== POINT.toBackend || !toBackend.isReset) return false;
    if (index >= out.count || out.links[index] !== WIRE_LINK) return false;
    toRemote.set(out, index, POINT.hostSent);
    return toRemote.isReset && toRemote.goesToSourceOf(toBackend);
  }

  /** Call this at least every second. `wallMs`: time since 1970. */
  tick(nowMs: number, wallMs: number): void {
    const offsetMs = wallMs - nowMs;
    if (offsetMs > this.wallOffsetMs || offsetMs < this.wallOffsetMs - 2) this.wallOffsetMs = offsetMs;
    if (nowMs < this.#tickAtMs) return;
    this.#tickAtMs = nowMs + TICK_MS;
    for (const [name, capture] of this.#captures) {
      capture.tick(nowMs);
      if (capture.end !== null && nowMs - capture.endedMs >= KEEP_MS) this.#captures.delete(name);
    }
    this.#update();
  }

  // ---- requests ----

  /**
   * Starts a capture. Repeating the request extends it to `forMs` from now. Throws INVALID_ARGUMENT for a bad filter,
   * ALREADY_EXISTS for a name in use, and FAILED_PRECONDITION if there is no memory.
   */
  start(spec: CaptureSpec, nowMs: number): Capture {
    // At a MUX, a capture of all packets of a host selects only the packets sent to that host.
    const scope = { ...spec.scope, isAll: spec.scope.isAll && this.#options.role === "host" };
    const known = this.#captures.get(spec.name);
    if (known !== undefined) {
      if (known.end !== null)
        throw new AnantaError(
          "ALREADY_EXISTS",
          `capture "${spec.name}" has ended, and keeps its packets; use another name`,
        );
      if (!known.isFor(spec))
        throw new AnantaError("ALREADY_EXISTS", `capture "${spec.name}" takes other packets; use another name`);
      known.endsAtMs = Math.max(known.endsAtMs, nowMs + spec.forMs);
      known.scope = scope;
      this.#watch();
      return known;
    }
    const capture = new Capture({ ...spec, scope }, this.#makeRoom(), nowMs);
    this.#captures.set(spec.name, capture);
    this.#update();
    return capture;
  }

  /** Ends a capture. Its packets can be read for a day. Null: there is none with this name. */
  stop(name: string, nowMs: number): Capture | null {
    const capture = this.#captures.get(name) ?? null;
    if (capture?.end === null) capture.stop("stopped", nowMs);
    this.#update();
    return capture;
  }

  list(): readonly Capture[] {
    return [...this.#captures.values()];
  }

  /** Names of the captures that hold packets of the flow. */
  holding({ protocol, source, sourcePort, destination, destinationPort }: FiveTuple): readonly string[] {
    if (this.#captures.size === 0) return [];
    const [source0 = 0, source1 = 0, source2 = 0, source3 = 0] = addressWords(source) ?? [];
    const [destination0 = 0, destination1 = 0, destination2 = 0, destination3 = 0] = addressWords(destination) ?? [];
    const ends = { source0, source1, source2, source3, destination0, destination1, destination2, destination3 };
    const flow = flowNumber({ protocol, sourcePort, destinationPort, ...ends });
    return this.list().flatMap(({ spec, store }) => (store.hasFlow(flow) ? [spec.name] : []));
  }

  /** Null: there is no capture with this name. */
  read(name: string, from: number, bytesMax: number): (PacketPage & { readonly end: number }) | null {
    const store = this.#captures.get(name)?.store;
    return store === undefined ? null : { ...store.read(from, bytesMax), end: store.end };
  }

  /** Returns the bytes that a new capture may use. Evicts the oldest ended captures to free them. */
  #makeRoom(): number {
    const { bytesMax } = this.#options;
    if (bytesMax === 0)
      throw new AnantaError("FAILED_PRECONDITION", "captures are switched off: captureMegabytes is 0");
    const share = bytesMax / CAPTURES_RUNNING_MAX;
    for (const [name, { end }] of this.#captures) {
      if (this.#captures.size < CAPTURES_MAX && bytesMax - this.#reservedBytes() >= share) break;
      if (end !== null) this.#captures.delete(name);
    }
    if (bytesMax - this.#reservedBytes() >= share) return share;
    throw new AnantaError(
      "FAILED_PRECONDITION",
      `${CAPTURES_RUNNING_MAX} captures are running; stop one of them first`,
    );
  }

  /** Memory that running captures may use, and that ended ones do use. */
  #reservedBytes(): number {
    const share = this.#options.bytesMax / CAPTURES_RUNNING_MAX;
    return this.list().reduce((sum, { end, store }) => sum + (end === null ? share : store.usedBytes), 0);
  }

  #update(): void {
    const before = this.#running;
    const now = this.list().filter(({ end }) => end === null);
    this.#running = now;
    if (before.length !== now.length || before.some((capture, at) => capture !== now[at])) this.#watch();
  }

  #watch(): void {
    this.#options.watch(this.#running.map(({ scope }) => scope));
  }

  // ---- forms of a packet ----

  #take(count: number, nowMs: number): void {
    for (const capture of this.#running) capture.take(this.#forms, count, nowMs);
  }

  /** Stores the packets in `out` from index `first` on in `#forms`, from index `count` on. Returns the new count. */
  #formsOf(out: PacketBatch, first: number, count: number): number {
    let forms = count;
    for (let index = first; index < out.count; index++) {
      const link = out.links[index]!; // index < count
      if (link !== HOST_LINK) this.#form(forms++).set(out, index, this.#sentTo(link));
    }
    return forms;
  }

  #form(at: number): SeenPacket {
    return (this.#forms[at] ??= new SeenPacket());
  }

  #receivedAt(link: number) {
    if (this.#options.role === "mux") return POINT.muxReceived;
    return link === WIRE_LINK ? POINT.hostReceived : POINT.fromBackend;
  }

  #sentTo(link: number) {
    if (this.#options.role === "mux") return POINT.muxSent;
    return link === WIRE_LINK ? POINT.hostSent : POINT.toBackend;
  }

  /** Returns a one-packet batch that shares the arena of `batch`. */
  #singleFor(batch: PacketBatch): PacketBatch {
    const memory = batch.arena.buffer as ArrayBuffer; // a batch never uses a SharedArrayBuffer
    if (this.#single.arena.buffer !== memory) this.#single = new PacketBatch({ packets: 1, memory });
    return this.#single;
  }

  #mayExamine(nowMs: number): boolean {
    if (nowMs - this.#secondMs >= 1_000) {
      this.#secondMs = nowMs;
      this.#inSecond = 0;
    }
    if (this.#inSecond++ < PACKETS_PER_SECOND_MAX) return true;
    this.#missed++;
    return false;
  }
}
