/** Packet filters select what tcpdump selects with the same text, and name what they do not support. */
import { execFileSync, spawnSync } from "node:child_process";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterAll, describe, expect, it, test } from "vitest";
import { AnantaError } from "../../lib/core/errors.js";
import { addressWords } from "../../lib/packet/address-words.js";
import { buildIpv6Packet } from "../../lib/packet/build.js";
import { parseFilter } from "../../lib/packet/filter/parse-filter.js";
import { clearTransport, createPacketHeader } from "../../lib/packet/header.js";
import { parseIpHeader, parsePorts } from "../../lib/packet/parse.js";
import { tcp, udp } from "./packet-kit.js";
import { pcapFileHeader, pcapRecord } from "./pcap.js";

const ipv6 = (from: string, to: string, protocol: number, ipv4Packet: Uint8Array): Uint8Array =>
  buildIpv6Packet({
    source: addressWords(from)!,
    destination: addressWords(to)!,
    protocol,
    body: ipv4Packet.subarray(20),
  });

const PACKETS: readonly Uint8Array[] = [
  tcp("198.51.100.7:40000", "203.0.113.10:80", "S"),
  tcp("203.0.113.10:80", "198.51.100.7:40000", "SA"),
  tcp("198.51.100.7:40000", "203.0.113.10:80", "A", { payload: new Uint8Array(900) }),
  tcp("203.0.113.10:80", "198.51.100.7:40000", "R"),
  tcp("203.0.113.10:443", "198.51.100.7:40000", "FA"),
  tcp("10.1.2.3:8080", "10.1.9.9:8085", "A"),
  udp("198.51.100.7:5353", "203.0.113.10:8080"),
  udp("203.0.113.10:8080", "198.51.100.7:5353", new Uint8Array(600)),
  udp("10.0.0.4:53", "10.0.0.5:53"),
  ipv6("2001:db8::7", "2001:db8:f::10", 6, tcp("1.1.1.1:80", "2.2.2.2:443", "S")),
  ipv6("2001:db8:f::10", "2001:db8::7", 17, udp("1.1.1.1:8080", "2.2.2.2:9")),
];

const FILTERS = [
  "",
  "udp port 8080",
  "tcp and port 80",
  "host 203.0.113.10",
  "src host 203.0.113.10 and tcp",
  "dst 203.0.113.10 and not udp",
  "src or dst port 80",
  "src and dst port 53",
  "tcp dst port 80 or 443",
  "port 80 or 443 or 8080",
  "net 10.0.0.0/8",
  "src net 10.1.0.0/16",
  "portrange 8080-8085",
  "ip6",
  "ip and udp",
  "ip6 host 2001:db8::7",
  "net 2001:db8:f::/48",
  "tcp[tcpflags] & tcp-rst != 0",
  "tcp[tcpflags] & (tcp-syn|tcp-ack) == tcp-syn and ip",
  "tcp[13] & 1 != 0",
  "less 40",
  "greater 500",
  "udp or tcp and host 10.1.2.3",
  "udp or (tcp and host 10.1.2.3)",
  "not (port 80 or port 443) && ! ip6",
  "ip proto 17",
];

function selected(filter: string): readonly number[] {
  const matches = parseFilter(filter);
  const header = createPacketHeader();
  return PACKETS.flatMap((packet, place) => {
    const view = new DataView(packet.buffer, packet.byteOffset, packet.length);
    expect(parseIpHeader(view, 0, packet.length, header)).toBe(-1);
    if (parsePorts(view, header) !== -1) clearTransport(header);
    return matches(header) ? [place] : [];
  });
}

const hasTcpdump = spawnSync("tcpdump", ["--version"]).status === 0;
if (!hasTcpdump) console.warn("tcpdump is not installed: filters are not compared with it");

describe.skipIf(!hasTcpdump)("like tcpdump", () => {
  const folder = mkdtempSync(join(tmpdir(), "ananta-filter-"));
  const file = join(folder, "packets.pcap");
  // The time of a packet in seconds is its place in the list.
  writeFileSync(
    file,
    Buffer.concat([pcapFileHeader(), ...PACKETS.map((packet, place) => pcapRecord(packet, place * 1_000))]),
  );
  afterAll(() => rmSync(folder, { recursive: true }));

  it.each(FILTERS)("%s", (filter) => {
    const out = execFileSync("tcpdump", ["-r", file, "-nn", "-tt", filter], { stdio: ["ignore", "pipe", "ignore"] });
    const places = out
      .toString()
      .split("\n")
      .flatMap((line) => (/^\d+\./.test(line) ? [Number.parseInt(line, 10)] : []));
    expect(selected(filter)).toEqual(places);
  });
});

test("some filters without tcpdump", () => {
  expect(selected("udp port 8080")).toEqual([6, 7, 10]);
  expect(selected("tcp[tcpflags] & tcp-rst != 0")).toEqual([3]);
});

test.each([
  ["vlan 5", '"vlan" at character 1 is not supported; use ip,'],
  ["tcp and bananas", '"bananas" at character 9 is not understood'],
  ["host web", '"web" is not an IP address; names are not looked up'],
  ["port 99999", '"99999" is not a port; use 1 to 65535'],
  ["port http", '"http" is not a port; write its number'],
  ["port 0", '"0" is not a port'],
  ["port 70000", '"70000" is not a port'],
  ["portrange 90-80", '"90-80" is not a range of ports'],
  ["net 10.0.0.0", '"10.0.0.0" is not a prefix'],
  ["tcp port 80 udp", '"and" or "or" is missing before "udp"'],
  ["(tcp", '")" is missing at the end'],
  ["tcp)", '")" at character 4 closes nothing'],
  ["tcp and", "it ends too early"],
  ["port", 'a value after "port" is missing at the end'],
  ["udp[8:2] = 5", "only tcp[tcpflags] is supported"],
  ["tcp[tcpflags] > 3", '">" does not compare flags'],
  ["tcp[tcpflags] & tcp-sin != 0", '"tcp-sin" is no TCP flag'],
  ["tcp % 3", '"%" at character 5 has no meaning'],
  ["80", '"80" at character 1 is not understood'],
  ["x".repeat(2_000), "it has 2000 characters"],
])("%s is refused with the reason", (filter, reason) => {
  expect(() => parseFilter(filter)).toThrow(AnantaError);
  expect(() => parseFilter(filter)).toThrow(reason);
});
