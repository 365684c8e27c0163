/** A MUX probes hosts, and the data plane of a real Host Agent answers. The test simulates the network between them. */
import { describe, expect, it } from "vitest";
import type { DipId, HostId, IpAddress, LogIndex, MuxId } from "../../../lib/core/brands.js";
import type { HostItem } from "../../../lib/dataplane/host-items.js";
import { processMark } from "../../../lib/dataplane/host-probe.js";
import type { MuxItem } from "../../../lib/dataplane/mux-items.js";
import { PacketBatch } from "../../../lib/dataplane/packet-batch.js";
import { probingMuxes } from "../../../lib/dataplane/probing-muxes.js";
import { addressWords } from "../../../lib/packet/address-words.js";
import { FAREWELL_MS } from "../../../mux/hosts/probed-host.js";
import { type HostReport, HostProbes } from "../../../mux/hosts/host-probes.js";
import { AgentBench, dipItem as hostDip, muxItem } from "../../agent/dataplane/agent-kit.js";
import { batchOf, packetsOf, read } from "../../packet/packet-kit.js";
import { MuxBench, siteItem } from "../dataplane/mux-kit.js";

const MUX = "192.0.2.1";
const MUX_IPV6 = "2001:db8:255::1";
const BOOT = "b0".repeat(16);
const TICK_MS = 100;

const peerItem = (muxId: number, bootId: string): MuxItem => ({
  kind: "mux",
  muxId: muxId as MuxId,
  name: `mux-${muxId}`,
  incarnation: 1,
  address: `192.0.2.${muxId}` as IpAddress,
  bootId,
  joinedIndex: 1 as LogIndex,
});

const dipItem = (hostId: number, locator: string): MuxItem => ({
  kind: "dip",
  dipId: hostId as DipId,
  hostId: hostId as HostId,
  locator: locator as IpAddress,
});

/** Hosts with ids from 1, each with one DIP. Their agents answer over a network that may lose packets. */
class Net {
  readonly bench: MuxBench;
  readonly probes: HostProbes;
  readonly agents = new Map<number, AgentBench>();
  readonly locators: readonly string[];
  /** Hosts that probes do not reach: none of them, or only every second one. */
  readonly cut = new Map<number, "all" | "half">();
  /** Time in ms that answers take. */
  delayMs = 0;
  changes = 0;
  sent = 0;
  #late: { readonly atMs: number; readonly answer: readonly Uint8Array[] }[] = [];
  #passed = 0;

  constructor(locators: readonly string[], muxes: readonly MuxItem[] = [peerItem(1, BOOT)]) {
    this.locators = locators;
    const dips = locators.map((locator, at) => dipItem(at + 1, locator));
    this.bench = new MuxBench([siteItem, ...muxes, ...dips], { addressIpv6: MUX_IPV6 as IpAddress });
    this.probes = new HostProbes({
      tables: this.bench.mux.tables,
      bootId: BOOT,
      from: { ipv4: addressWords(MUX)!, ipv6: addressWords(MUX_IPV6)! },
      mark: Uint8Array.of(1, 2, 3, 4, 5, 6, 7, 8),
    });
    this.probes.onChange = () => {
      this.changes++;
    };
    for (const host of locators.keys()) this.startAgent(host + 1);
  }

  startAgent(host: number, bootId = `a${host}`.repeat(16)): void {
    const mux = { ...muxItem(), addressIpv6: MUX_IPV6 } as HostItem;
    const items = [hostDip(host, `10.0.0.${host}`, this.locators[host - 1]), mux];
    this.agents.set(host, new AgentBench(items, { processMark: processMark(bootId) }));
  }

  run(ms: number): void {
    for (let left = ms; left > 0; left -= TICK_MS) {
      this.bench.nowMs += TICK_MS;
      const due = this.#late.filter(({ atMs }) => atMs <= this.bench.nowMs);
      this.#late = this.#late.filter(({ atMs }) => atMs > this.bench.nowMs);
      for (const { answer } of due) expect(this.answer(answer)).toBe(0);
      const out = new PacketBatch();
      this.probes.tick(this.bench.nowMs, out);
      for (const packet of packetsOf(out)) this.#deliver(packet);
    }
  }

  /** Verdict on a host in the MUX's report; "not reported" if the host is not in it. */
  verdict(host: number): HostReport["verdict"] | "not reported" {
    return this.probes.report(this.bench.nowMs).hosts.find(({ hostId }) => hostId === host)?.verdict ?? "not reported";
  }

  answer(packets: readonly Uint8Array[]): number {
    const batch = batchOf(...packets);
    this.probes.take(batch, this.bench.nowMs);
    return batch.count;
  }

