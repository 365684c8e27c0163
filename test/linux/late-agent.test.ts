/** The kernel answers the probes of MUXes for an agent that is late, and goes on beginning connections meanwhile. */
import { afterEach, beforeEach, describe, expect, it } from "vitest";
import { OPEN } from "../../lib/dataplane/guard.js";
import {
  appendHostProbe,
  HOST_ANSWER,
  HOST_FAREWELL,
  HOST_PROBE,
  HOST_PROBE_BYTES,
  hostProbeAt,
  type HostProbeMessage,
  readHostProbe,
} from "../../lib/dataplane/host-probe.js";
import { PacketBatch } from "../../lib/dataplane/packet-batch.js";
import type { BpfObject } from "../../lib/linux/bpf/bpf.js";
import { addressKey, loadHostObject, LOCATOR, mapsOf, SHARED_MAPS } from "../../agent/kernel/host-programs.js";
import { HostRouteMaps } from "../../agent/kernel/host-route-maps.js";
import { FlowMaps } from "../../agent/kernel/flow-maps.js";
import { NewConnections } from "../../agent/kernel/new-connections.js";
import { seenNow } from "../../agent/kernel/seen-clock.js";
import { addressWords } from "../../lib/packet/address-words.js";
import { GRE_IN_UDP, IP_IN_IP, type TunnelFormat } from "../../lib/packet/tunnel.js";
import { DIP, MUX, VIP } from "../agent/dataplane/agent-kit.js";
import { encapsulate, read, tcp } from "../packet/packet-kit.js";
import { isRoot, needsRoot } from "./namespace.js";
import { runTc, type TcResult } from "./run-program.js";

const LOOPBACK = 1;
const IPV4 = { mux: MUX, host: DIP };
const IPV6 = { mux: "fd00::1", host: "fd00::2" };
const AGENT_MARK = Uint8Array.of(1, 2, 3, 4, 5, 6, 7, 8);
const PROBE = { hostId: 3, sequence: 77, muxMark: new Uint8Array(8).fill(9) };
const FIRST = Uint32Array.of(0);
const words = (address: string): Int32Array => addressWords(address)!;

function message(kind: HostProbeMessage["kind"], from: string, to: string, format: TunnelFormat): Uint8Array {
  const out = new PacketBatch({ packets: 1 });
  const agentMark = kind === HOST_PROBE ? new Uint8Array(8) : AGENT_MARK;
  appendHostProbe(out, { ...PROBE, kind, agentMark }, words(from), words(to), format);
  return out.packet(0).slice();
}

describe.skipIf(!isRoot)(`the kernel of a host (${needsRoot})`, () => {
  let object: BpfObject;
  let flows: FlowMaps;
  let connections: NewConnections;
  const fromWire = (packet: Uint8Array): TcResult => runTc(object.program("ananta_wire"), packet);
  const fromTap = (packet: Uint8Array): TcResult => runTc(object.program("ananta_sending"), packet);

  /** Sets a time in a map of four words to about `ms` ago, unless it has never been set. */
  function age(map: string, word: number, ms: number): void {
    const value = new Uint32Array(4);
    object.map(map).get(FIRST, value);
    if (value[word] !== 0) value[word] = seenNow() - ms;
    object.map(map).set(FIRST, value);
  }

  beforeEach(() => {
    object = loadHostObject();
    const maps = mapsOf(object, SHARED_MAPS);
    const hop = { kind: "on-link", interface: LOOPBACK, to: [0, 0, 0, 0], mtuBytes: 1_500, weight: 1 } as const;
    const routes = new HostRouteMaps(maps);
    routes.replace({ routes: new Map([["::/0", [hop]]]), intoServer: hop });
    routes.setTap(LOOPBACK);
    for (const { host } of [IPV4, IPV6]) object.map("addresses").set(addressKey(words(host)), Uint32Array.of(LOCATOR));
    connections = new NewConnections(maps);
    flows = new FlowMaps({ maps, tookOver: false }, connections);
    flows.setMuxes([words(IPV4.mux), words(IPV6.mux)]);
  });
  afterEach(() => object.close());

  it.each([IPV4, IPV6].flatMap((ends) => ([IP_IN_IP, GRE_IN_UDP] as const).map((format) => ({ ...ends, format }))))(
    "answers $mux in format $format as its late agent would",
    ({ mux, host, format }) => {
      fromTap(message(HOST_ANSWER, host, mux, format));
      age("answers", 0, 400);
      const { action, packet } = fromWire(message(HOST_PROBE, mux, host, format));
      expect(action).toBe("redirect");
      expect([...packet.subarray(0, mux === MUX ? 20 : 40)]).toEqual([
        ...message(HOST_ANSWER, host, mux, format).subarray(0, mux === MUX ? 20 : 40),
      ]);
      const at = hostProbeAt(new DataView(packet.buffer), 0, packet.length);
      expect(readHostProbe(packet, at, HOST_PROBE_BYTES)).toEqual({
        ...PROBE,
        kind: HOST_ANSWER,
        agentMark: AGENT_MARK,
      });
    },
  );

  it.each([
    { when: "its agent hangs", sent: HOST_ANSWER, agoMs: 6_000, from: MUX },
    { when: "its agent has never answered", sent: HOST_FAREWELL, agoMs: 400, from: MUX },
    { when: "the probe is not of a MUX", sent: HOST_ANSWER, agoMs: 400, from: "192.0.2.77" },
  ] as const)("is silent when $when", ({ sent, agoMs, from }) => {
    fromTap(message(sent, DIP, MUX, IP_IN_IP));
    age("answers", 0, agoMs);
    expect(fromWire(message(HOST_PROBE, from, DIP, IP_IN_IP)).action).toBe("hand-over");
  });

  it("does not take its own answers for the agent's", () => {
    const lastOfAgent = (): number => {
      const value = new Uint32Array(4);
      object.map("answers").get(FIRST, value);
      return value[0]!;
    };
    fromTap(message(HOST_ANSWER, DIP, MUX, IP_IN_IP));
    age("answers", 0, 400);
    const before = lastOfAgent();
    fromTap(fromWire(message(HOST_PROBE, MUX, DIP, IP_IN_IP)).packet);
    expect(lastOfAgent()).toBe(before);
  });

  it("begins connections for a late agent only while its answers pass the agent's device", () => {
    flows.connect(1, { from: LOOPBACK, to: LOOPBACK, address: words(DIP), frame: null });
    const ends = { locator: words(DIP), vip: words(VIP), vipPort: 80, dip: words(DIP), dipPort: 8_080 };
    flows.setEndpoints([
      {
        dipId: 1,
        vipId: 1,
        protocol: 6,
        ...ends,
        mssBytes: 1_400,
        redispatches: false,
        isLimited: false,
        vipGuard: OPEN,
        machineGuard: OPEN,
        choice: null,
        machine: 1,
      },
    ]);
    connections.waiting();
    age("log_state", 3, 3_000);
    const syn = encapsulate(tcp("198.51.100.7:40000", `${VIP}:80`, "S"), MUX, DIP);
    fromTap(message(HOST_ANSWER, DIP, MUX, IP_IN_IP));
    age("answers", 0, 400);
    const answer = fromWire(message(HOST_PROBE, MUX, DIP, IP_IN_IP)).packet;
    expect(fromWire(syn).action).toBe("hand-over");
    fromTap(answer);
    expect(read(fromWire(syn).packet).flow).toBe(`198.51.100.7:40000 > ${DIP}:8080`);
  });
});
