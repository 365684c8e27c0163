/** The queues in which packets wait for a MUX's process, on a real interface. */
import { setTimeout as sleep } from "node:timers/promises";
import { afterEach, beforeAll, describe, expect, it } from "vitest";
import type { IpAddress } from "../../lib/core/brands.js";
import { PacketBatch } from "../../lib/dataplane/packet-batch.js";
import { QUEUE_PACKETS } from "../../lib/linux/ports/tap-device.js";
import { markRelayed } from "../../lib/packet/relay-mark.js";
import { nodeClock } from "../../lib/runtime/node/clock.js";
import type { XdpIoConfig } from "../../mux/config.js";
import { URGENT_PER_TICK } from "../../mux/dataplane/offload/kernel-tables.js";
import { enterOwnNetwork, ip, isRoot } from "../kit/own-network.js";
import { eventually, until } from "../kit/until.js";
import { equalMembers, locatorOf, poolItem, remove, SITE, upsert, VIP } from "../mux/dataplane/mux-kit.js";
import { asFirstFragment } from "../packet/first-fragment.js";
import { encapsulate, readEncapsulated, tcp, udp } from "../packet/packet-kit.js";
import { addRouter, makeCable, MuxOnCable, removeCable, Wire } from "./mux-on-cable.js";

const [OWN, OTHER] = ["10.9.0.2", "10.9.0.3"];
const CLIENT = "198.51.100.7:40000";
const EXCESS = 500;
/** Linux frees the slots of a queue in batches, so one that has been read from holds up to this many packets less. */
const RING_BATCH = 32;
const HOUR_NS = 3_600_000_000_000n;
const DROPS_ALL = 2 ** 31 - 1;
const MESSAGES = [
  encapsulate(udp("169.254.255.5:46804", "169.254.255.5:46804", new Uint8Array(32)), OTHER, OWN), // of a host
  udp(`${OTHER}:46802`, `${OWN}:46802`), // of a peer
];

const fragment = (vip = VIP): Uint8Array => asFirstFragment(udp(CLIENT, `${vip}:80`, new Uint8Array(8)));

function relayed(packet: Uint8Array): Uint8Array {
  const relay = encapsulate(packet, OTHER, OWN);
  markRelayed(new DataView(relay.buffer), 0);
  return relay;
}

