/** The kernel answers the probes of MUXes for an agent that does not, and says how late that is (`host-probes.h`). */
import { afterEach, beforeEach, describe, expect, it } from "vitest";
import { FlowMaps } from "../../agent/kernel/flow-maps.js";
import { addressKey, ipv6Flag, LOCATOR, mapsOf, SHARED_MAPS } from "../../agent/kernel/host-programs.js";
import { HostRouteMaps } from "../../agent/kernel/host-route-maps.js";
import { NewConnections } from "../../agent/kernel/new-connections.js";
import {
  appendHostProbe,
  HOST_ANSWER,
  HOST_FAREWELL,
  HOST_PROBE,
  HOST_PROBE_BYTES,
  hostProbeAt,
  latenessOf,
  markOfProbe,
  readHostProbe,
} from "../../lib/dataplane/host-probe.js";
import { HOST_BPF } from "../../lib/dataplane/kernel-layouts.js";
import { PacketBatch } from "../../lib/dataplane/packet-batch.js";
import { structOf } from "../../lib/dataplane/struct-layout.js";
import { addressWords } from "../../lib/packet/address-words.js";
import { GRE_IN_UDP, IP_IN_IP, type TunnelFormat } from "../../lib/packet/tunnel.js";
import { DIP, MUX } from "../agent/dataplane/agent-kit.js";
import { SimulatedObject, virtualKernelClock } from "../site/kernel/simulated-object.js";
import { isRoot, needsRoot } from "./namespace.js";
import { LOOPBACK, runTc, type TcResult } from "./run-program.js";

const IPV4 = { mux: MUX, host: DIP };
const IPV6 = { mux: "fd00::1", host: "fd00::2" };
const AGENT_MARK = Uint8Array.of(1, 2, 3, 4, 5, 6, 7, 8);
const PROBE = { hostId: 3, sequence: 77, muxMark: new Uint8Array(8).fill(9) };
/** The kernel reports lateness in steps of this many ms. */
const STEP_MS = 135;
const words = (address: string): Int32Array => addressWords(address)!;

let probeMark: Uint8Array;

function message(kind: number, from: string, to: string, format: TunnelFormat = IP_IN_IP): Uint8Array {
  const out = new PacketBatch({ packets: 1 });
  const agentMark = kind === HOST_PROBE ? probeMark : AGENT_MARK;
  appendHostProbe(out, { ...PROBE, kind, agentMark }, words(from), words(to), format);
  return out.packet(0).slice();
}

describe.skipIf(!isRoot)(`the kernel of a host (${needsRoot})`, () => {
  let object: SimulatedObject;
  let routes: HostRouteMaps;
  let flows: FlowMaps;
  let nowMs = 0;
  const clock = virtualKernelClock(() => nowMs);

  function run(program: string, packet: Uint8Array): TcResult {
    object.follow(clock);
    return runTc(object.program(program), packet);
  }

  const agentSends = (kind: number): unknown => run("ananta_sending", message(kind, DIP, MUX));

  /** Returns the lateness in the kernel's answer to a probe after this time, or else the action. */
  function probeAfter(ms: number, from = MUX): number | string | null | undefined {
    nowMs += ms;
    const { action, packet } = run("ananta_wire", message(HOST_PROBE, from, DIP));
    const view = new DataView(packet.buffer);
    return action === "redirect" ? latenessOf(view, hostProbeAt(view, 0, packet.length)) : action;
  }

  beforeEach(() => {
    nowMs = 1_000;
    object = new SimulatedObject("host", structOf(HOST_BPF.constants, { ipv6_flag: ipv6Flag() }));
    const maps = mapsOf(object, SHARED_MAPS);
    const hop = { kind: "on-link", interface: LOOPBACK, to: [0, 0, 0, 0], mtuBytes: 1_500, weight: 1 } as const;
    routes = new HostRouteMaps(maps);
    routes.replace({ routes: new Map([["::/0", [hop]]]), intoServer: hop });
    routes.setTap(LOOPBACK);
    for (const { host } of [IPV4, IPV6]) object.map("addresses").set(addressKey(words(host)), Uint32Array.of(LOCATOR));
    flows = new FlowMaps({ maps, tookOver: false }, new NewConnections(maps));
    flows.setMuxes([words(IPV4.mux), words(IPV6.mux)]);
    flows.setEndpoints([], true);
    probeMark = markOfProbe(null);
  });
  afterEach(() => object.close());

  it.each([IPV4, IPV6].flatMap((ends) => ([IP_IN_IP, GRE_IN_UDP] as const).map((format) => ({ ...ends, format }))))(
    "answers $mux in format $format as its late agent would",
    ({ mux, host, format }) => {
      const [probe, answer] = [message(HOST_PROBE, mux, host, format), message(HOST_ANSWER, host, mux, format)];
      run("ananta_sending", answer);
      expect(run("ananta_wire", probe).action).toBe("hand-over");
      nowMs += 200;
      const { action, packet } = run("ananta_wire", probe);
      expect(action).toBe("redirect");
      const outerBytes = mux === MUX ? 20 : 40;
      expect(packet.subarray(0, outerBytes)).toEqual(answer.subarray(0, outerBytes));
      const at = hostProbeAt(new DataView(packet.buffer), 0, packet.length);
      const expected = { ...PROBE, kind: HOST_ANSWER, agentMark: AGENT_MARK };
      expect(readHostProbe(packet, at, HOST_PROBE_BYTES)).toEqual(expected);
      expect(latenessOf(new DataView(answer.buffer), at)).toBeNull();
    },
  );

  it.each([200, 6_000, 3_600_000])("says that its agent is %i ms late", (ms) => {
    agentSends(HOST_ANSWER);
    probeAfter(0);
    const lateMs = probeAfter(ms);
    expect(lateMs).toBeGreaterThan(ms - STEP_MS);
    expect(lateMs).toBeLessThanOrEqual(ms);
  });

  it("counts no time in which no MUX has asked, and none before the agent's last answer", () => {
    agentSends(HOST_ANSWER);
    expect(probeAfter(60_000)).toBe("hand-over");
    expect(probeAfter(60_000)).toBeGreaterThan(59_000);
    agentSends(HOST_ANSWER);
    expect(probeAfter(200)).toBe("hand-over");
  });

  it("says that its agent has no process", () => {
    agentSends(HOST_ANSWER);
    routes.setTap(0);
    probeAfter(0);
    expect([probeAfter(200), probeAfter(86_400_000)]).toEqual([Infinity, Infinity]);
  });

  it.each([
    ["an endpoint needs the agent", () => flows.setEndpoints([], false)],
    ["the MUX is of 0.4.0", () => (probeMark = Uint8Array.of(0, 0, 1, 0, 0, 0, 0, 0))],
  ])("falls silent for a stalled or missing agent if %s", (_, arrange) => {
    arrange();
    agentSends(HOST_ANSWER);
    probeAfter(0);
    expect([probeAfter(4_000), probeAfter(2_000)]).toEqual([expect.any(Number), "drop"]);
    agentSends(HOST_ANSWER);
    routes.setTap(0);
    probeAfter(0);
    expect(probeAfter(200)).toBe("drop");
  });

  it.each([
    { when: "its agent has never answered", sent: HOST_FAREWELL, from: MUX },
    { when: "the probe is not of a MUX", sent: HOST_ANSWER, from: "192.0.2.77" },
  ])("does not answer when $when", ({ sent, from }) => {
    agentSends(sent);
    expect([probeAfter(0, from), probeAfter(400, from)]).toEqual(["hand-over", "hand-over"]);
  });
});
