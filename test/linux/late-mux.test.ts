/** Packets that the MUX's tc program leaves to a process that runs, and decides about if that is late. */
import { afterEach, beforeEach, describe, expect, it } from "vitest";
import type { MuxItem } from "../../lib/dataplane/mux-items.js";
import { addressWords } from "../../lib/packet/address-words.js";
import { KERNEL_LAYOUT, URGENT_PER_TICK } from "../../mux/dataplane/offload/kernel-tables.js";
import { dispatchItems } from "../mux/dataplane/dispatch-kit.js";
import { equalMembers, locatorOf, poolItem, remove, upsert, VIP, vipItem } from "../mux/dataplane/mux-kit.js";
import { tcp, udp } from "../packet/packet-kit.js";
import { KernelBench } from "./kernel-bench.js";
import { isRoot } from "./namespace.js";
import { overIpv6 } from "./over-ipv6.js";
import { ProgramRun } from "./run-program.js";

const CLIENT = "198.51.100.7";
const HOUR_NS = 3_600_000_000_000n;
/** Offset of the last byte of the outer destination, which is the id of the DIP. */
const DIP_AT = 19;
const DIPS = [1, 2, 3, 4];

describe.skipIf(!isRoot).each(["IPv4", "IPv6"])("the program of a late MUX, with %s (needs root)", (family) => {
  let bench: KernelBench;
  let run: ProgramRun;
  const inFamily = (packet: Uint8Array): Uint8Array => (family === "IPv6" ? overIpv6(packet) : packet);
  const segment = (port: number, flags: string, sequence = 1): Uint8Array =>
    inFamily(tcp(`${CLIENT}:${port}`, `${VIP}:80`, flags, { sequence }));
  const datagram = (port: number): Uint8Array => inFamily(udp(`${CLIENT}:${port}`, `${VIP}:53`));
  // The programs have the real clock, so the times are far from it.
  const setLate = (isLate: boolean): void =>
    bench.program.markAlive(process.hrtime.bigint() + (isLate ? -HOUR_NS : HOUR_NS));
  const without = (dipId: unknown): MuxItem => poolItem(...equalMembers(...DIPS.filter((other) => other !== dipId)));

  beforeEach(() => {
    bench = new KernelBench();
    for (const item of bench.items) if (item.kind === "vip") bench.program.list(item.address);
    run = new ProgramRun(bench.program.object.program("ananta_mux"));
    bench.elapse(0);
    setLate(false);
  });
  afterEach(() => {
    run.close();
    bench.program.object.close();
  });

  /** Returns the DIP to which the program sends the packet. */
  function fate(sent: Uint8Array): number | "waits" {
    const { packet } = run.tc(sent);
    return packet.length > sent.length ? packet[DIP_AT]! : "waits";
  }

  /** Opens a connection, and lets the pipeline give it an entry. Returns its DIP. */
  function open(port: number): unknown {
    const dip = fate(segment(port, "S"));
    expect(fate(segment(port, "A", 2))).toBe(dip);
    bench.elapse(100);
    return dip;
  }

  function useLeastConnections(): void {
    const { program } = bench;
    const resized = program.resized({ ...program.sizes, synCache: program.largest.synCache });
    bench.mux.kernelTables!.resize(resized.sizes, () => program.take(resized));
    run.close();
    run = new ProgramRun(program.object.program("ananta_mux"));
    bench.change(...dispatchItems({ leastConnections: true }).map(upsert));
  }

  it("moves the ports of a connection whose member has left once it is closed, and the pipeline follows", () => {
    const former = open(40_000);
    bench.change(upsert(without(former)));
    expect(fate(segment(40_000, "S", 900))).toBe("waits");
    setLate(true);
    const ofOpen = [segment(40_000, "S", 900), segment(40_000, "A", 2), segment(40_000, "FA", 2)];
    expect(ofOpen.map(fate)).toEqual([former, former, former]);
    const dip = fate(segment(40_000, "S", 900));
    expect(DIPS.filter((other) => other !== former)).toContain(dip);
    expect(fate(segment(40_000, "A", 901))).toBe(dip);
    bench.elapse(20_000);
    setLate(false);
    expect([fate(segment(40_000, "A", 901)), bench.send(segment(40_000, "A", 901))[0]![DIP_AT]]).toEqual([dip, dip]);
  });

  it("takes no GSO packet for urgent, because one credit would then pay for many segments", () => {
    bench.change(remove(`dip/${String(open(40_000))}`));
    const credit = (): unknown => new Int32Array(bench.program.shared)[KERNEL_LAYOUT.shared.urgent_credit];
    const data = inFamily(tcp(`${CLIENT}:40000`, `${VIP}:80`, "A", { sequence: 2, payload: new Uint8Array(1_000) }));
    expect([fate(data), credit()]).toEqual(["waits", URGENT_PER_TICK - 1]);
    run.segmentBytes = 100;
    expect([fate(data), credit()]).toEqual(["waits", URGENT_PER_TICK - 1]);
  });

  it.each(["tc", "xdp"] as const)("notes an end that %s forwards before the process counts as late", (hook) => {
    const former = open(40_000);
    bench.change(upsert(without(former)));
    const end = segment(40_000, "FA", 2);
    expect((hook === "tc" ? run.tc(end).packet : bench.run(end).packet).length).toBeGreaterThan(end.length + 14);
    setLate(true);
    expect(DIPS.filter((other) => other !== former)).toContain(fate(segment(40_000, "S", 900)));
  });

  it.each([
    ["pending", 0],
    ["in the flow table", 100],
  ])("sends the copy of a SYN elsewhere if its member has left, and its flow is %s", (_, elapsedMs) => {
    const former = fate(segment(40_000, "S"));
    if (elapsedMs > 0) bench.elapse(elapsedMs);
    bench.change(upsert(without(former)));
    setLate(true);
    const dip = fate(segment(40_000, "S"));
    expect(DIPS.filter((other) => other !== former)).toContain(dip);
    expect(fate(segment(40_000, "A", 2))).toBe(dip);
  });

  it("keeps half-closed connections at members that take new ones, when the pool has grown", () => {
    bench.change(...dispatchItems({}).map(upsert));
    const whole = dispatchItems({}).find((item) => item.kind === "pool")!;
    bench.change(upsert({ ...whole, members: whole.members.slice(0, 2) }));
    const ports = Array.from({ length: 20 }, (_, number) => 40_000 + number);
    const formers = ports.map(open);
    bench.change(upsert(whole));
    setLate(true);
    for (const port of ports) for (const flags of ["FA", "S"]) fate(segment(port, flags, 2));
    expect(ports.map((port) => fate(segment(port, "A", 3)))).toEqual(formers);
  });

  it("moves a flow of datagrams whose DIP is gone", () => {
    const former = fate(datagram(40_000));
    fate(datagram(40_000));
    bench.elapse(100);
    bench.change(upsert(without(former)), remove(`dip/${former}`));
    expect(fate(datagram(40_000))).toBe("waits");
    setLate(true);
    const dip = fate(datagram(40_000));
    expect(DIPS.filter((other) => other !== former)).toContain(dip);
    setLate(false);
    expect(fate(datagram(40_000))).toBe(dip);
  });

  it("sends the copy of a SYN after it, when least connections has chosen another member for a closed flow", () => {
    useLeastConnections();
    const former = open(40_000);
    setLate(true);
    fate(segment(40_000, "FA", 2));
    for (let port = 41_000; fate(segment(port, "S")) !== former; port++);
    const dip = fate(segment(40_000, "S", 900));
    expect(DIPS.filter((other) => other !== former)).toContain(dip);
    expect([fate(segment(40_000, "S", 900)), fate(segment(40_000, "A", 901))]).toEqual([dip, dip]);
  });

  it("serves ports that are used again and again with least connections, and no SYN moves an open connection", () => {
    useLeastConnections();
    const kept = open(39_999);
    setLate(true);
    // The port is used again, and its member has the fewest connections.
    const again = [segment(39_999, "FA", 2), segment(39_999, "S"), segment(39_999, "A", 2)];
    expect(again.map(fate)).toEqual([kept, kept, kept]);
    const used = new Set<unknown>();
    for (let number = 0; number < 200; number++) {
      const [port, sequence] = [40_000 + (number % 32), number * 1_000];
      const dips = [fate(segment(port, "S", sequence)), fate(segment(port, "A", sequence + 1))];
      if (number % 3 > 0) dips.push(fate(segment(port, "FA", sequence + 1)));
      expect(new Set(dips).size).toBe(1);
      used.add(dips[0]);
      expect([fate(segment(39_999, "S", sequence)), fate(segment(39_999, "A", 2))]).toEqual([kept, kept]);
    }
    expect(used.size).toBeGreaterThan(1);
    expect(used).not.toContain("waits");
  });

  it("lets no SYN wait whose ports have an open connection, with least connections", () => {
    useLeastConnections();
    const ports = [40_000, 40_001, 40_002, 40_003, 40_004, 40_005];
    const formers = ports.map(open);
    expect(ports.map((port) => fate(segment(port, "S", 900)))).toEqual(formers);
    expect(ports.map((port) => bench.send(segment(port, "S", 1_800))[0]![DIP_AT])).toEqual(formers);
  });

  it("moves the ports of a connection that has begun and ended while the process was late", () => {
    setLate(true);
    const former = fate(segment(40_000, "S"));
    for (const flags of ["A", "FA"]) fate(segment(40_000, flags, 2));
    for (let port = 1_024; port < 40_000; port++) fate(segment(port, "S")); // the report of its end is lost
    setLate(false);
    bench.elapse(100);
    bench.change(upsert(without(former)));
    setLate(true);
    expect(DIPS.filter((other) => other !== former)).toContain(fate(segment(40_000, "S", 900)));
  });

  it("takes a connection for open that has the ports of one that was closed a moment before", () => {
    setLate(true);
    const former = fate(segment(40_000, "S"));
    for (const flags of ["A", "FA"]) fate(segment(40_000, flags, 2));
    expect([fate(segment(40_000, "S", 900)), fate(segment(40_000, "A", 901))]).toEqual([former, former]);
    bench.change(upsert(without(former)));
    expect([fate(segment(40_000, "S", 5_000)), fate(segment(40_000, "A", 901))]).toEqual([former, former]);
  });

  it("forwards what a capture has asked for", () => {
    const known = open(40_000);
    const locators = DIPS.map((dipId) => addressWords(locatorOf(dipId))!);
    bench.mux.watch([{ isAll: false, dipIds: new Set(), locators, vip: null }]);
    const packets = [segment(40_000, "A", 2), segment(40_001, "S"), datagram(40_002)];
    expect(packets.map(fate)).toEqual(["waits", "waits", "waits"]);
    setLate(true);
    expect(packets.map(fate)).toEqual([known, expect.any(Number), expect.any(Number)]);
  });

  it.runIf(family === "IPv4")("forwards connections from other VIPs, without FastPath", () => {
    bench.change(upsert(vipItem(3, CLIENT)));
    expect(fate(segment(40_000, "S"))).toBe("waits");
    setLate(true);
    const dip = fate(segment(40_000, "S"));
    expect([DIPS.includes(Number(dip)), fate(segment(40_000, "A", 2))]).toEqual([true, dip]);
  });

  it.runIf(family === "IPv4")("lets no SYN move a connection that only the pipeline has forwarded", () => {
    bench.change(...dispatchItems({}).map(upsert), upsert(vipItem(3, CLIENT)));
    const former = bench.send(segment(40_000, "S"))[0]![DIP_AT];
    bench.send(segment(40_000, "A", 2));
    bench.change(upsert(without(former)));
    setLate(true);
    expect([fate(segment(40_000, "S", 900)), fate(segment(40_000, "A", 2))]).toEqual([former, former]);
  });

  it.runIf(family === "IPv4")("remembers a busy connection while more flows begin than it has room for", () => {
    setLate(true);
    const dip = fate(segment(40_000, "S"));
    for (let number = 0; number < 200_000; number++) {
      if (number % 500 === 0) fate(segment(40_000, "A", 2));
      fate(udp(`198.18.${number >> 16}.${(number >> 8) & 255}:${1_024 + (number & 255)}`, `${VIP}:53`));
    }
    bench.change(upsert(without(dip)));
    bench.elapse(2_000);
    expect(fate(segment(40_000, "A", 2))).toBe(dip);
  });

  it("keeps the entry of a flow that was busy while the process was late for longer than its idle time", () => {
    const flows = (): number => bench.mux.telemetry.gauges().flows;
    for (const port of [40_000, 40_001]) open(port);
    bench.elapse(10_000);
    fate(segment(40_000, "A", 2));
    bench.mux.wasLate(3_600_000, bench.nowMs + 3_600_000);
    bench.elapse(3_600_000);
    for (let tick = 0; tick < 10; tick++) bench.elapse(100);
    expect(flows()).toBe(1);
  });
});