describe.skipIf(!isRoot)("a MUX's tap device (needs root)", () => {
  let mux: MuxOnCable;
  let wire: Wire;

  function start(config: Partial<XdpIoConfig> = {}): void {
    makeCable();
    addRouter();
    mux = new MuxOnCable(SITE, config);
    wire = new Wire();
  }

  /** Sends more of `flood` than a queue holds, then `others`, while the process reads nothing. Returns the losses. */
  async function lostAfter(flood: Uint8Array, others: readonly Uint8Array[]): Promise<number> {
    const [readBefore, lostBefore] = [mux.packetsRead, mux.io.counters.lost];
    const lost = (): number => mux.io.counters.lost - lostBefore;
    for (let sent = 0; sent < QUEUE_PACKETS + EXCESS; sent++) wire.send(flood);
    for (const packet of others) wire.send(packet);
    await until(() => mux.packetsRead - readBefore + lost() === QUEUE_PACKETS + EXCESS + others.length);
    return lost();
  }

  beforeAll(() => enterOwnNetwork());
  afterEach(() => {
    mux.stop();
    wire.close();
    removeCable();
  });

  it.each([
    { what: "fragments", flood: fragment(), config: {} },
    { what: "fragments that a peer relays", flood: relayed(fragment()), config: {} },
    { what: "segments, without `fast`", flood: tcp(CLIENT, `${VIP}:80`, "A"), config: { fast: false } },
  ])("has room for hosts and peers in a flood of $what", async ({ flood, config }) => {
    start(config);
    expect(await lostAfter(flood, MESSAGES)).toBe(EXCESS);
  });

  it("has that room again after it was deleted", async () => {
    start();
    ip("link del ananta-mux");
    await eventually(() => ip("link show ananta-mux"));
    expect(await lostAfter(fragment(), MESSAGES)).toBe(EXCESS);
  });

  it("loses the packets of all VIPs alike, as fair shares assume", async () => {
    start();
    const other = "203.0.113.11" as IpAddress;
    mux.io.take([other]);
    expect(await lostAfter(fragment(), [fragment(other), relayed(fragment(other))])).toBe(EXCESS + 2);
  });

  describe("with a flow whose member has left the pool", () => {
    const segment = (flags: string, sequence: number, payload = new Uint8Array()): Uint8Array =>
      tcp(CLIENT, `${VIP}:80`, flags, { sequence, payload });
    const CONNECTION = [segment("S", 1), segment("A", 2)];
    const [SYN, ACK] = [segment("S", 900), segment("A", 901)];
    const DATAGRAM = udp(CLIENT, `${VIP}:53`);
    const locators = (): string[] =>
      wire.receive().map((frame) => readEncapsulated(frame.subarray(14)).outer.destination);
    const limitVip = (isConfigured: boolean): void =>
      mux.dataplane.tables.vips.setDropThreshold(0, DROPS_ALL, isConfigured);

    /** Returns the flow's DIP. The process then has no ticks, which would end the VIP's drops, but is not late. */
    async function begin(packets: readonly Uint8Array[]): Promise<number> {
      start();
      for (const packet of packets) wire.send(packet);
      const seen: string[] = [];
      await until(() => seen.push(...locators()) === packets.length && mux.dataplane.telemetry.gauges().flows === 1);
      const former = [1, 2, 3, 4].find((dipId) => locatorOf(dipId) === seen[0])!;
      mux.change(upsert(poolItem(...equalMembers(former === 1 ? 2 : 1))));
      mux.isLate = true;
      mux.dataplane.tick(nodeClock.nowMs(), new PacketBatch());
      mux.io.program.markAlive(process.hrtime.bigint() + HOUR_NS);
      return former;
    }

    it("moves a connection in a flood, although its VIP is above its fair share", async () => {
      const next = locatorOf((await begin(CONNECTION)) === 1 ? 2 : 1);
      limitVip(false);
      for (const packet of [SYN, ACK]) {
        await lostAfter(fragment(), [packet]);
        expect(locators()).toEqual([next]);
      }
    });

    it("moves datagrams whose DIP is gone, likewise", async () => {
      const former = await begin([DATAGRAM, DATAGRAM]);
      mux.change(remove(`dip/${former}`));
      limitVip(false);
      await lostAfter(fragment(), [DATAGRAM]);
      expect(locators()).toEqual([locatorOf(former === 1 ? 2 : 1)]);
    });

    it("keeps an open connection at its member in a flood, after forged SYNs", async () => {
      const former = await begin(CONNECTION);
      limitVip(false);
      await lostAfter(fragment(), [SYN, segment("S", 7_000)]);
      expect(locators()).toHaveLength(2);
      await lostAfter(fragment(), [segment("A", 2, new Uint8Array(9))]);
      expect(locators()).toEqual([locatorOf(former)]);
    });

    it("has room for hosts and peers in a flood of SYNs that may move the flow, and again after a tick", async () => {
      await begin(CONNECTION);
      for (let round = 0; round < 2; round++) {
        mux.dataplane.tick(nodeClock.nowMs(), new PacketBatch());
        const more = Array.from({ length: URGENT_PER_TICK }, () => SYN);
        const lost = await lostAfter(SYN, [...more, ...Array.from({ length: RING_BATCH }, () => MESSAGES).flat()]);
        expect(lost).toBeGreaterThanOrEqual(EXCESS);
        expect(lost).toBeLessThan(EXCESS + RING_BATCH);
      }
    });

    it("lets no more pass until a tick, although a slow process reads packets meanwhile", async () => {
      await begin(CONNECTION);
      await lostAfter(SYN, []);
      await sleep(100);
      limitVip(false);
      await lostAfter(fragment(), []);
      wire.receive();
      await lostAfter(fragment(), [SYN]);
      expect(locators()).toEqual([]);
    });

    it("makes no exception from a configured limit", async () => {
      await begin(CONNECTION);
      limitVip(true);
      await lostAfter(fragment(), [SYN]);
      expect(locators()).toEqual([]);
    });

    it("makes no exception for a sender whose MAC address looks like the tag", async () => {
      await begin(CONNECTION);
      limitVip(false);
      const before = mux.packetsRead;
      wire.send(fragment(), Uint8Array.of(2, 0, 0xa5, 0xa5, 0xa5, 0xa5));
      await until(() => mux.packetsRead > before);
      expect(mux.dataplane.telemetry.counters().drops.fair_share).toBe(1);
    });
  });
});
