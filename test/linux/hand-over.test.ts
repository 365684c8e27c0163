/** Packets that a host's programs pass to the agent, on real interfaces. */
import { execFileSync } from "node:child_process";
import { afterAll, beforeAll, beforeEach, describe, expect, it } from "vitest";
import { addressKey, HostPrograms, LOCATOR, SERVER } from "../../agent/kernel/host-programs.js";
import { HostRouteMaps } from "../../agent/kernel/host-route-maps.js";
import { FROM_WIRE } from "../../agent/kernel/packet-log.js";
import { WirePort } from "../../agent/kernel/ports/wire-port.js";
import type { IpAddress } from "../../lib/core/brands.js";
import { BpfMap } from "../../lib/linux/bpf/bpf.js";
import { NO_LOSSES } from "../../lib/linux/ports/port.js";
import { QUEUE_PACKETS } from "../../lib/linux/ports/tap-device.js";
import { ifNameToIndex } from "../../lib/linux/system.js";
import { addressWords } from "../../lib/packet/address-words.js";
import { markRelayed } from "../../lib/packet/relay-mark.js";
import { enterOwnNetwork, ip, isRoot } from "../kit/own-network.js";
import { until } from "../kit/until.js";
import { SITE, VIP } from "../mux/dataplane/mux-kit.js";
import { asFirstFragment } from "../packet/first-fragment.js";
import { encapsulate, tcp, udp } from "../packet/packet-kit.js";
import { addRouter, makeCable, MuxOnCable, Wire } from "./mux-on-cable.js";

const OWN = "10.9.0.2" as IpAddress;
const MUX = "10.9.0.4";
const SEGMENT = encapsulate(tcp("198.51.100.7:40000", `${VIP}:80`, "A"), "10.9.0.3", OWN);

