/**
 * Random packets and changes of configuration go to a MUX with its program in the kernel and to one that has only the
 * pipeline. Both send the same bytes. `npm run fuzz` sends more of them.
 */
import { expect, it } from "vitest";
import type { IpAddress } from "../../lib/core/brands.js";
import { createRandom, type Random } from "../../lib/core/random.js";
import type { Distribution } from "../../lib/dataplane/flow-hash.js";
import type { MuxChange, MuxItem } from "../../lib/dataplane/mux-items.js";
import { bareHop, WAY } from "../../lib/linux/bpf/hop-table.js";
import { MuxProgram } from "../../lib/linux/bpf/mux-program.js";
import { processorCount } from "../../lib/linux/processors.js";
import { NO_ROUTE } from "../../mux/dataplane/kernel-tables.js";
import type { TunnelFormat, TunnelFormats } from "../../lib/packet/tunnel.js";
import {
  dip,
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
import { ProgramRun } from "./run-program.js";

const PACKETS = Math.min(1_000_000, Number(process.env["ANANTA_FUZZ_PACKETS"] ?? 20_000));
const MUX_IPV6 = "2001:db8::1" as IpAddress;
const LAYOUT = { ...SMALL_LAYOUT, members: 256, trustedFlows: 512, untrustedFlows: 512 };
const XDP_PASS = 2;
const XDP_TX = 3;
/** The kernel runs a tc program only on packets with a complete IP header. */
const TC_BYTES_MIN = 40;
const CLIENTS = 16;
/** Number of packets between two changes of configuration, on average. */
const CHANGE_EVERY = 1_000;

const ITEMS: readonly MuxItem[] = [...SITE, vipItem(2, VIP6), ruleItem(2, 80), ruleItem(2, 53, 17)];

type Hook = "xdp" | "tc";

/** A MUX whose known flows are forwarded by a program, as `lib/linux/` does it. */
class KernelMux extends MuxBench {
  readonly #program: MuxProgram;
  readonly #hook: Hook;
  readonly #run: ProgramRun;
  /** Number of packets that the program forwarded. */
  forwarded = 0;

  constructor(hook: Hook) {
    const program = new MuxProgram({
      address: MUX_ADDRESS as IpAddress,
      addressIpv6: MUX_IPV6,
      queueCount: hook === "tc" ? processorCount() : 1,
      vipCount: LAYOUT.vips,
      dipCount: LAYOUT.dips,
      entryCount: LAYOUT.trustedFlows + LAYOUT.untrustedFlows + 1,
      ruleCount: LAYOUT.rules,
      poolCount: LAYOUT.pools,
      memberCount: LAYOUT.members,
      flows: 1_024,
    });
    super(ITEMS, { addressIpv6: MUX_IPV6, kernel: program, layout: LAYOUT });
    program.hops.set(NO_ROUTE, [{ ...bareHop(WAY.own), interface: 1 }]);
    this.#program = program;
    this.#hook = hook;
    this.#run = new ProgramRun(program.object.program(hook === "tc" ? "ananta_mux" : "take"));
  }

  override send(packet: Uint8Array): Uint8Array[] {
    const sent = this.#hook === "tc" ? this.#sentByTc(packet) : this.#sentByXdp(packet);
    if (sent === null) return super.send(packet);
    this.forwarded++;
    return [withoutPadding(sent)];
  }

  /** Null: the program passes the packet. No VIP is listed, so it passes all that it does not forward. */
  #sentByXdp(packet: Uint8Array): Uint8Array | null {
    const { verdict, packet: sent } = this.#run.xdp(packet);
    if (verdict === XDP_TX) return sent;
    expect(verdict).toBe(XDP_PASS);
    return null;
  }

  #sentByTc(packet: Uint8Array): Uint8Array | null {
    if (packet.length < TC_BYTES_MIN) return null;
    const { action, packet: sent } = this.#run.tc(packet);
    if (action === "redirect") return sent;
    expect(action).toBe("next");
    return null;
  }

  /** Ends a turn of the event loop: the kernel learns the flows that the pipeline has listed. */
  endTurn(): void {
    this.mux.known!.beforeWriting();
    const { ipv4, ipv6 } = this.mux.known!;
    this.#program.note(ipv4, ipv6);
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

function randomPacket(random: Random): Uint8Array {
  const isUdp = random.below(3) === 0;
  // Connections from a VIP may be redirected to FastPath.
  const client = `${random.below(30) === 0 ? VIP : "198.51.100.7"}:${40_000 + random.below(CLIENTS)}`;
  const payload = new Uint8Array(payloadBytes(random));
  for (let at = 0; at < payload.length; at++) payload[at] = random.below(256);
  const toRange = !isUdp && random.below(8) === 0;
  const port = isUdp ? 53 : toRange ? 10_320 + random.below(16) : 80;
  const letters = random.below(24) === 0 ? ["S", "S", "S", "S", "FA", "R", "SA", "SF"][random.below(8)]! : "A";
  const tos = random.below(4) === 0 ? random.below(256) : 0;
  const packet = isUdp
    ? udp(client, `${VIP}:${port}`, payload)
    : tcp(client, `${VIP}:${port}`, letters, { tos, payload, ttl: 1 + random.below(255) });
  const sent = random.below(3) === 0 ? overIpv6(packet, tos) : packet;
  if (random.below(50) === 0) damage(random, sent);
  return random.below(200) === 0 ? sent.subarray(0, random.below(sent.length)) : sent;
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

function randomChange(random: Random): MuxChange {
  const dipId = 1 + random.below(4);
  const locator = random.below(3) === 0 ? `fd00:1::${dipId}` : `10.${random.below(3)}.0.${dipId}`;
  const port = [80, 443, 10_330][random.below(3)]!;
  const changes: readonly (() => MuxChange)[] = [
    () => upsert({ ...dipItem(dipId, locator), hostId: dipId } as MuxItem),
    () => upsert(poolItem(...equalMembers(...[1, 2, 3, 4].filter(() => random.below(4) > 0)))),
    () => upsert(poolItem(...[1, 2, 3, 4].map((member) => ({ dipId: dip(member), weight: random.below(3) })))),
    () => upsert({ ...ruleItem(1, 80), distribution: random.below(3) as Distribution } as MuxItem),
    () => upsert(ruleItem(2, 80)),
    () => upsert(ruleItem(1 + random.below(2), port)),
    () => remove(`rule/${1 + random.below(2)}/6/${port === 80 && random.below(4) > 0 ? 443 : port}`),
    () => upsert(snatItem(1, 1_290 + random.below(2), dipId)),
    () => remove(`snat/1/6/${1_290 + random.below(2)}`),
  ];
  return changes[random.below(changes.length)]!();
}

const text = (packets: readonly Uint8Array[]): string =>
  packets.map((bytes) => Buffer.from(bytes).toString("hex")).join();

const TITLE = `kernel and pipeline of a MUX send the same bytes: %s (${needsRoot})`;

it.skipIf(!isRoot).each<Hook>(["xdp", "tc"])(TITLE, { timeout: 1_800_000 }, (hook) => {
  const random = createRandom(SEED);
  const kernel = new KernelMux(hook);
  const pipeline = new MuxBench(ITEMS, { addressIpv6: MUX_IPV6, layout: LAYOUT });
  const muxes = [kernel, pipeline];
  try {
    for (let sent = 0; sent < PACKETS; sent++) {
      if (random.below(CHANGE_EVERY) === 0) {
        const change = randomChange(random);
        const [first, second] = muxes.map((mux) => mux.change(change));
        expect(first).toEqual(second);
      }
      if (random.below(CHANGE_EVERY) === 0) {
        const ofHosts = new Map([1, 2, 3].map((hostId) => [hostId, (1 + random.below(3)) as TunnelFormats]));
        const ofOthers = (1 + random.below(2)) as TunnelFormat;
        for (const { mux } of muxes) mux.tables.dips.useTunnels({ ofHosts, ofOthers });
      }
      if (random.below(20) === 0) kernel.endTurn();
      if (random.below(100) === 0) {
        const ms = 1 + random.below(200);
        for (const mux of muxes) mux.elapse(ms);
      }
      const packet = randomPacket(random);
      const [actual, expected] = [text(kernel.send(packet)), text(pipeline.send(packet))];
      if (actual !== expected) expect(actual, `packet ${sent}, ${text([packet])}`).toBe(expected);
    }
    expect(kernel.forwarded / PACKETS).toBeGreaterThan(0.5);
  } finally {
    kernel.close();
  }
});