  #deliver(packet: Uint8Array): void {
    this.sent++;
    const host = this.locators.indexOf(read(packet).destination) + 1;
    const agent = this.agents.get(host);
    if (agent === undefined || !this.#passes(host)) return;
    agent.nowMs = this.bench.nowMs;
    const { toWire } = agent.wire(packet);
    expect(toWire.map((answer) => read(answer)).map(({ source, destination }) => [source, destination])).toEqual([
      [read(packet).destination, read(packet).source],
    ]);
    if (this.delayMs > 0) this.#late.push({ atMs: this.bench.nowMs + this.delayMs, answer: toWire });
    else expect(this.answer(toWire)).toBe(0);
  }

  #passes(host: number): boolean {
    const how = this.cut.get(host);
    return how === undefined || (how === "half" && this.#passed++ % 2 === 0);
  }
}

const HOSTS = ["10.0.0.1", "10.0.0.2", "2001:db8::3"];

describe("host probes", () => {
  it("judge every host good that answers, over IPv4 and IPv6, with few packets", () => {
    const net = new Net(HOSTS);
    net.run(10_000);
    expect(HOSTS.map((_, at) => net.verdict(at + 1))).toEqual(["good", "good", "good"]);
    expect(net.changes).toBe(0);
    expect(net.sent).toBeLessThanOrEqual(HOSTS.length * 52);
    expect(net.agents.get(1)!.drops()).toEqual({});
    expect(net.agents.get(1)!.agent.hostProbes().answered).toBeGreaterThan(45);
  });

  it.each([0, 100])(
    "find a dead host silent within 600 ms, and tell so at once (dies %i ms after a round)",
    (after) => {
      const net = new Net(HOSTS);
      net.run(2_000 + after);
      net.agents.delete(2);
      const diedMs = net.bench.nowMs;
      while (net.changes === 0) net.run(TICK_MS);
      expect(net.bench.nowMs - diedMs).toBeLessThanOrEqual(600);
      expect(net.verdict(2)).toBe("silent");
      expect(net.probes.report(net.bench.nowMs)).toMatchObject({ hearsOthers: true });
      expect([net.verdict(1), net.verdict(3)]).toEqual(["good", "good"]);
      net.run(60_000);
      expect(net.changes).toBe(1);
      net.startAgent(2, "c2".repeat(16));
      net.run(300);
      expect(net.verdict(2)).toBe("good");
      const [, report] = net.probes.report(net.bench.nowMs).hosts;
      expect(report?.marks).toEqual(["c2".repeat(8), "a2".repeat(8)]);
    },
  );

  it("judge a host good again after four answers", () => {
    const net = new Net(HOSTS);
    net.run(2_000);
    net.cut.set(1, "all");
    net.run(5_000);
    expect(net.verdict(1)).toBe("silent");
    net.cut.delete(1);
    net.run(500);
    expect(net.verdict(1)).toBe("good");
    net.run(5_000);
    expect([net.verdict(1), net.changes]).toEqual(["good", 2]);
  });

  it("judge a busy host good that answers each probe, but late, also when it has been silent for a second", () => {
    const net = new Net(HOSTS);
    net.run(2_000);
    net.delayMs = 400;
    for (let second = 0; second < 20; second++) {
      net.run(1_000);
      expect(net.verdict(1)).toBe("good");
    }
    net.cut.set(1, "all");
    net.run(1_000);
    expect(net.verdict(1)).toBe("silent");
    net.cut.delete(1);
    net.run(2_500);
    expect([1, 2, 3].map((host) => net.verdict(host))).toEqual(["good", "good", "good"]);
    net.run(20_000);
    expect(net.changes, "silent, lossy, good").toBe(3);
  });

  it("judge a host bad that loses every second probe and answers the others late", () => {
    const net = new Net(HOSTS);
    net.delayMs = 900;
    net.run(5_000);
    expect(net.verdict(1)).toBe("good");
    net.cut.set(1, "half");
    net.run(4_000);
    let bad = 0;
    for (let second = 0; second < 60; second++) {
      net.run(1_000);
      if (net.verdict(1) !== "good") bad++;
    }
    expect(bad).toBeGreaterThan(50);
  });

  it("judge a host bad within 2 s when its uplink loses every second packet, as long as the loss lasts", () => {
    const net = new Net(HOSTS);
    net.run(2_000);
    net.cut.set(3, "half");
    net.run(2_000);
    expect(net.verdict(3)).not.toBe("good");
    for (let second = 0; second < 60; second++) {
      net.run(1_000);
      expect(net.verdict(3)).not.toBe("good");
    }
  });

  it("report a host that has never answered after 2 s, without a mark, and then probe it once per second", () => {
    const net = new Net(HOSTS);
    net.agents.delete(1);
    net.run(1_900);
    expect([net.verdict(1), net.verdict(2), net.changes]).toEqual(["not reported", "good", 0]);
    net.run(400);
    expect(net.probes.report(net.bench.nowMs)).toMatchObject({
      hearsOthers: true,
      hosts: [{ hostId: 1, verdict: "silent", marks: [] }, { verdict: "good" }, { verdict: "good" }],
    });
    expect([net.changes, net.probes.counts.silent]).toEqual([1, 0]);
    const sent = net.sent;
    net.run(60_000);
    expect(net.sent - sent).toBeLessThanOrEqual(60 * (1 + 5 + 5) + 60);
    net.startAgent(1);
    net.run(1_200);
    expect(net.verdict(1)).toBe("good");
  });

  it("wait 10 s for an agent that announced its end, and no longer for its successor", () => {
    const net = new Net(HOSTS);
    net.run(2_000);
    const out = new PacketBatch();
    for (const host of [1, 2]) {
      const agent = net.agents.get(host)!;
      agent.agent.farewell(agent.nowMs, out);
      net.agents.delete(host);
    }
    expect(net.answer(packetsOf(out))).toBe(0);
    net.run(FAREWELL_MS - 200);
    // Neither silent nor good: a report on the former agent would keep its name from the successor.
    expect([net.verdict(1), net.verdict(2)]).toEqual(["not reported", "not reported"]);
    net.startAgent(2, "c2".repeat(16));
    net.run(500);
    net.agents.delete(2);
    net.run(800);
    expect([net.verdict(1), net.verdict(2)]).toEqual(["silent", "silent"]);
  });

  it("count no probe as lost that could not be sent, because the interface has no free frames", () => {
    const net = new Net(HOSTS);
    net.run(2_000);
    const { sent } = net.probes.counts;
    class NoFrames extends PacketBatch {
      override reserve(): number {
        return -1;
      }
    }
    for (let tick = 0; tick < 50; tick++) {
      net.bench.nowMs += TICK_MS;
      expect(net.probes.tick(net.bench.nowMs, new NoFrames())).toBe(true); // the caller does not repeat it at once
    }
    expect([net.probes.counts.sent - sent, net.changes, net.probes.counts.silent]).toEqual([0, 0, 0]);
    net.run(1_000);
    expect(net.probes.report(net.bench.nowMs).hosts.map(({ verdict }) => verdict)).toEqual(["good", "good", "good"]);
  });

  it("accept answers only from a host that has received the probe", () => {
    const net = new Net(HOSTS);
    net.run(1_000);
    const out = new PacketBatch();
    net.probes.tick(net.bench.nowMs + 200, out);
    const [probe] = packetsOf(out);
    const [answer] = net.agents.get(1)!.wire(probe!).toWire;
    const forged = answer!.slice();
    forged[forged.length - 10]! ^= 1; // the MUX's random number
    net.agents.delete(1);
    for (let tick = 0; tick < 20; tick++) {
      net.run(TICK_MS);
      net.answer([forged]);
    }
    expect(net.verdict(1)).toBe("silent");
  });

  it("leave other packets in the batch, in their order", () => {
    const net = new Net(HOSTS);
    const out = new PacketBatch();
    net.run(1_000);
    net.probes.tick(net.bench.nowMs + 200, out);
    const probes = packetsOf(out);
    const plain = [1, 2, 3].map((length) => new Uint8Array(60 + length).fill(length));
    const batch = batchOf(plain[0]!, probes[0]!, plain[1]!, probes[1]!, plain[2]!);
    net.probes.take(batch, net.bench.nowMs);
    expect(packetsOf(batch)).toEqual(plain);
  });
});

