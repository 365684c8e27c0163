/** A MUX on a real interface whose process is stopped or killed. Its programs forward, and answer the neighbours. */
import { execFileSync, spawn } from "node:child_process";
import { createSocket } from "node:dgram";
import { once } from "node:events";
import { afterEach, beforeAll, beforeEach, describe, expect, it, vi } from "vitest";
import type { IpAddress } from "../../lib/core/brands.js";
import { AddressResponder } from "../../lib/linux/network/address-responder.js";
import { addressWords } from "../../lib/packet/address-words.js";
import { buildIpv6Packet } from "../../lib/packet/build.js";
import { PROTOCOL_ICMPV6 } from "../../lib/packet/ipv4.js";
import {
  NEIGHBOUR_SOLICITATION,
  neighbourAnnouncement,
  neighbourAnswer,
  neighbourProbe,
  readNeighbourClaim,
} from "../../lib/packet/neighbour-messages.js";
import { HeldVips } from "../../mux/kernel/held-vips.js";
import { LastingFilters } from "../../mux/kernel/lasting-filters.js";
import { removeStubs } from "../../mux/kernel/mux-attach.js";
import { enterOwnNetwork, ip, isRoot } from "../kit/own-network.js";
import { eventually, until } from "../kit/until.js";
import { dipItem, SITE, snatItem, upsert, VIP } from "../mux/dataplane/mux-kit.js";
import { read, readEncapsulated, tcp, udp } from "../packet/packet-kit.js";
import { HOLDING_MUX, holdingMux, VIPS } from "./holding-mux.js";
import { addRouter, makeCable, MUX_MAC, MuxOnCable, removeCable, ROUTER_MAC, Wire } from "./mux-on-cable.js";
import { overIpv6 } from "./over-ipv6.js";

const RUN_TS = new URL("../../scripts/run-ts.mjs", import.meta.url).href;
const ETHERNET_BYTES = 14;
const PEER_MAC = Uint8Array.of(2, 0, 0, 0, 0, 9);
const SYN = tcp("198.51.100.7:40000", `${VIP}:80`, "S");

const tc = (words: string): string => String(execFileSync("tc", words.split(" ")));
const filters = (): string => tc("filter show dev eth0 ingress") + tc("filter show dev eth0 egress");
const lastingIds = (): readonly string[] => filters().match(/(?<=ananta_last_\w+.* id )\d+/g) ?? [];
const askerOf = (vip: IpAddress): IpAddress => (vip === VIP ? "10.9.0.1" : "fd00:9::1") as IpAddress;
const answerOf = (vip: IpAddress): Uint8Array =>
  neighbourAnswer({ target: vip, askerMac: ROUTER_MAC, asker: askerOf(vip) }, MUX_MAC);

/** Returns the router's question for a VIP. */
function questionFor(vip: IpAddress): Uint8Array {
  const frame = neighbourProbe(vip, ROUTER_MAC);
  if (vip === VIP) return frame.fill(0, 28, 32).with(28, 10).with(29, 9).with(31, 1);
  const body = frame.slice(ETHERNET_BYTES + 40).fill(0, 2, 4);
  expect(body[0]).toBe(NEIGHBOUR_SOLICITATION);
  const ends = { source: addressWords(askerOf(vip))!, destination: addressWords(vip)! };
  const packet = buildIpv6Packet({ ...ends, protocol: PROTOCOL_ICMPV6, body, hopLimit: 255 });
  return Uint8Array.of(...frame.subarray(0, ETHERNET_BYTES), ...packet);
}

