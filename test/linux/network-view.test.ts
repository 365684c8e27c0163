/** Messages of the kernel about interfaces, and what MUX and Host Agent derive from them. */
import { beforeEach, describe, expect, it } from "vitest";
import type { IpAddress } from "../../lib/core/brands.js";
import { joined } from "../../lib/core/bytes.js";
import {
  AF_INET,
  AF_INET6,
  attribute,
  neighbourRequest,
  netlinkMessages,
  routeMessage,
} from "../../lib/linux/network/netlink-messages.js";
import { NetworkView } from "../../lib/linux/network/network-view.js";
import { uplinkOf } from "../../lib/linux/network/uplink.js";

const NEW = { link: 16, address: 20, neighbour: 28 } as const;
const UP = 0x10043;

const u32 = (value: number): Uint8Array => {
  const bytes = new Uint8Array(4);
  new DataView(bytes.buffer).setUint32(0, value, true);
  return bytes;
};
const text = (value: string): Uint8Array => new TextEncoder().encode(`${value}\0`);
const ipv4 = (address: string): Uint8Array => Uint8Array.from(address.split("."), Number);
const ipv6 = (lastByte: number): Uint8Array =>
  Uint8Array.from({ length: 16 }, (_, at) => (at === 0 ? 0xfd : at === 15 ? lastByte : 0));

/** One message as it comes from the socket. `isGone`: the type for the removal, which is one higher. */
function message(type: number, parts: readonly Uint8Array[], isGone = false): Uint8Array {
  const body = joined(parts);
  const header = new DataView(new ArrayBuffer(16));
  header.setUint32(0, 16 + body.length, true);
  header.setUint16(4, type + (isGone ? 1 : 0), true);
  return joined([new Uint8Array(header.buffer), body]);
}

function link(index: number, name: string, { flags = UP, mtu = 1500, xdp = [] as readonly Uint8Array[] } = {}) {
  const body = new DataView(new ArrayBuffer(16));
  body.setInt32(4, index, true);
  body.setUint32(8, flags, true);
  const more = xdp.length === 0 ? [] : [attribute(43, joined(xdp))];
  return [new Uint8Array(body.buffer), attribute(3, text(name)), attribute(4, u32(mtu)), ...more];
}

const address = (index: number, value: Uint8Array, { flags = 0x80, scope = 0 } = {}): Uint8Array[] => [
  Uint8Array.of(value.length === 4 ? AF_INET : AF_INET6, 24, flags & 0xff, scope),
  u32(index),
  attribute(1, value),
  attribute(8, u32(flags)),
];

const neighbour = (index: number, to: Uint8Array, state: number, mac?: readonly number[]): Uint8Array[] => [
  Uint8Array.of(to.length === 4 ? AF_INET : AF_INET6, 0, 0, 0),
  u32(index),
  Uint8Array.of(state, 0, 0, 1),
  attribute(1, to),
  ...(mac === undefined ? [] : [attribute(2, Uint8Array.from(mac))]),
];

let view: NetworkView;
beforeEach(() => {
  view = new NetworkView();
});
function tell(...messages: readonly Uint8Array[]): void {
  for (const one of netlinkMessages(joined(messages))) {
    const told = routeMessage(one);
    if (told !== null) view.apply(told);
  }
}

describe("facts about an interface", () => {
  it("are its addresses that others can reach", () => {
    tell(
      message(NEW.link, link(2, "eth0", { mtu: 9000 })),
      message(NEW.address, address(2, ipv4("169.254.0.9"), { scope: 253 })),
      message(NEW.address, address(2, ipv4("10.0.0.5"))),
      message(NEW.address, address(2, ipv4("10.0.0.6"), { flags: 0x81 })),
      message(NEW.address, address(2, ipv6(7), { flags: 0x40 })), // tentative
      message(NEW.address, address(2, ipv6(8), { flags: 0x01 })), // temporary
      message(NEW.address, address(2, ipv6(9))),
    );
    expect(view.facts(2)).toMatchObject({
      link: { name: "eth0", mtuBytes: 9000, isUp: true, hasCarrier: true },
      ipv4: ["10.0.0.5", "10.0.0.6"],
      ipv6: ["fd00::9"],
    });
  });

  it("say whether a veth leads to another network namespace", () => {
    const withKind = (index: number, kind: string, more: readonly Uint8Array[]): Uint8Array[] => [
      ...link(index, `eth${index}`),
      attribute(18, attribute(1, text(kind))),
      ...more,
    ];
    const namespace = attribute(37, u32(0));
    tell(
      message(NEW.link, withKind(2, "veth", [namespace])),
      message(NEW.link, withKind(3, "veth", [])),
      message(NEW.link, withKind(4, "vlan", [namespace])),
    );
    expect([2, 3, 4].map((index) => view.linkAt(index)!.hasVethPeer)).toEqual([true, false, false]);
  });

  it("are removed one by one, and all with the interface", () => {
    const own = address(2, ipv4("10.0.0.5"));
    tell(message(NEW.link, link(2, "eth0")), message(NEW.address, own));
    tell(message(NEW.address, own, true));
    expect(view.facts(2)?.ipv4).toEqual([]);
    tell(message(NEW.address, own), message(NEW.neighbour, neighbour(2, ipv4("10.0.0.1"), 2, [2, 0, 0, 0, 0, 1])));
    tell(message(NEW.link, link(2, "eth0"), true));
    expect(view.facts(2)).toBeNull();
    tell(message(NEW.link, link(2, "eth0")));
    expect(view.facts(2)?.ipv4).toEqual([]);
    expect(view.neighbour(2, "10.0.0.1" as IpAddress)).toBeNull();
  });

  it("include its XDP program, and follow a new name", () => {
    tell(message(NEW.link, link(2, "eth0", { xdp: [attribute(2, Uint8Array.of(2)), attribute(4, u32(77))] })));
    expect(view.linkNamed("eth0")?.xdp).toEqual({ mode: "generic", programId: 77 });
    tell(message(NEW.link, link(2, "wan0")));
    expect(view.linkNamed("eth0")).toBeNull();
    expect(view.linkNamed("wan0")).toMatchObject({ index: 2, xdp: null });
  });
});