describe("choice of the MUXes that probe a host", () => {
  const muxIds = Array.from({ length: 8 }, (_, at) => at + 1);
  const hostIds = Array.from({ length: 1_000 }, (_, at) => at + 1);

  it("gives every MUX an equal share, and keeps most pairs when a MUX leaves", () => {
    const shares = new Map<number, number>();
    let moved = 0;
    for (const hostId of hostIds) {
      const chosen = probingMuxes(hostId, muxIds);
      expect(new Set(chosen).size).toBe(2);
      for (const muxId of chosen) shares.set(muxId, (shares.get(muxId) ?? 0) + 1);
      const without = probingMuxes(hostId, muxIds.slice(1));
      moved += without.filter((muxId) => !chosen.includes(muxId)).length;
    }
    for (const muxId of muxIds) expect(shares.get(muxId)).toBeGreaterThan(180);
    expect(Math.max(...shares.values())).toBeLessThan(330);
    expect(moved).toBe(shares.get(1));
  });

  it("makes a MUX judge only the hosts for which it is chosen", () => {
    const locators = Array.from({ length: 12 }, (_, at) => `10.0.0.${at + 1}`);
    const net = new Net(locators, [
      peerItem(1, BOOT),
      ...[2, 3, 4].map((muxId) => peerItem(muxId, `0${muxId}`.repeat(16))),
    ]);
    net.run(6_000);
    const reported = net.probes.report(net.bench.nowMs).hosts.map(({ hostId }) => hostId);
    expect(reported).toEqual(
      locators.map((_, at) => at + 1).filter((host) => probingMuxes(host, [1, 2, 3, 4]).includes(1)),
    );
    expect(reported.length).toBeGreaterThan(2);
    expect(net.agents.get(12)!.agent.hostProbes().answered).toBeGreaterThan(0); // all are known
  });
});