describe.skipIf(!isRoot)("a MUX without a running process (needs root)", () => {
  let undo: (() => unknown)[] = [];
  let wire: Wire;
  let holder: ReturnType<typeof holdingMux>;

  beforeAll(() => enterOwnNetwork());
  beforeEach(() => {
    makeCable();
    addRouter();
    wire = new Wire();
  });
  afterEach(async () => {
    for (const step of undo.reverse()) await step();
    undo = [];
    wire.close();
    removeCable();
  });

  async function start(): Promise<void> {
    const { mux, responder } = (holder = holdingMux());
    undo.push(() => {
      responder.close();
      mux.stop();
    });
    await until("the lasting filters", () => lastingIds().length === 2);
    await answersTo();
  }

  /** Closes what the end of its process would close. The first test shows that with a real kill. */
  function kill(): void {
    const spies = [vi.spyOn(LastingFilters.prototype, "keepAt"), vi.spyOn(HeldVips.prototype, "answerFor")];
    for (const spy of spies) spy.mockReturnValue();
    undo.pop()!();
    for (const spy of spies) spy.mockRestore();
  }

  /** Stops the ticks and the answers of the process, as if it had hung a minute ago. */
  function hang(): void {
    holder.mux.isLate = true;
    holder.mux.io.program.markAlive(process.hrtime.bigint() - 60_000_000_000n);
    const spy = vi.spyOn(HeldVips.prototype, "answerFor").mockReturnValue();
    holder.responder.close();
    spy.mockRestore();
  }

  /** Sends the frames and a SYN. Returns the answers for VIPs that come before the SYN's tunnel packet. */
  async function answersTo(...frames: readonly Uint8Array[]): Promise<readonly Uint8Array[]> {
    for (const frame of frames) wire.sendFrame(frame);
    wire.send(SYN);
    const received: Uint8Array[] = [];
    const isTunnel = (frame: Uint8Array): boolean => frame[12] === 8 && frame[13] === 0 && (frame[0]! & 1) === 0;
    await until("the SYN", () => received.push(...wire.receiveAll()) > 0 && received.some(isTunnel));
    return received.filter((frame) => VIPS.some((vip) => readNeighbourClaim(frame)?.address === vip));
  }

  const toAll = (frame: Uint8Array): Uint8Array => frame.slice().fill(0xff, 0, 6);
  const lateAnswers = (vip: IpAddress): readonly Uint8Array[] => [toAll(answerOf(vip)), answerOf(vip)];

  describe.each([
    ["xdp", "best"],
    ["tc", "classic"],
  ])("at the %s hook, with the %s tc hooks", (hook, hooks) => {
    it("forwards each packet once after a kill, to the same hosts, also for the server's own clients", async () => {
      const child = spawn("node", ["--import", RUN_TS, HOLDING_MUX, hook, hooks], { stdio: "inherit" });
      const ended = once(child, "exit");
      undo.push(() => child.kill("SIGKILL") && ended);
      await until("the lasting filters", () => lastingIds().length === 2);
      const packets = [1, 2, 3, 4, 5, 6].map((port) => tcp(`198.51.100.7:${port}`, `${VIP}:80`, "S"));
      const forwarded = async (): Promise<readonly Uint8Array[]> => {
        for (const packet of [...packets, ...packets.map((packet) => overIpv6(packet))]) wire.send(packet);
        const frames: Uint8Array[] = [];
        await until("12 packets", () => frames.push(...wire.receive()) >= 12);
        return frames;
      };
      const before = await forwarded();
      child.kill("SIGKILL");
      await ended;
      expect(await forwarded()).toEqual(before);

      for (const vip of VIPS) {
        ip(`route add ${vip} dev eth0`);
        const socket = createSocket(vip === VIP ? "udp4" : "udp6");
        undo.push(() => socket.close());
        await eventually(() => {
          socket.send("call", 53, vip, () => undefined);
          const hosts = wire.receive().map((frame) => read(frame.slice(ETHERNET_BYTES)).destination);
          expect(hosts.join()).toMatch(/10\.0\.0\.\d/);
        });
      }
    });
  });

  it("answers for its VIPs as the process would, and to everybody while that is late", async () => {
    await start();
    const questions = VIPS.map(questionFor);
    holder.mux.isLate = true;
    const late = VIPS.flatMap(lateAnswers);
    await eventually(async () => expect(await answersTo(...questions)).toEqual(late));
    holder.mux.isLate = false;
    await eventually(async () => expect(await answersTo(...questions)).toEqual(VIPS.map(answerOf)));
  });

  it.each(VIPS)("answers for %s after a kill, until another server announces it", async (vip) => {
    await start();
    kill();
    const other = VIPS.find((each) => each !== vip)!;
    expect(await answersTo(questionFor(vip))).toContainEqual(answerOf(vip));
    expect(await answersTo(neighbourProbe(vip, PEER_MAC), questionFor(vip))).toHaveLength(2);
    const ofSuccessor = neighbourAnnouncement(vip, MUX_MAC); // which may be killed before it has its own filters
    expect(await answersTo(ofSuccessor, questionFor(vip))).toEqual(lateAnswers(vip));
    const answers = await answersTo(neighbourAnnouncement(vip, PEER_MAC), questionFor(vip), questionFor(other));
    expect(answers).toEqual(lateAnswers(other));
  });

  // A lone MUX does not defend a VIP of which one pool is on a silent host, but goes on serving its other ports.
  it("answers for VIPs that it holds without defending them, while it hangs", async () => {
    await start();
    holder.responder.answerFor(VIPS, []);
    hang();
    expect(await answersTo(...VIPS.map(questionFor))).toEqual(VIPS.flatMap(lateAnswers));
  });

  // The announcer may be a stray device, or a MUX that has died since.
  it("answers again while it hangs, when a question is repeated after another's announcement", async () => {
    await start();
    hang();
    const questions = VIPS.map(questionFor);
    const announcements = VIPS.map((vip) => neighbourAnnouncement(vip, PEER_MAC));
    expect(await answersTo(...announcements, ...questions)).toEqual([]);
    await eventually(async () => expect(await answersTo(...questions)).toEqual(VIPS.flatMap(lateAnswers)));
    expect(await answersTo(...announcements, ...questions)).toEqual([]);
  });

  it.each(
    VIPS.flatMap((vip) => [
      { vip, how: "defends", defended: [vip] },
      { vip, how: "only holds", defended: [] },
    ]),
  )("gives $vip up to a MUX that $how it, if the announcement was lost", async ({ vip, defended }) => {
    await start();
    kill();
    const peer = new AddressResponder("far");
    undo.push(() => peer.close());
    peer.answerFor([vip], defended, [vip]);
    expect(await answersTo(questionFor(vip))).toHaveLength(2);
    await eventually(async () => expect(await answersTo(questionFor(vip))).toEqual([]));
  });

  it("keeps answering while it runs, whatever another device announces", async () => {
    await start();
    for (const vip of VIPS) {
      wire.sendFrame(neighbourAnnouncement(vip, PEER_MAC));
      wire.sendFrame(questionFor(vip));
      await eventually(() => expect(wire.receiveAll()).toContainEqual(answerOf(vip)));
    }
  });

  it("leaves all packets to the kernel a day after a kill", async () => {
    await start();
    holder.mux.io.program.markAlive(process.hrtime.bigint() - 86_401_000_000_000n);
    kill();
    ip(`address add ${VIP}/32 dev eth0`);
    const socket = createSocket("udp4").bind(53);
    undo.push(() => socket.close());
    await once(socket, "listening");
    wire.send(udp("10.9.0.1:40000", `${VIP}:53`));
    await once(socket, "message");
  });

  it("puts no egress filter into a qdisc of the kind ingress", async () => {
    tc("qdisc add dev eth0 ingress");
    const { mux, responder } = holdingMux();
    undo.push(
      () => mux.stop(),
      () => responder.close(),
    );
    await until("the lasting filter", () => lastingIds().length > 0);
    expect(filters()).not.toContain("ananta_last_out");
  });

  it("leaves tunnel packets and messages to the kernel after a kill", async () => {
    await start();
    kill();
    const socket = createSocket("udp4").bind(46_802);
    undo.push(() => socket.close());
    await once(socket, "listening");
    wire.send(udp("10.9.0.3:46802", "10.9.0.2:46802"));
    await once(socket, "message");
  });

  it("goes on while its successor has no VIPs, and is replaced when that announces", async () => {
    await start();
    kill();
    const former = lastingIds();
    const successor = new MuxOnCable([], { hook: "tc" });
    undo.push(() => successor.stop());
    expect(await answersTo(questionFor(VIPS[0]!))).toHaveLength(2);
    successor.change(...[...SITE, ...[1, 2, 3, 4].map((dipId) => dipItem(dipId, "10.0.0.77"))].map(upsert));
    successor.io.take([VIPS[0]!]);
    successor.io.outlive(true);
    await until("other filters", () => lastingIds().every((id) => !former.includes(id)));
    expect([lastingIds().length, await answersTo(questionFor(VIPS[0]!))]).toEqual([2, []]);
    wire.send(SYN);
    const [frame] = await until(() => [wire.receive()].find(({ length }) => length > 0));
    expect(readEncapsulated(frame!.slice(ETHERNET_BYTES)).outer.destination).toBe("10.0.0.77");
  });

  it("keeps its connections while its successor announces, until the agents can tell that about them", async () => {
    await start();
    kill();
    const former = lastingIds();
    const successor = new MuxOnCable([], { hook: "tc" });
    undo.push(() => successor.stop());
    successor.hasLateAgents = true;
    const isOfSuccessor = async (port: number, flags: string): Promise<boolean> => {
      wire.send(tcp(`198.51.100.7:${port}`, `${VIP}:80`, flags));
      const [frame] = await until(() => [wire.receive()].find(({ length }) => length > 0));
      return readEncapsulated(frame!.slice(ETHERNET_BYTES)).outer.destination === "10.0.0.77";
    };
    successor.change(...[...SITE, ...[1, 2, 3, 4].map((dipId) => dipItem(dipId, "10.0.0.77"))].map(upsert));
    successor.io.program.list(VIPS[0]!);
    expect(await isOfSuccessor(40_001, "S")).toBe(false);
    successor.io.take([VIPS[0]!]);
    successor.io.outlive(true);
    const packets = [await isOfSuccessor(40_001, "A"), await isOfSuccessor(40_002, "S")];
    expect([packets, lastingIds()]).toEqual([[false, true], former]);
    successor.hasLateAgents = false;
    await until("other filters", () => lastingIds().every((id) => !former.includes(id)));
    expect(await isOfSuccessor(40_001, "A")).toBe(true);
  });

  it("gives the filters the new tables when they grow, and restores filters that others remove", async () => {
    const mux = new MuxOnCable(SITE, { hook: "tc" });
    undo.push(() => mux.stop());
    mux.io.outlive(true);
    const small = await until(() => lastingIds().length === 2 && lastingIds());
    mux.change(...Array.from({ length: 3_000 }, (_, at) => upsert(snatItem(1, 2_000 + at, 1))));
    await until("other filters", () => lastingIds().every((id) => !small.includes(id)));
    tc("qdisc del dev eth0 clsact");
    await until("the filters", () => lastingIds().length === 2);
  });

  it.each([
    ["a drain of its successor", (mux: MuxOnCable) => mux.io.outlive(false)],
    ["a clean stop of its successor", (mux: MuxOnCable) => mux.stop()],
    ["--remove", () => removeStubs()],
  ])("ends with %s, and leaves no qdisc", async (_, end) => {
    const before = tc("qdisc show dev eth0");
    await start();
    kill();
    const successor = new MuxOnCable([], { hook: "tc" });
    undo.push(() => successor.stop());
    end(successor);
    expect([lastingIds(), tc("qdisc show dev eth0")]).toEqual([[], before]);
  });

  it.each([
    ["it has found", ["qdisc add dev eth0 clsact"], []],
    ["has a filter of other software", [], ["filter add dev eth0 egress u32 match u32 0 0"]],
  ])("leaves a qdisc that %s", async (_, before, after) => {
    before.forEach(tc);
    await start();
    after.forEach(tc);
    kill();
    expect(removeStubs()).toEqual(["filters of a MUX at eth0"]);
    expect([lastingIds(), tc("qdisc show dev eth0")]).toEqual([[], expect.stringContaining("clsact")]);
  });
});
