/**
 * Random packets and changes of configuration go to a MUX with its program in the kernel and to one that has only the
 * pipeline. Both send the same bytes and count the same, also in floods. `npm run fuzz` sends more of them.
 */
import { expect, it } from "vitest";
import type { IpAddress } from "../../lib/core/brands.js";
import { createRandom, type Random } from "../../lib/core/random.js";
import { DROP } from "../../lib/dataplane/drop-reasons.js";
import type { Distribution } from "../../lib/dataplane/flow-hash.js";
import {
  type Dispatch,
  MEMBER_DOWN,
  MEMBER_ENDED,
  type MuxChange,
  type MuxItem,
  type MuxPoolMember,
} from "../../lib/dataplane/mux-items.js";
import { bareHop, HOP_KIND } from "../../mux/kernel/hop-table.js";
import { MuxProgram } from "../../mux/kernel/mux-program.js";
import { processorCount } from "../../mux/kernel/processors.js";
import { FLOOD_BACKLOG, KERNEL_DROPS, KERNEL_LAYOUT, NO_ROUTE } from "../../mux/dataplane/offload/kernel-tables.js";
import { largestSizes, QUEUE_BLOCK } from "../../mux/dataplane/table-sizes.js";
import type { MuxTables } from "../../mux/dataplane/tables.js";
import { MUX_LAYOUT } from "../../lib/dataplane/layouts.js";
import type { TunnelFormat, TunnelFormats } from "../../lib/packet/tunnel.js";
import { dispatchItems, loadReport, portReport } from "../mux/dataplane/dispatch-kit.js";
import {
  dipItem,
  equalMembers,
  MUX_ADDRESS,
  MuxBench,
  poolItem,
  remove,
  ruleItem,
  SITE,
  SMALL_LAYOUT,
  snatItem,
  upsert,
  VIP,
  vipItem,
} from "../mux/dataplane/mux-kit.js";
import { SEED, tcp, udp } from "../packet/packet-kit.js";
import { isRoot, needsRoot } from "./namespace.js";
import { overIpv6, VIP6 } from "./over-ipv6.js";
import { withoutReturnMark } from "./outer-ttl.js";
import { ProgramRun } from "./run-program.js";

const PACKETS_MIN = 20_000;
const PACKETS = Math.min(1_000_000, Math.max(PACKETS_MIN, Number(process.env["ANANTA_FUZZ_PACKETS"] ?? 0)));
const MUX_IPV6 = "2001:db8::1" as IpAddress;
/**
 * Room and time for all flows. Kernel and pipeline displace different ones, and end idle ones at slightly other times.
 */
const LAYOUT = { ...SMALL_LAYOUT, members: 256, trustedFlows: 65_536, untrustedFlows: 131_072 };
const SIZES = { ...largestSizes({ ...MUX_LAYOUT, ...LAYOUT }), pendingBuckets: 2 ** 20 };
const OPTIONS = { addressIpv6: MUX_IPV6, layout: LAYOUT, timeouts: { trustedMs: 7_200_000 } };
const XDP_DROP = 1;
const XDP_PASS = 2;
const XDP_TX = 3;
/** The kernel runs a tc program only on packets with a complete IP header. */
const TC_BYTES_MIN = 40;
const CLIENTS = 16;
/** Number of packets between two changes of configuration. */
const CHANGE_EVERY = 250;
const NAT_PORT = 2_222;

const natItem = (protocol: 6 | 17, dipId: number): MuxItem =>
  ({ kind: "nat", vipId: 1, protocol, port: NAT_PORT, dipId }) as MuxItem;

const ITEMS: readonly MuxItem[] = [
  ...[...SITE, snatItem(1, 1_290, 2, 17), natItem(6, 1), natItem(17, 2)],
  ...[vipItem(2, VIP6), ruleItem(2, 80), ruleItem(2, 53, 17), snatItem(2, 1_291, 1), snatItem(2, 1_291, 1, 17)],
];

/**
 * Least share of each kind of packet that the kernel handles, among those that are whole and of medium length. The rest
 * of open flows is for the pipeline because their members change so often here.
 */
