/** The tunnel in UDP at both pipelines: its bytes, its room, errors about it, and who may send it. */
import { describe, expect, it } from "vitest";
import { BOTH_FORMATS, GRE_IN_UDP, type TunnelFormats } from "../../lib/packet/tunnel.js";
import { AgentBench, DIP, dipItem, endpointItem, MUX, muxItem, VIP } from "../agent/dataplane/agent-kit.js";
import { dipItem as muxDipItem, MuxBench, SITE, VIP as MUX_VIP } from "../mux/dataplane/mux-kit.js";
import { packetOf } from "../packet/fixtures/notation.js";
import { encapsulate, inUdp, read, tcp, udp } from "../packet/packet-kit.js";

const CLIENT = "198.51.100.7";
const HOST_ID = 7;

describe("a MUX", () => {
  function muxWith(formats: TunnelFormats): MuxBench {
    const items = SITE.map((item) =>
      item.kind === "dip" ? { ...muxDipItem(item.dipId, DIP), hostId: HOST_ID } : item,
    );
    const bench = new MuxBench(items as typeof SITE);
    bench.mux.tables.dips.useTunnels({ ofHosts: new Map([[HOST_ID, formats]]), ofOthers: GRE_IN_UDP });
    return bench;
  }
  const segment = (bytes: number): Uint8Array => packetOf(`tcp ${CLIENT}:40000 > ${MUX_VIP}:80 A data=${bytes - 40}`);
  const portOf = (packet: Uint8Array): number => Buffer.from(packet).readUInt16BE(20);
  /** Returns the MTU in a "fragmentation needed" message. */
  const mtuIn = (packet: Uint8Array): number => (packet[9] === 1 ? Buffer.from(packet).readUInt16BE(26) : 0);

  it("writes the headers of RFC 8086, with one source port for all packets of a flow", () => {
    const mux = muxWith(GRE_IN_UDP);
    const [first, second] = [segment(100), segment(200)].map((packet) => mux.send(packet)[0]!);
    expect(first).toEqual(inUdp(encapsulate(segment(100), MUX, DIP), portOf(second!)));
  });

  it("sends a packet that is too long for UDP in IP-in-IP, if that reaches the host", () => {
    const mux = muxWith(BOTH_FORMATS);
    const sent = [1_468, 1_469, 1_480].map((bytes) => mux.send(segment(bytes))[0]!);
    expect(sent.map((packet) => [packet[9], packet.length])).toEqual([
      [17, 1_500],
      [4, 1_489],
      [4, 1_500],
    ]);
    expect(mtuIn(mux.send(segment(1_481))[0]!), "the sender learns what fits UDP").toBe(1_468);
    expect(mtuIn(muxWith(GRE_IN_UDP).send(segment(1_469))[0]!)).toBe(1_468);
  });

  it("learns the MTU from a router that quotes only the UDP header", () => {
    const mux = muxWith(GRE_IN_UDP);
    const [sent] = mux.send(segment(1_400));
    const error = packetOf(
      `icmp 10.9.0.1 > ${MUX} 3/4 mtu=1300 ( udp ${MUX}:${portOf(sent!)} > ${DIP}:4754 data=1404 )`,
    );
    mux.send(error);
    expect(mtuIn(mux.send(segment(1_400))[0]!)).toBe(1_268);
  });
});

describe("a host", () => {
  const OTHER = "10.0.0.9";
  const ITEMS = [
    dipItem(1),
    muxItem(),
    endpointItem(80, 8_080),
    endpointItem(53, 53, 1, VIP, 17),
    { kind: "internal", prefix: "10.0.0.0/8" },
  ] as const;
  const syn = tcp(`${CLIENT}:40000`, `${VIP}:80`, "S");

  it("takes both formats within one connection", () => {
    const host = new AgentBench(ITEMS);
    const ack = tcp(`${CLIENT}:40000`, `${VIP}:80`, "A");
    const { toBackend } = host.wire(inUdp(encapsulate(syn, MUX, DIP)), encapsulate(ack, MUX, DIP));
    expect(toBackend.map((packet) => read(packet).flow)).toEqual(Array(2).fill(`${CLIENT}:40000 > ${DIP}:8080`));
  });

  it("takes the tunnel in UDP only from a MUX", () => {
    const host = new AgentBench(ITEMS);
    expect(host.wire(inUdp(encapsulate(syn, OTHER, DIP))).toBackend).toEqual([]);
    expect(host.drops()).toEqual({ unknown_encapsulator: 1 });
  });

  it("drops a tunnel packet that is cut off at any length, without an exception", () => {
    const host = new AgentBench(ITEMS);
    for (let bytes = 0; bytes < syn.length; bytes++)
      expect(host.wire(inUdp(encapsulate(syn.subarray(0, bytes), MUX, DIP))).toBackend, `${bytes} bytes`).toEqual([]);
  });

  it("lets no backend send to the tunnel's port of another one, whatever the datagram contains", () => {
    const host = new AgentBench(ITEMS);
    const forged = inUdp(encapsulate(syn, DIP, OTHER));
    expect(host.fromBackend(forged, udp(`${DIP}:5000`, `${OTHER}:4754`)).toWire).toEqual([]);
    expect(host.drops()).toEqual({ forbidden_protocol: 2 });
  });

  it.each([CLIENT, OTHER])("answers a client at %s that happens to use the tunnel's port", (client) => {
    const host = new AgentBench(ITEMS);
    host.fromMux(udp(`${client}:4754`, `${VIP}:53`));
    const { toWire } = host.fromBackend(udp(`${DIP}:53`, `${client}:4754`));
    expect(toWire.map((packet) => read(packet).flow)).toEqual([`${VIP}:53 > ${client}:4754`]);
  });
});
