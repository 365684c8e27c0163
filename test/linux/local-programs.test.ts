/**
 * Decisions about a server's own packets by the programs of `agent/kernel/bpf/local.bpf.c`, packet by packet. The
 * server is 10.9.0.2 and fd00:9::2; "agent" means that the packet went to the agent.
 */
import { afterAll, beforeAll, beforeEach, describe, expect, it, onTestFinished } from "vitest";
import { buildDatagram, buildSegment } from "../../agent/dataplane/segment.js";
import { localRules } from "../../agent/io/local-rules.js";
import type { DipId, IpAddress, VipId } from "../../lib/core/brands.js";
import { EXCEPTIONS_MAX } from "../../lib/core/destinations.js";
import type { HostItem } from "../../lib/dataplane/host-items.js";
import { BpfObject } from "../../lib/linux/bpf/bpf.js";
import { LOCAL_BPF } from "../../lib/dataplane/kernel-layouts.js";
import { demandMap } from "../../lib/linux/bpf/on-demand.js";
import { addressKey, FLOATING, loadHostObject, SERVER } from "../../agent/kernel/host-programs.js";
import { LOCAL_OBJECT } from "../../agent/kernel/ports/local-port.js";
import { readMap } from "../../agent/kernel/bpf-batch.js";
import { LocalMaps } from "../../agent/kernel/host-reply-paths.js";
import { addressWords } from "../../lib/packet/address-words.js";
import { buildIpv6Packet } from "../../lib/packet/build.js";
import { IPV4_HEADER_BYTES, PROTOCOL_ICMPV6 } from "../../lib/packet/ipv4.js";
import { TCP_ACK, TCP_FIN, TCP_RST, TCP_SYN } from "../../lib/packet/tcp.js";
import { icmpError } from "./icmp-error.js";
import { isRoot, needsRoot } from "./namespace.js";
import { runTc } from "./run-program.js";

const FROM_AGENT = 0x41;
const FLAGS = {
  SYN: TCP_SYN,
  "SYN-ACK": TCP_SYN | TCP_ACK,
  ACK: TCP_ACK,
  FIN: TCP_FIN | TCP_ACK,
  "RST-ACK": TCP_RST | TCP_ACK,
} as const;

interface Family {
  readonly server: string;
  readonly client: string;
  readonly vip: string;
  readonly neighbour: string;
  readonly checker: string;
}
const FAMILIES: readonly Family[] = [
  { server: "10.9.0.2", client: "198.51.100.9", vip: "203.0.113.1", neighbour: "10.9.0.77", checker: "169.254.100.1" },
  {
    server: "fd00:9::2",
    client: "2001:db8::9",
    vip: "2001:db8:113::1",
    neighbour: "fd00:9::77",
    checker: "fe80::a9fe:6401",
  },
];