const KERNEL_SHARES = {
  SYN: 0.5,
  segment: 0.8,
  datagram: 0.9,
  "inbound NAT": 0.8,
  "SNAT range": 0.9,
  "all-port rule": 0.9,
  "flood of SYNs": 0.97,
  "flood of segments": 0.97,
  "flood of datagrams": 0.97,
  no_rule: 0.7,
  no_dip: 0.4,
  rule_moved: 0.9,
};
type Path = keyof typeof KERNEL_SHARES;

type Hook = "xdp" | "tc";

/** A MUX whose packets pass its program first, as `mux/kernel/` does it. */
class KernelMux extends MuxBench {
  readonly #program: MuxProgram;
  readonly #hook: Hook;
  readonly #run: ProgramRun;
  /** True if the program has forwarded or dropped the last packet. */
  wasInKernel = false;

  constructor(hook: Hook) {
    const program = new MuxProgram({
      address: MUX_ADDRESS as IpAddress,
      addressIpv6: MUX_IPV6,
      queueCount: hook === "tc" ? processorCount() : 1,
      largest: SIZES,
      sizes: SIZES,
    });
    super(ITEMS, { ...OPTIONS, kernel: program });
    for (const vip of [VIP, VIP6]) program.list(vip as IpAddress);
    program.hops.set(NO_ROUTE, [{ ...bareHop(HOP_KIND.own), interface: 1 }]);
    this.#program = program;
    this.#hook = hook;
    this.#run = new ProgramRun(program.object.program(hook === "tc" ? "ananta_mux" : "take"));
  }

  override send(packet: Uint8Array): Uint8Array[] {
    const sent = this.#hook === "tc" ? this.#sentByTc(packet) : this.#sentByXdp(packet);
    this.wasInKernel = sent !== null;
    return sent?.map(withoutPadding).map(withoutReturnMark) ?? super.send(packet);
  }

  /** Makes the program's next packet meet a flood at both VIPs, without being a sample; or none. */
  setFlood(isOn: boolean): void {
    const { vip, queue, shared } = KERNEL_LAYOUT;
    const [vips, words] = [new Int32Array(this.#program.arrays.vips), new Int32Array(this.#program.shared)];
    for (let index = 0; index < this.#program.queueCount; index++) {
      words[shared.queues + index * queue.words + queue.flooded] = 1;
      for (const slot of [0, 1]) {
        const at = (index * QUEUE_BLOCK + slot) * vip.words;
        vips[at + vip.backlog] = isOn ? FLOOD_BACKLOG + 1 : 0;
        vips[at + vip.rest_ms] = 0;
        vips[at + vip.drained_at] = words[shared.now]!;
      }
    }
  }

  /** Null: the program leaves the packet to the pipeline. */
  #sentByXdp(packet: Uint8Array): Uint8Array[] | null {
    const { verdict, packet: sent } = this.#run.xdp(packet);
    if (verdict === XDP_TX) return [sent];
    if (verdict === XDP_DROP) return [];
    if (verdict !== XDP_PASS) expect.unreachable(`verdict ${verdict}`);
    return null;
  }

  #sentByTc(packet: Uint8Array): Uint8Array[] | null {
    if (packet.length < TC_BYTES_MIN) return null;
    const { action, packet: sent } = this.#run.tc(packet);
    if (action === "drop") return [];
    if (action !== "redirect" && action !== "next") expect.unreachable(`action ${action}`);
    return Buffer.compare(sent, packet) === 0 ? null : [sent]; // unchanged: for the tap device, or the kernel
  }

  close(): void {
    this.#run.close();
    this.#program.object.close();
  }
}

/** Ends a packet where its IP header says. The program forwards the padding of short frames, the pipeline does not. */
function withoutPadding(packet: Uint8Array): Uint8Array {
  const view = new DataView(packet.buffer, packet.byteOffset);
  return packet.subarray(0, packet[0]! >> 4 === 4 ? view.getUint16(2) : 40 + view.getUint16(4));
}

/** Mostly short. Some packets fit only one format of the tunnel, or none. */
function payloadBytes(random: Random): number {
  if (random.below(8) !== 0) return random.below(60);
  return random.below(2) === 0 ? random.below(1_380) : 1_380 + random.below(80);
}