describe("neighbours", () => {
  it.each([
    { state: "reachable", bits: 0x02, mac: "02:00:00:00:00:01" },
    { state: "stale", bits: 0x04, mac: "02:00:00:00:00:01" },
    { state: "incomplete", bits: 0x01, mac: null },
    { state: "failed", bits: 0x20, mac: null },
  ])("have the hardware address $mac when $state", ({ bits, mac }) => {
    tell(message(NEW.neighbour, neighbour(2, ipv4("10.0.0.1"), bits, [2, 0, 0, 0, 0, 1])));
    expect(view.neighbour(2, "10.0.0.1" as IpAddress)?.mac).toBe(mac);
  });

  it("are requested in the kernel's format", () => {
    const { type, body } = neighbourRequest({ link: 5, address: "10.0.0.1" as IpAddress, how: "probe" });
    expect(type).toBe(NEW.neighbour);
    expect([...body]).toEqual([
      ...[2, 0, 0, 0, 5, 0, 0, 0, 0x10, 0, 0, 0], // struct ndmsg, NUD_PROBE
      ...[8, 0, 1, 0, 10, 0, 0, 1], // NDA_DST
      ...[5, 0, 12, 0, 170, 0, 0, 0], // NDA_PROTOCOL: this product
    ]);
  });
});

it("are skipped when the message is truncated", () => {
  const whole = joined([message(NEW.link, link(2, "eth0")), message(NEW.address, address(2, ipv4("10.0.0.5")))]);
  for (let length = 0; length <= whole.length; length++) {
    view = new NetworkView();
    expect(() => tell(whole.subarray(0, length))).not.toThrow();
    expect(view.links.length).toBe(length >= message(NEW.link, link(2, "eth0")).length ? 1 : 0);
  }
  for (let cut = 16; cut < 16 + 60; cut++) {
    const body = message(NEW.link, link(2, "eth0")).slice(16, cut);
    expect(() => routeMessage({ type: NEW.link, body: new DataView(body.buffer) })).not.toThrow();
  }
});

describe("the way to the router", () => {
  const ask = (settings: Partial<Parameters<typeof uplinkOf>[0]> = {}): ReturnType<typeof uplinkOf> =>
    uplinkOf({ interface: "eth0", ...settings }, view);

  it("is read from the system, and settings override that", () => {
    const hops = [{ link: 2, gateway: "10.0.0.1" as IpAddress, weight: 1, isDead: false }];
    view = new NetworkView(({ destination }) =>
      destination.includes(":") ? null : { isLocal: false, hops, mtuBytes: null },
    );
    tell(message(NEW.link, link(2, "eth0")), message(NEW.address, address(2, ipv4("10.0.0.5"))));
    const read = { interface: "eth0", ownAddress: "10.0.0.5", ownAddressIpv6: null, routerIpv6: null };
    expect(ask()).toEqual({ ...read, router: "10.0.0.1", mtuBytes: 1500 });
    expect(ask({ router: "10.0.0.9" as IpAddress, mtu: 1400 })).toEqual({
      ...read,
      router: "10.0.0.9",
      mtuBytes: 1400,
    });
  });

  it("is refused with the remedy when something is missing", () => {
    expect(() => ask()).toThrow("there is no interface eth0; there are none");
    tell(message(NEW.link, link(2, "eth1", { flags: 0 })));
    expect(() => ask()).toThrow("there is no interface eth0; did you mean eth1?");
    expect(() => ask({ interface: "eth1" })).toThrow("eth1 is down; run: ip link set eth1 up");
    tell(message(NEW.link, link(2, "eth0")));
    expect(() => ask()).toThrow("eth0 has no IPv4 address; run: ip address add ADDRESS/LENGTH dev eth0");
    tell(message(NEW.address, address(2, ipv4("10.0.0.5"))));
    expect(ask().router).toBeNull(); // one switch needs none
  });
});