describe.skipIf(!isRoot)(`the server's own packets (${needsRoot})`, () => {
  let host: BpfObject;
  let local: BpfObject;
  let maps: LocalMaps;
  let port = 20_000;

  beforeAll(() => {
    host = loadHostObject();
    const shared = ["flows", "records", "addresses", "muxes"].map((name) => [name, host.map(name).fd] as const);
    local = new BpfObject(LOCAL_OBJECT, undefined, new Map(shared));
    maps = new LocalMaps(local);
    for (const { server } of FAMILIES)
      host.map("addresses").set(addressKey(addressWords(server)!), Uint32Array.of(SERVER));
  });
  afterAll(() => {
    local.close();
    host.close();
  });
  beforeEach(() => {
    port++; // a new connection for each test
  });

  const rules = (hasOutbound: boolean): void => {
    maps.replace({
      outbound: new Set(hasOutbound ? FAMILIES.map(({ server }) => server as IpAddress) : []),
      vips: new Set(FAMILIES.map(({ vip }) => vip as IpAddress)),
      inside: new Set(["10.9.0.0/24", "fd00:9::/64"]),
    });
  };
  const tcp = (
    source: string,
    sourcePort: number,
    destination: string,
    destinationPort: number,
    flags: keyof typeof FLAGS,
    more: { readonly sequence?: number; readonly payload?: Uint8Array } = {},
  ): Uint8Array =>
    buildSegment({
      source: addressWords(source)!,
      destination: addressWords(destination)!,
      sourcePort,
      destinationPort,
      flags: FLAGS[flags],
      ...more,
    });
  const udp = (source: string, sourcePort: number, destination: string, destinationPort: number): Uint8Array =>
    buildDatagram({
      source: addressWords(source)!,
      destination: addressWords(destination)!,
      sourcePort,
      destinationPort,
    });

  /** Destination of a packet that the server sends. */
  const sends = (packet: Uint8Array): string | undefined => {
    const { action } = runTc(local.program("ananta_leaving"), packet);
    return action === "redirect" ? "agent" : action;
  };
  /** Passes a packet for a VIP from the agent to the server. */
  const byVip = (packet: Uint8Array): void => {
    const { action, mark } = runTc(local.program("ananta_arriving"), packet);
    expect([action, mark]).toEqual(["redirect", FROM_AGENT]);
    expect(runTc(local.program("ananta_calling"), packet, FROM_AGENT)).toMatchObject({ action: "pass", mark: 0 });
  };
  const directly = (packet: Uint8Array): void => {
    expect(runTc(local.program("ananta_calling"), packet).action).toBe("next");
  };

  it("follow the longest list of exceptions and its change, also if a hundred backends have it", () => {
    const [{ server, vip }] = FAMILIES as [Family];
    const addresses = [server, ...Array.from({ length: 99 }, (_, at) => `10.1.1.${at + 1}`)] as IpAddress[];
    const exceptFrom = (first: number): void => {
      const numbers = Array.from({ length: EXCEPTIONS_MAX }, (_, at) => first + at);
      const except = numbers.map((number) => `198.18.${number >> 8}.${number & 255}/32`);
      const items = addresses.flatMap((address, at): HostItem[] => [
        { kind: "dip", dipId: (at + 1) as DipId, address, locator: address, tenant: "default" },
        { kind: "outbound", dipId: (at + 1) as DipId, vipId: 1 as VipId, vip: vip as IpAddress, except },
      ]);
      maps.replace(localRules(items, new Set(addresses.map((address) => `default/${address}`)), []));
    };
    const paths = () => ["198.18.0.0", "198.18.4.0"].map((to) => sends(tcp(server, port, to, 443, "SYN")));
    exceptFrom(0);
    expect(paths()).toEqual(["next", "agent"]);
    exceptFrom(1);
    expect(paths()).toEqual(["agent", "next"]);
  });

  describe.each(FAMILIES)("$server", ({ server, client, vip, neighbour, checker }) => {
    it("go to the agent in a connection through a VIP, and to the client in a direct one", () => {
      rules(false);
      byVip(tcp(client, port, server, 80, "SYN"));
      expect(sends(tcp(server, 80, client, port, "SYN-ACK"))).toBe("agent");
      expect(sends(tcp(server, 80, client, port, "ACK"))).toBe("agent");
      port++;
      directly(tcp(client, port, server, 80, "SYN"));
      expect(sends(tcp(server, 80, client, port, "SYN-ACK"))).toBe("next");
      expect(sends(tcp(server, 80, client, port, "ACK"))).toBe("next");
    });

    it("follow a client that uses a port again, for the other path", () => {
      rules(false);
      byVip(tcp(client, port, server, 80, "SYN"));
      directly(tcp(client, port, server, 80, "SYN"));
      expect(sends(tcp(server, 80, client, port, "SYN-ACK"))).toBe("next");
      byVip(tcp(client, port, server, 80, "SYN"));
      expect(sends(tcp(server, 80, client, port, "SYN-ACK"))).toBe("agent");
      byVip(udp(client, port, server, 53));
      expect(sends(udp(server, 53, client, port))).toBe("agent");
      directly(udp(client, port, server, 53));
      expect(sends(udp(server, 53, client, port))).toBe("next");
    });

    it("stay on the path of an open connection when its client calls the other address from the same port", () => {
      rules(false);
      byVip(tcp(client, port, server, 80, "SYN"));
      expect(sends(tcp(server, 80, client, port, "SYN-ACK"))).toBe("agent");
      directly(tcp(client, port, server, 80, "SYN"));
      expect(sends(tcp(server, 80, client, port, "ACK"))).toBe("agent");
      port++;
      directly(tcp(client, port, server, 80, "SYN"));
      expect(sends(tcp(server, 80, client, port, "SYN-ACK"))).toBe("next");
      byVip(tcp(client, port, server, 80, "SYN"));
      expect(sends(tcp(server, 80, client, port, "ACK"))).toBe("next");
    });

    describe.each([
      ["directly, then through the VIP", directly, byVip, "next", "agent"],
      ["through the VIP, then directly", byVip, directly, "agent", "next"],
    ])("of a client that calls from one port %s", (_, first, second, oldPath, newPath) => {
      const syn = (): Uint8Array => tcp(client, port, server, 80, "SYN");
      const answer = (flags: keyof typeof FLAGS, offset: number, payload = new Uint8Array(0), from = 80) =>
        sends(tcp(server, from, client, port, flags, { sequence: 100 * port + offset, payload }));
      beforeEach(() => {
        rules(false);
        first(syn());
        answer("SYN-ACK", 0);
      });

      it("take the new path from TIME-WAIT, and so does the client's reset (W4)", () => {
        expect([answer("FIN", 1, new Uint8Array(5)), answer("ACK", 7)]).toEqual([oldPath, oldPath]);
        second(syn());
        expect(answer("ACK", 7)).toBe(newPath);
        second(tcp(client, port, server, 80, "RST-ACK"));
        second(syn());
        expect([answer("SYN-ACK", 50), answer("ACK", 51)]).toEqual([newPath, newPath]);
      });

      it("take the new path from a TIME-WAIT whose FIN has left with another port, by the server's own NAT", () => {
        answer("FIN", 1, undefined, 30_080);
        second(syn());
        expect(answer("ACK", 2)).toBe(newPath);
      });

      it("close on the old path if the connection was open when the SYN came", () => {
        second(syn());
        expect([answer("ACK", 1), answer("FIN", 1), answer("ACK", 2)]).toEqual([oldPath, oldPath, oldPath]);
      });
    });

    it("stay on the direct path when a late segment of an earlier connection comes through the VIP", () => {
      rules(false);
      byVip(tcp(client, port, server, 80, "SYN"));
      expect(sends(tcp(server, 80, client, port, "SYN-ACK"))).toBe("agent");
      directly(tcp(client, port, server, 80, "SYN"));
      expect(sends(tcp(server, 80, client, port, "SYN-ACK"))).toBe("next");
      byVip(tcp(client, port, server, 80, "ACK"));
      expect(sends(tcp(server, 80, client, port, "ACK"))).toBe("next");
    });

    it("go to the agent from a floating VIP, and resets of its clients reach a MUX on the server", () => {
      rules(false);
      const key = addressKey(addressWords(vip)!);
      host.map("addresses").set(key, Uint32Array.of(FLOATING));
      onTestFinished(() => host.map("addresses").delete(key));
      expect(sends(tcp(vip, 80, client, port, "SYN-ACK")), "a connection of another balancer").toBe("next");
      byVip(tcp(client, port, vip, 80, "SYN"));
      expect(sends(tcp(vip, 80, client, port, "SYN-ACK"))).toBe("agent");
      directly(tcp(client, port, vip, 80, "RST-ACK"));
    });

    it("refuse a connection to a closed port on the path that it came", () => {
      rules(false);
      byVip(tcp(client, port, server, 81, "SYN"));
      expect(sends(tcp(server, 81, client, port, "RST-ACK"))).toBe("agent");
      directly(tcp(client, port, server, 81, "SYN"));
      expect(sends(tcp(server, 81, client, port, "RST-ACK"))).toBe("next");
    });

    it("are not changed with outbound NAT if a MUX on the server sends them", () => {
      rules(true);
      for (const to of [4_754, 46_802]) expect(sends(udp(server, port, client, to))).toBe("next");
    });

    it("leave with the server's own address without outbound NAT, also to a VIP", () => {
      rules(false);
      expect(sends(tcp(server, port, client, 443, "SYN"))).toBe("next");
      expect(sends(udp(server, port, client, 53))).toBe("next");
      expect(sends(tcp(server, port, vip, 80, "SYN"))).toBe("next");
      // the connection was balanced back to this server, and the agent sends the VIP's packets
      byVip(tcp(vip, 80, server, port, "ACK"));
      expect(sends(tcp(server, port, vip, 80, "ACK"))).toBe("next");
    });

    it("go through the agent with outbound NAT, and directly to neighbours", () => {
      rules(true);
      expect(sends(tcp(server, port, client, 443, "SYN"))).toBe("agent");
      expect(sends(tcp(server, port, client, 443, "ACK"))).toBe("agent");
      expect(sends(udp(server, port, client, 53))).toBe("agent");
      expect(sends(tcp(server, port, neighbour, 443, "SYN"))).toBe("next");
      expect(sends(udp(server, port, neighbour, 53))).toBe("next");
    });

    it("follow a change of outbound NAT, also from ports that were used before", () => {
      rules(true);
      expect(sends(tcp(server, port, client, 443, "SYN"))).toBe("agent");
      expect(sends(udp(server, port, client, 123))).toBe("agent");
      rules(false);
      expect(sends(tcp(server, port, client, 443, "ACK")), "an open connection").toBe("agent");
      expect(sends(tcp(server, port, client, 443, "SYN"))).toBe("next");
      expect(sends(tcp(server, port, client, 443, "ACK")), "the new connection").toBe("next");
      expect(sends(udp(server, port, client, 123))).toBe("next");
      expect(sends(tcp(server, port, vip, 80, "SYN"))).toBe("next");
      rules(true);
      for (const destination of [client, vip]) expect(sends(tcp(server, port, destination, 80, "SYN"))).toBe("agent");
    });

    it("are not changed with outbound NAT in connections that were open before, and as replies to direct datagrams", () => {
      rules(true);
      expect(sends(tcp(server, 22, client, port, "ACK"))).toBe("next");
      directly(udp(client, port, server, 53));
      expect(sends(udp(server, 53, client, port))).toBe("next");
    });

    it("go to the agent as answers to health checks", () => {
      rules(false);
      byVip(tcp(checker, port, server, 80, "SYN"));
      expect(sends(tcp(server, 80, checker, port, "SYN-ACK"))).toBe("agent");
    });

    it("are not changed if they are not from a DIP", () => {
      rules(true);
      expect(sends(tcp(vip, port, client, 443, "SYN"))).toBe("next");
    });
  });

  it("go to the agent as ICMP errors about a VIP's datagram, and to the network otherwise", () => {
    rules(false);
    const error = (quoted: Uint8Array): Uint8Array => icmpError("10.9.0.2", "198.51.100.9", quoted);
    const datagram = udp("198.51.100.9", port, "10.9.0.2", 9);
    expect(sends(error(datagram))).toBe("next");
    byVip(datagram);
    expect(sends(error(datagram))).toBe("agent");
    const syn = tcp("198.51.100.9", port, "10.9.0.2", 9, "SYN");
    const shortest = error(syn.subarray(0, IPV4_HEADER_BYTES + 8)); // RFC 792
    expect(sends(shortest)).toBe("next");
    byVip(syn);
    expect(sends(shortest)).toBe("agent");
  });

  it("go to the agent as a firewall's rejection of a SYN through a VIP", () => {
    rules(false);
    const { server, client } = FAMILIES[1]!;
    const syn = tcp(client, port, server, 81, "SYN");
    byVip(syn);
    const ends = { source: addressWords(server)!, destination: addressWords(client)! };
    const body = Uint8Array.of(1, 1, 0, 0, 0, 0, 0, 0, ...syn); // unreachable: administratively prohibited
    expect(sends(buildIpv6Packet({ ...ends, protocol: PROTOCOL_ICMPV6, body }))).toBe("agent");
  });

  it("go to the network as neighbour discovery, and as later fragments where the first one went", () => {
    rules(true);
    const [source, destination] = [addressWords("fd00:9::2")!, addressWords("2001:db8::9")!];
    const solicitation = buildIpv6Packet({
      source,
      destination,
      protocol: PROTOCOL_ICMPV6,
      body: Uint8Array.of(135, 0, 0, 0, 0, 0, 0, 0),
    });
    expect(sends(solicitation)).toBe("next");
    const part = (id: number, offset: number): Uint8Array => {
      const bytes = Uint8Array.of(17, 0, offset >>> 8, (offset & 0xff) | 1, 0, 0, 0, id);
      const body = Uint8Array.of(port >>> 8, port & 0xff, 0, 53, 0, 16, 0, 0, 1, 2, 3, 4, 5, 6, 7, 8);
      return buildIpv6Packet({
        source,
        destination,
        protocol: 17,
        body,
        extensions: { first: 44, bytes },
        writesChecksum: false,
      });
    };
    expect([sends(part(1, 0)), sends(part(1, 16))]).toEqual(["agent", "agent"]);
    expect(sends(part(2, 16))).toBe("next");
    rules(false);
    expect([sends(part(1, 0)), sends(part(1, 16))], "a later packet with the same number").toEqual(["next", "next"]);
  });

  it("keep their reply paths when the large table of connections comes, which then takes the new ones", () => {
    const [{ server, client }] = FAMILIES as [Family];
    const entriesInFirst = (): number => {
      let count = 0;
      readMap(local.map("connections").fd, LOCAL_BPF.maps.connections, () => (count += 1));
      return count;
    };
    const open = (arrives: typeof byVip, clientPort: number): string | undefined => {
      arrives(tcp(client, clientPort, server, 80, "SYN"));
      return sends(tcp(server, 80, client, clientPort, "SYN-ACK"));
    };
    const pathOf = (clientPort: number) => sends(tcp(server, 80, client, clientPort, "ACK"));
    rules(false);
    for (const before of [1, 2]) open(byVip, before);
    const entries = entriesInFirst();
    demandMap(local.map("further_ways"), LOCAL_BPF.maps.further_ways);
    expect([open(byVip, 3), open(byVip, 4), entriesInFirst()]).toEqual(["agent", "agent", entries]);
    expect([open(directly, 2), open(directly, 4)], "the ports again, for the other path").toEqual(["next", "next"]);
    expect([1, 2, 3, 4].map(pathOf)).toEqual(["agent", "next", "agent", "next"]);
  });
});