interface RandomPacket {
  readonly bytes: Uint8Array;
  /** Its kind if it is forwarded. Null: it may be for the pipeline in any case. */
  readonly path: Path | null;
}

function randomPacket(random: Random): RandomPacket {
  const isUdp = random.below(3) === 0;
  const isFlood = random.below(6) === 0;
  const isFromVip = random.below(30) === 0; // such connections may be redirected to FastPath
  const client = isFlood
    ? `198.18.${random.below(256)}.${random.below(256)}:${1_024 + random.below(38_000)}`
    : `${isFromVip ? VIP : "198.51.100.7"}:${40_000 + random.below(CLIENTS)}`;
  const payload = new Uint8Array(payloadBytes(random));
  for (let at = 0; at < payload.length; at++) payload[at] = random.below(256);
  const isOdd = random.below(isFlood ? 2 : 24) === 0;
  const letters = isOdd && !isUdp ? ["S", "S", "S", "S", "FA", "R", "SA", "SF"][random.below(8)]! : "A";
  const ofRule: Path = isUdp ? "datagram" : letters === "S" || letters === "SF" ? "SYN" : "segment";
  const targets: readonly (readonly [port: number, path: Path])[] = [
    [10_320 + random.below(16), "SNAT range"],
    [NAT_PORT, "inbound NAT"],
    [random.below(3), "all-port rule"],
  ];
  const [port, path] = targets[random.below(10)] ?? [isUdp ? 53 : 80, isFlood ? `flood of ${ofRule}s` : ofRule];
  const tos = random.below(4) === 0 ? random.below(256) : 0;
  const sequence = 1_000 * random.below(2) + (letters.includes("S") ? 0 : 1 + random.below(2));
  const packet = isUdp
    ? udp(client, `${VIP}:${port}`, payload)
    : tcp(client, `${VIP}:${port}`, letters, { tos, payload, sequence, ttl: 1 + random.below(255) });
  const whole = random.below(3) === 0 ? overIpv6(packet, tos) : packet;
  const isDamaged = random.below(50) === 0;
  if (isDamaged) damage(random, whole);
  const bytes = random.below(200) === 0 ? whole.subarray(0, random.below(whole.length)) : whole;
  const isPlain = !isDamaged && bytes === whole && !isFromVip && bytes.length >= TC_BYTES_MIN && bytes.length < 1_000;
  return { bytes, path: isPlain ? path : null };
}

/** Changes a byte of the headers. The IPv4 checksum stays valid: only the pipeline verifies it, and later the host. */
function damage(random: Random, packet: Uint8Array): void {
  packet[random.below(Math.min(packet.length, 44))] = random.below(256);
  const end = (packet[0]! & 15) * 4;
  if (packet[0]! >> 4 !== 4 || end < 20 || end > packet.length) return;
  packet.set([0, 0], 10);
  const view = new DataView(packet.buffer, packet.byteOffset);
  let sum = 0;
  for (let at = 0; at < end; at += 2) sum += view.getUint16(at);
  while (sum > 0xffff) sum = (sum & 0xffff) + (sum >> 16);
  view.setUint16(10, 0xffff - sum);
}