describe.skipIf(!isRoot)("the agent's tap device (needs root)", () => {
  let programs: HostPrograms;
  let port: WirePort;
  let wire: Wire;
  let onWirePacket: ((packet: Uint8Array) => unknown) | null = null;
  const received = new Map<number, number>();

  beforeAll(() => {
    enterOwnNetwork();
    makeCable();
    addRouter();
    wire = new Wire("far", false);
    programs = new HostPrograms(ifNameToIndex("eth0"));
    port = new WirePort(
      () => 0,
      (batch, _how, from) => {
        received.set(from, (received.get(from) ?? 0) + batch.count);
        for (let index = 0; from === FROM_WIRE && index < batch.count; index++) onWirePacket?.(batch.packet(index));
      },
    );
    programs.serveTap(port.tap);
    new HostRouteMaps(programs.maps).setTap(port.tap.index);
    new BpfMap(programs.maps.get("muxes")!).set(addressKey(addressWords(MUX)!), Uint32Array.of(1));
    programs.setAddresses(
      new Map([
        [OWN, SERVER],
        ["10.1.1.1" as IpAddress, LOCATOR],
      ]),
    );
  });
  beforeEach(() => {
    received.clear();
    onWirePacket = null;
  });
  afterAll(() => {
    wire.close();
    port.tap.close();
  });

  it("has room for the wire and for other backends while one backend floods it", async () => {
    const [flooder, other] = ["con0", "con1"].map((name) => {
      ip(`link add ${name} index 2${name.at(-1)} type veth peer name far-${name}`);
      for (const end of [name, `far-${name}`]) ip(`link set ${end} up`);
      programs.keep(ifNameToIndex(name), "cable");
      return new Wire(`far-${name}`, false);
    });
    programs.keep(ifNameToIndex("eth0"), "wire");
    const datagram = udp("10.1.1.1:5000", "192.0.2.99:443");
    for (let sent = 0; sent < QUEUE_PACKETS + 100; sent++) flooder!.send(datagram);
    other!.send(datagram);
    wire.send(SEGMENT);
    await until(() => received.get(20) === QUEUE_PACKETS);
    const lost = { ...NO_LOSSES };
    port.takeLost(lost);
    expect(execFileSync("ip", ["link", "show", "ananta-wire"], { encoding: "utf8" })).toContain("qdisc noqueue");
    expect([received.get(21), received.get(FROM_WIRE), lost.queue_full]).toEqual([1, 1, 100]);
    for (const each of [flooder!, other!]) each.close();
  });

  const FROM_WIRE_BY_QUEUE = {
    "segments of another host": SEGMENT,
    fragments: encapsulate(asFirstFragment(udp("198.51.100.7:40000", `${VIP}:53`)), MUX, OWN),
    "packets without a tunnel": udp("10.9.0.3:5000", "10.1.1.1:53"),
    "host probes": encapsulate(udp("169.254.255.5:46804", "169.254.255.5:46804"), MUX, OWN),
  };

  it.each(Object.entries(FROM_WIRE_BY_QUEUE))("has room for other packets in a flood of %s", async (_, flood) => {
    programs.keep(ifNameToIndex("eth0"), "wire");
    const others = Object.values(FROM_WIRE_BY_QUEUE).filter((packet) => packet !== flood);
    const heard = new Set<string>();
    onWirePacket = (packet) => heard.add(packet.join());
    for (let sent = 0; sent < QUEUE_PACKETS + 100; sent++) wire.send(flood);
    for (const packet of others) wire.send(packet);
    const lost = { ...NO_LOSSES };
    await until(() => {
      port.takeLost(lost);
      return (received.get(FROM_WIRE) ?? 0) + lost.queue_full === QUEUE_PACKETS + 100 + others.length;
    });
    expect(lost.queue_full).toBeGreaterThanOrEqual(100);
    expect(others.filter((packet) => !heard.has(packet.join()))).toEqual([]);
  });

  it("is read faster where a backend replies than where floods wait, so that the replies fill no queue", async () => {
    ip("link add con2 index 22 type veth peer name far-con2");
    for (const end of ["con2", "far-con2"]) ip(`link set ${end} up`);
    programs.keep(ifNameToIndex("con2"), "cable");
    programs.keep(ifNameToIndex("eth0"), "wire");
    const backend = new Wire("far-con2", false);
    const reset = tcp("10.1.1.1:80", "198.51.100.7:40000", "R");
    onWirePacket = () => backend.send(reset);
    const count = QUEUE_PACKETS - 100;
    for (const flood of [SEGMENT, FROM_WIRE_BY_QUEUE.fragments])
      for (let sent = 0; sent < count; sent++) wire.send(flood);
    await until(() => received.get(FROM_WIRE) === 2 * count);
    const lost = { ...NO_LOSSES };
    port.takeLost(lost);
    expect(lost.queue_full).toBe(0);
    await until(() => received.get(22) === 2 * count);
    backend.close();
  });

  it.each(["agent", "MUX"])("shares an address with a MUX, if the program of the %s runs first", async (first) => {
    programs.detach(ifNameToIndex("eth0"));
    if (first === "MUX") programs.keep(ifNameToIndex("eth0"), "wire");
    const mux = new MuxOnCable(SITE, { hook: "tc" });
    programs.keep(ifNameToIndex("eth0"), "wire");
    mux.io.program.listOwn(OWN, true);
    const relay = SEGMENT.slice();
    markRelayed(new DataView(relay.buffer), 0);
    const quoted = encapsulate(tcp("198.51.100.7:40000", `${VIP}:80`, "A"), OWN, "10.9.0.3");
    const error = encapsulate(Uint8Array.of(3, 4, 0, 0, 0, 0, 5, 0, ...quoted), "10.9.0.1", OWN);
    error[9] = 1; // ICMP
    const counts = (): number[] => [received.get(FROM_WIRE) ?? 0, mux.dataplane.telemetry.totals().received.packets];
    try {
      for (const [packet, expected] of [
        [SEGMENT, [1, 0]],
        [relay, [1, 1]],
        [error, [2, 2]],
      ] as const) {
        wire.send(packet);
        await until(() => counts().join() === expected.join());
      }
    } finally {
      mux.stop();
    }
  });
});
