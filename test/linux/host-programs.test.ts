/**
 * Frames that are not offloaded flows: the programs at a host's interfaces give each to the agent or to the kernel, or
 * drop it.
 */
import { afterAll, beforeAll, describe, expect, it } from "vitest";
import type { BpfObject } from "../../lib/linux/bpf/bpf.js";
import { TunnelledVips } from "../../agent/io/own-tunnels.js";
import type { HostItem } from "../../lib/dataplane/host-items.js";
import type { IpAddress } from "../../lib/core/brands.js";
import { addressKey, GATEWAY, loadHostObject, LOCATOR, BACKEND, SERVER } from "../../agent/kernel/host-programs.js";
import { addressWords } from "../../lib/packet/address-words.js";
import { encapsulate, tcp, udp } from "../packet/packet-kit.js";
import { packetOf } from "../packet/fixtures/notation.js";
import { isRoot, needsRoot } from "./namespace.js";
import { runTc } from "./run-program.js";
import type { Link } from "../../lib/linux/network/netlink-messages.js";

const SYN = tcp("198.51.100.9:5000", "203.0.113.1:80", "S");
/** Address of a server that has IP-in-IP of its own. */
const NODE = "10.9.0.3" as IpAddress;
const TO_POD = tcp("10.244.1.5:5000", "10.244.2.5:80", "S");
const VLAN = 0x8100;
/** A VLAN tag in front of a packet. */
const tagged = (packet: Uint8Array): Uint8Array => Uint8Array.from([0, 5, 0x08, 0x00, ...packet]);

describe.skipIf(!isRoot)(`frames at a host's interfaces (${needsRoot})`, () => {
  let host: BpfObject;

  beforeAll(() => {
    host = loadHostObject();
    const flags = { "10.1.1.1": LOCATOR | BACKEND, "169.254.1.1": GATEWAY, "10.9.0.2": SERVER };
    const vips = new TunnelledVips();
    for (const present of [
      ["203.0.113.2", NODE],
      ["203.0.113.1", "2001:db8:f::1"],
    ])
      vips.follow(present.map((vip) => ({ kind: "endpoint", vip }) as HostItem));
    const shared = vips.addTo(new Map([[NODE, SERVER]]));
    host.map("muxes").set(addressKey(addressWords("10.9.0.1")!), Uint32Array.of(1));
    for (const [address, flag] of [...Object.entries(flags), ...shared])
      host.map("addresses").set(addressKey(addressWords(address)!), Uint32Array.of(flag));
  });
  afterAll(() => {
    host.close();
  });

  it.each([
    ["for a backend, in a tunnel", encapsulate(SYN, "10.9.0.1", "10.1.1.1"), "hand-over"],
    ["for a backend, cut short", encapsulate(SYN, "10.9.0.1", "10.1.1.1").subarray(0, 30), "hand-over"],
    ["for a backend, plain", udp("10.1.9.9:53", "10.1.1.1:5000"), "hand-over"],
    ["for a server without tunnels of its own, in one", encapsulate(TO_POD, "10.9.0.1", "10.9.0.2"), "hand-over"],
    ["for this server", tcp("10.9.0.1:5000", "10.9.0.2:22", "S"), "next"],
    ["for a group of receivers", udp("10.9.0.1:5000", "224.0.0.5:5000"), "next"],
  ])("from the wire, %s", (_what, packet, action) => {
    // the agent gets dropped packets through its socket
    expect(runTc(host.program("ananta_wire"), packet).action).toBe(action);
  });

  it.each([
    ["a pod", TO_POD, "next"],
    ["an IPv6 address", packetOf("tcp [2001:db8:7::7]:5000 > [2001:db8:6::2]:22 A"), "next"],
    ["nothing readable", TO_POD.subarray(0, 8), "next"],
    ["a VIP", SYN, "hand-over"],
    ["an IPv6 VIP", packetOf("tcp [2001:db8:7::7]:5000 > [2001:db8:f::1]:80 S"), "hand-over"],
    ["a former VIP", udp("198.51.100.9:5000", "203.0.113.2:53"), "hand-over"],
    ["its own address, which was a VIP", tcp("10.244.1.5:5000", `${NODE}:22`, "S"), "next"],
    ["the target of a mirror", udp("169.254.100.1:49152", "10.244.2.5:4789"), "hand-over"],
    ["the agent", udp("169.254.255.4:46801", "169.254.255.4:46801"), "hand-over"],
  ])("at a server with tunnels of its own, IP-in-IP for %s", (_what, inner, action) => {
    for (const sender of ["10.9.0.1", "10.9.0.77"])
      expect(runTc(host.program("ananta_wire"), encapsulate(inner, sender, NODE)).action).toBe(action);
  });

  it("from the wire, with a VLAN tag: the packet belongs to another interface", () => {
    const packet = tagged(encapsulate(SYN, "10.9.0.1", "10.1.1.1"));
    expect(runTc(host.program("ananta_wire"), packet, 0, VLAN).action).toBe("next");
  });

  it.each([
    ["cable", "10.1.1.1:5000", "198.51.100.9:80", "hand-over"],
    ["cable", "10.1.1.1:5000", "169.254.1.1:53", "next"],
    ["bridge", "10.1.1.1:5000", "198.51.100.9:80", "hand-over"],
    ["bridge", "10.1.7.7:5000", "198.51.100.9:80", "next"],
  ])("from a %s: %s > %s", (side, from, to, action) => {
    expect(runTc(host.program(`ananta_${side}`), tcp(from, to, "S")).action).toBe(action);
  });
});

it("a server with tunnels of its own warns of more VIPs than its programs can tell apart", () => {
  const vips = new TunnelledVips();
  vips.follow(
    Array.from({ length: 20_000 }, (_, at) => ({ kind: "outbound", vip: `10.9.${at >> 8}.${at & 255}` }) as HostItem),
  );
  expect(vips.warnings(() => [])).toEqual([]);
  expect(vips.warnings(() => [{ kind: "ipip", isUp: true } as Link])).toEqual([expect.stringContaining("20000 VIPs")]);
});