/** The kinds of changes take turns, so that even a short run has all, and a pool without members does not last. */
function randomChange(random: Random, turn: number): MuxChange {
  const dipId = 1 + random.below(4);
  const locator = random.below(3) === 0 ? `fd00:1::${dipId}` : `10.${random.below(3)}.0.${dipId}`;
  const port = [80, 443, 10_330][random.below(3)]!;
  const protocol = random.below(2) === 0 ? 6 : 17;
  const members = (change: () => Partial<MuxPoolMember>): MuxPoolMember[] =>
    equalMembers(1, 2, 3, 4).map((member) => ({ ...member, ...change() }));
  const state = (): Partial<MuxPoolMember> =>
    ([{ state: MEMBER_DOWN }, { state: MEMBER_ENDED, weight: 0 }] as const)[random.below(12)] ?? {};
  const changes: readonly (() => MuxChange)[] = [
    () => upsert({ ...dipItem(dipId, locator), hostId: dipId } as MuxItem),
    () => upsert({ ...ruleItem(2, 0), protocol: random.below(2) === 0 ? 0 : protocol } as MuxItem),
    () => upsert(poolItem(...members(() => ({ weight: 0 })))),
    () => upsert(poolItem(...equalMembers(dipId, ...[1, 2, 3, 4].filter((id) => id !== dipId && random.below(4) > 0)))),
    () => upsert({ ...ruleItem(1, 80), distribution: (turn % 3) as Distribution } as MuxItem),
    () => upsert({ ...ruleItem(1, 53, 17), distribution: random.below(3) as Distribution } as MuxItem),
    () => remove(`rule/2/${[0, 6, 17][random.below(3)]}/0`),
    () => remove(`rule/${1 + random.below(2)}/6/${port}`),
    () => upsert(ruleItem(1 + random.below(2), port)),
    () => upsert(ruleItem(2, 80)),
    () => remove("dip/4"),
    () => upsert(dipItem(4)),
    () => upsert({ ...poolItem(...members(state)), ...(random.below(2) === 0 ? { resetOnProbeDown: true } : {}) }),
    () => upsert(poolItem(...members(() => ({ weight: 1 + random.below(3) })))),
    () => remove(`snat/1/${protocol}/${1_290 + random.below(2)}`),
    () => upsert(snatItem(1, 1_290 + random.below(2), dipId, protocol)),
    () => remove(`nat/1/${protocol}/${NAT_PORT}`),
    () => upsert(natItem(protocol, 1 + random.below(3))),
    () => upsert(ruleItem(1, 80)),
  ];
  return changes[turn % changes.length]!();
}

const DISPATCHES: readonly Dispatch[] = [
  { redispatch: true },
  { leastConnections: true },
  { leastConnections: true, slowStartSeconds: 2 },
  { slowStartSeconds: 1 },
];

const withDispatch = (change: MuxChange, random: Random): MuxChange =>
  change.op === "upsert" && change.item.kind === "pool"
    ? upsert({ ...change.item, dispatch: DISPATCHES[random.below(DISPATCHES.length)]! })
    : change;

/** A host's message. It may return the last packet, if that is a SYN. */
function randomReport(random: Random, last: Uint8Array): Uint8Array {
  const dipId = 1 + random.below(4);
  if (random.below(3) === 0) return loadReport(dipId, random.below(8));
  const avoidMs = random.below(2) * random.below(300);
  return portReport(dipId, { vipId: last[0]! >> 4 === 6 ? 2 : 1, avoidMs, syn: last.length < 200 ? last : null });
}

const text = (packets: readonly Uint8Array[]): string =>
  packets.map((bytes) => Buffer.from(bytes).toString("hex")).join();

const TITLE = `kernel and pipeline of a MUX send the same bytes: %s, dispatching: %s (${needsRoot})`;

const CASES = (["xdp", "tc"] as const).flatMap((hook) =>
  [false, true].map((dispatches) => [hook, dispatches] as const),
);

it.skipIf(!isRoot).each(CASES)(TITLE, { timeout: 1_800_000 }, (hook, dispatches) => {
  const random = createRandom(SEED);
  const kernel = new KernelMux(hook);
  const pipeline = new MuxBench(ITEMS, OPTIONS);
  const muxes = [kernel, pipeline];
  const counts = new Map<string, { all: number; inKernel: number }>();
  let [isCapturing, isFlooded] = [false, false];
  for (const { mux } of muxes)
    Object.assign((mux.tables as MuxTables).floods, { has: () => isFlooded, spares: () => isFlooded });
  if (dispatches) for (const mux of muxes) mux.change(...dispatchItems({ leastConnections: true }).map(upsert));
  for (const mux of muxes) mux.elapse(0);
  try {
    for (let sent = 0; sent < PACKETS; sent++) {
      if (sent % CHANGE_EVERY === CHANGE_EVERY - 1) {
        const plain = randomChange(random, Math.floor(sent / CHANGE_EVERY));
        const change = dispatches ? withDispatch(plain, random) : plain;
        const [first, second] = muxes.map((mux) => mux.change(change));
        expect(first).toEqual(second);
      }
      if (random.below(CHANGE_EVERY) === 0) {
        const ofHosts = new Map([1, 2, 3].map((hostId) => [hostId, (1 + random.below(3)) as TunnelFormats]));
        const ofOthers = (1 + random.below(2)) as TunnelFormat;
        for (const { mux } of muxes) mux.tables.dips.useTunnels({ ofHosts, ofOthers });
      }
      if (random.below(isCapturing ? 100 : 2_000) === 0) {
        isCapturing = !isCapturing;
        kernel.mux.watch(isCapturing ? [{ isAll: false, dipIds: new Set(), locators: [], vip: null }] : []);
      }
      if (random.below(10_000) === 0) for (const { mux } of muxes) mux.flows.reset({}, () => undefined);
      if (random.below(100) === 0) {
        const ms = 1 + random.below(200);
        for (const mux of muxes) mux.elapse(ms);
      }
      if (random.below(isFlooded ? 500 : 1_500) === 0) isFlooded = !isFlooded;
      kernel.setFlood(isFlooded);
      const { bytes, path } = randomPacket(random);
      const dropsBefore = pipeline.mux.drops.slice();
      const [actual, expected] = [text(kernel.send(bytes)), text(pipeline.send(bytes))];
      if (actual !== expected) expect(actual, `packet ${sent}, ${text([bytes])}`).toBe(expected);
      const drop = pipeline.mux.drops.findIndex((count, reason) => count !== dropsBefore[reason]);
      const name = drop < 0 ? path : KERNEL_DROPS.find((reason) => DROP[reason] === drop);
      const { wasInKernel } = kernel;
      if (dispatches && random.below(path?.includes("SYN") ? 3 : 100) === 0) {
        const report = randomReport(random, bytes);
        expect(text(kernel.send(report)), `report after packet ${sent}`).toBe(text(pipeline.send(report)));
      }
      if (path === null || isCapturing || name === null || name === undefined) continue;
      const { all, inKernel } = counts.get(name) ?? { all: 0, inKernel: 0 };
      counts.set(name, { all: all + 1, inKernel: inKernel + Number(wasInKernel) });
    }
    const [actual, expected] = muxes.map(({ mux }) => {
      const { received, sent, drops, vips, dips } = mux.telemetry.counters();
      return { received: received.packets, sent, drops, vips, dips };
    });
    expect(actual).toEqual(expected);
    expect(pipeline.mux.redispatched() > 0).toBe(dispatches);
    for (const [name, share] of Object.entries(KERNEL_SHARES)) {
      // A SYN for an open connection mostly selects another member here, which keeps the flow in the pipeline.
      if (dispatches && (name === "SYN" || name === "segment")) continue;
      const { all, inKernel } = counts.get(name) ?? { all: 1, inKernel: 0 };
      expect(inKernel / all, `share of the kernel: ${name}`).toBeGreaterThan(share);
    }
  } finally {
    kernel.close();
  }
});

it.skipIf(!isRoot)(`least connections stays in the kernel while clients use their ports again (${needsRoot})`, () => {
  const random = createRandom(SEED);
  const kernel = new KernelMux("xdp");
  const muxes = [kernel, new MuxBench(ITEMS, OPTIONS)];
  for (const mux of muxes) mux.change(...dispatchItems({ leastConnections: true }).map(upsert));
  const steps = new Array<number>(CLIENTS).fill(0);
  const locators = new Set<string>();
  let inPipeline = 0;
  for (let sent = 0; sent < 5_000; sent++) {
    const client = random.below(CLIENTS);
    const step = steps[client]!++;
    const flags = ["S", "A", "A", "FA", "A"][step % 5]!;
    const packet = tcp(`198.51.100.7:${40_000 + client}`, `${VIP}:80`, flags, {
      sequence: step + 100_000 * Math.floor(step / 5),
    });
    const [actual, expected] = muxes.map((mux) => mux.send(packet));
    expect(actual, `packet ${sent}`).toEqual(expected);
    if (client === 0) locators.add(actual![0]!.subarray(16, 20).join());
    if (sent >= 1_000 && !kernel.wasInKernel) inPipeline++;
    // Until a tick has offloaded a client's entry, the kernel misses its close, and keeps the next SYN at its member.
    if (random.below(20) === 0 || step === 1) for (const mux of muxes) mux.elapse(10);
  }
  kernel.close();
  expect([locators.size, inPipeline]).toEqual([4, 0]);
});
