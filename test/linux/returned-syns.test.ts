/** The programs of a host return a refused SYN, and those of a MUX send it on. Neither needs its process. */
import { afterEach, beforeEach, describe, expect, it } from "vitest";
import type { IpAddress } from "../../lib/core/brands.js";
import type { HostItem } from "../../lib/dataplane/host-items.js";
import { PORT_REPORT, readHostMessage } from "../../lib/dataplane/host-message.js";
import { readPortReport } from "../../lib/dataplane/member-reports.js";
import { tagOf, TO_OWNER, writeBackendTag } from "../../lib/packet/backend-tag.js";
import { KERNEL_LAYOUT, NEW_FLOW_BEGUN, NEW_FLOWS_PER_QUEUE } from "../../mux/dataplane/offload/kernel-memory.js";
import { DIP, endpointItem, MUX, VIP } from "../agent/dataplane/agent-kit.js";
import { dispatchItems, portReport } from "../mux/dataplane/dispatch-kit.js";
import { locatorOf, MUX_ADDRESS, upsert, VIP as MUX_VIP } from "../mux/dataplane/mux-kit.js";
import { encapsulate, inUdp, tcp, type TcpOptions } from "../packet/packet-kit.js";
import { KernelBench } from "./kernel-bench.js";
import { HostKernel, KernelHost, BACKEND_ITEMS, BACKENDS } from "./kernel-host.js";
import { isRoot, needsRoot } from "./namespace.js";
import { overIpv6 } from "./over-ipv6.js";
import { RETURNABLE_TTL, RETURNED_TTL, withOuterTtl } from "./outer-ttl.js";
import { ProgramRun } from "./run-program.js";
import { wide, widened } from "./wide.js";

const CLIENT = "198.51.100.7";
const TTL_AT = 8;
/** Outer IP, inner IP and UDP. */
const MESSAGE_AT = 48;

function tunnelled(packet: Uint8Array, from: string, to: string, ttl: number, tag = TO_OWNER): Uint8Array {
  const bytes = encapsulate(packet, from, to);
  writeBackendTag(new DataView(bytes.buffer), 0, tag);
  return withOuterTtl(bytes, ttl);
}

describe.skipIf(!isRoot).each(["ipv4", "ipv6", "server"] as const)(`the host of %s (${needsRoot})`, (kind) => {
  const { dipId, locator } = BACKENDS[kind];
  const vip = kind === "ipv6" ? wide(VIP) : (VIP as IpAddress);
  const owner = { kind: "owner", poolId: 1, dipId, locator };
  const members = [dipId, 99].map((id) => ({ dipId: id, weight: 1 }));
  const items = [
    ...BACKEND_ITEMS.map((item) => (item.kind === "dip" ? { ...item, fastpathKey: new Uint8Array(16) } : item)),
    { ...endpointItem(80, 8_080, dipId), vip },
    { kind: "rule", poolId: 1, vipId: 1, vip, port: 80, dispatch: { redispatch: true } },
    { kind: "table", poolId: 1, revision: 1, maxMembers: 10, members },
    owner,
    { ...owner, dipId: 99, locator: "10.0.9.9" },
    { kind: "site", hashKey: new Uint8Array(8) },
  ] as readonly HostItem[];
  let kernel: HostKernel;
  let host: KernelHost;

  beforeEach(() => {
    kernel = new HostKernel();
    host = new KernelHost(kernel, items);
    host.elapse(20);
  });
  afterEach(() => kernel.close());

  const inFamily = (packet: Uint8Array): Uint8Array => (kind === "ipv6" ? widened(packet) : packet);
  const syn = (port: number, more: TcpOptions = { mss: 1_460, timestamp: 7 }): Uint8Array =>
    inFamily(tcp(`${CLIENT}:${port}`, `${VIP}:80`, "S", { sequence: 100, ...more }));
  const deliver = (packet: Uint8Array, ttl = RETURNABLE_TTL - 3, tag = TO_OWNER): void =>
    expect(kernel.fromWire(dipId, tunnelled(packet, MUX, locator, ttl, tag))).not.toBeNull();
  const refusal = (port: number, acknowledgement = 101): Uint8Array => {
    const from = `${kind === "server" ? locator : DIP}:8080`;
    return inFamily(tcp(from, `${CLIENT}:${port}`, "RA", { acknowledgement, sequence: 0 }));
  };
  /** Returns what the programs make of the backend's refusal. */
  const refuse = (port: number, acknowledgement?: number): Uint8Array =>
    kernel.resultFromBackend(dipId, refusal(port, acknowledgement));
  const isReturned = (packet: Uint8Array): boolean => packet[0]! >> 4 === 4 && packet[TTL_AT] === RETURNED_TTL;

  it("returns a SYN as it came, with any options and with its backend tag", () => {
    for (const [at, more] of [{}, { mss: 1_460 }, { mss: 1_460, timestamp: 7, ttl: 9 }].entries()) {
      deliver(syn(2_000 + at, more), RETURNABLE_TTL - 3, tagOf(dipId));
      expect(refuse(2_000 + at)).toEqual(tunnelled(syn(2_000 + at, more), locator, MUX, RETURNED_TTL, tagOf(dipId)));
    }
  });

  it("returns it in UDP if it came so", () => {
    kernel.fromWire(dipId, inUdp(tunnelled(syn(2_000), MUX, locator, RETURNABLE_TTL)));
    const returned = refuse(2_000);
    const sourcePort = new DataView(returned.buffer).getUint16(20);
    expect(returned).toEqual(inUdp(tunnelled(syn(2_000), locator, MUX, RETURNED_TTL), sourcePort));
  });

  it("lets the agent record the return, and ask the MUXes to avoid the port", () => {
    deliver(syn(2_000));
    refuse(2_000);
    const messages = host.elapse(20).toWire.map((packet) => readHostMessage(packet.subarray(MESSAGE_AT)));
    const reports = messages.flatMap((message) =>
      message?.kind === PORT_REPORT ? [readPortReport(message.content)] : [],
    );
    expect(reports).toMatchObject([{ state: "closed", syn: null }]);
    expect(host.agent.findFlows({ state: "ended" }, 9, host.nowMs).flows).toHaveLength(1);
    expect(host.agent.findFlows({ state: "open" }, 9, host.nowMs).flows).toEqual([]);
  });

  it("returns each of a thousand SYNs that the backend refuses only after the last", () => {
    const ports = Array.from({ length: 1_000 }, (_, at) => 2_000 + 32 * at);
    for (const port of ports) deliver(syn(port));
    expect(ports.filter((port) => !isReturned(refuse(port)))).toEqual([]);
  });

  it("returns the SYN that a client repeats after it has reset the backend's older connection", () => {
    const [client, backend] = [`${CLIENT}:2000`, `${kind === "server" ? locator : DIP}:8080`];
    const older = 900_000_000;
    const send = (flags: string, sequence: number) => deliver(inFamily(tcp(client, `${VIP}:80`, flags, { sequence })));
    const answer = (flags: string, sequence: number, acknowledgement: number) =>
      kernel.fromBackend(dipId, inFamily(tcp(backend, client, flags, { sequence, acknowledgement })));
    send("S", older - 2);
    answer("SA", 0, older - 1);
    answer("FA", 1, older - 1);
    send("FA", older - 1);
    deliver(syn(2_000));
    answer("A", 2, older); // from TIME-WAIT
    send("R", older);
    deliver(syn(2_000));
    expect(isReturned(refuse(2_000))).toBe(true);
  });

  it("returns only the first copy of a SYN, but also the next connection of its port", () => {
    const fates = [100, 100, 900].map((sequence) => {
      deliver(syn(2_000, { sequence }));
      return isReturned(refuse(2_000, sequence + 1));
    });
    expect(fates).toEqual([true, false, true]);
  });

  it("returns no SYN that its MUX would not take, that has data, or that the reset does not acknowledge", () => {
    deliver(syn(2_000), 64);
    deliver(syn(2_001, { payload: new Uint8Array(9) }));
    deliver(syn(2_002));
    expect([refuse(2_000), refuse(2_001, 110), refuse(2_001), refuse(2_002, 102)].filter(isReturned)).toEqual([]);
  });

  it.each([
    ["that its MUX has not marked", [64, 64], 0],
    ["that its MUX sends back because it avoids the other members", [RETURNABLE_TTL, 64], 0],
    ["that its client repeats because the return was lost", [RETURNABLE_TTL, RETURNABLE_TTL], 1_000],
  ])("refuses no SYN %s while the agent is late, and returns a marked copy", (_, [first, second], gapMs) => {
    kernel.isAgentLate = true;
    kernel.nowMs += 10_000;
    deliver(syn(2_000), first);
    refuse(2_000);
    kernel.nowMs += gapMs;
    deliver(syn(2_000), second);
    expect(kernel.actionFromBackend(dipId, refusal(2_000))).toBe("drop");
    deliver(syn(2_000));
    expect(isReturned(refuse(2_000))).toBe(true);
  });

  it.runIf(kind === "ipv4")("goes on while the agent is late and its log is full, at a limited rate", () => {
    kernel.isAgentLate = true;
    const round = (first: number): number =>
      Array.from({ length: 9_000 }, (_, at) => first + at).filter((port) => {
        deliver(syn(port));
        return isReturned(refuse(port));
      }).length;
    kernel.packetMs = 0.1;
    expect(round(2_000)).toBe(9_000);
    kernel.packetMs = 0;
    expect(round(20_000)).toBeLessThanOrEqual(4_096);
  });

  it.runIf(kind === "ipv4").each(["quiet", "busy"])(
    "keeps a %s connection that follows a return without the log",
    (pace) => {
      const [client, backend] = [`${CLIENT}:2000`, `${DIP}:8080`];
      const request = tcp(client, `${VIP}:80`, "A", { sequence: 901, acknowledgement: 501 });
      const answer = (flags: string, sequence: number): Uint8Array =>
        tcp(backend, client, flags, { sequence, acknowledgement: 901 });
      kernel.isAgentLate = true;
      kernel.packetMs = 1;
      deliver(syn(2_000));
      refuse(2_000);
      for (let port = 3_000; port < 12_000; port++) deliver(syn(port));
      deliver(syn(2_000, { sequence: 900 }));
      kernel.fromBackend(dipId, answer("SA", 500));
      deliver(request, 64);
      kernel.catchUp(host);
      if (pace === "busy") deliver(request, 64);
      kernel.isAgentLate = false;
      for (let ticks = 0; ticks < 200; ticks++) expect(host.elapse(20).toBackend).toEqual([]);
      expect(host.fromBackendOf(dipId, answer("A", 501)).toWire).toHaveLength(1);
      expect(host.wireTo(dipId, tunnelled(request, MUX, locator, 64)).toBackend).toHaveLength(1);
    },
  );

  it("takes no SYN that another host returns to a MUX on its server", () => {
    const action = kernel.actionFromWire(tunnelled(syn(2_000), MUX, locator, RETURNED_TTL - 2));
    expect(action).toBe(kind === "server" ? "next" : "hand-over");
  });
});

const HOUR_NS = 3_600_000_000_000n;
/** Offset of the last byte of the outer destination, which is the id of the DIP. */
const DIP_AT = 19;
const CASES = ["IPv4", "IPv6"].flatMap((family) =>
  [false, true].map((leastConnections) => ({ family, leastConnections })),
);

describe.skipIf(!isRoot).each(CASES)(
  `a MUX with $family, least connections $leastConnections (${needsRoot})`,
  (pool) => {
    let bench: KernelBench;
    let run: ProgramRun;

    beforeEach(() => {
      bench = new KernelBench();
      const { program } = bench;
      const resized = program.resized({ ...program.sizes, synCache: program.largest.synCache });
      bench.mux.kernelTables!.resize(resized.sizes, () => program.take(resized));
      program.listOwn(MUX_ADDRESS as IpAddress, true);
      program.markAlive(process.hrtime.bigint() + HOUR_NS);
      const counts = pool.leastConnections ? ({ leastConnections: true } as const) : {};
      bench.change(...dispatchItems({ redispatch: true, ...counts }).map(upsert));
      run = new ProgramRun(program.object.program("ananta_mux"));
      bench.elapse(0);
    });
    afterEach(() => {
      run.close();
      bench.program.object.close();
    });

    const segment = (flags: string, sequence: number): Uint8Array => {
      const packet = tcp(`${CLIENT}:40000`, `${MUX_VIP}:80`, flags, { sequence });
      return pool.family === "IPv6" ? overIpv6(packet) : packet;
    };
    const dipOf = (flags: string, sequence: number): number | undefined => {
      const sent = segment(flags, sequence);
      const { packet } = run.tc(sent);
      return (packet.length > sent.length ? packet : bench.send(sent)[0])?.[DIP_AT];
    };
    /** Returns the tunnel packet with which the program answers a return of the SYN. */
    function giveBack(dipId: number | undefined, sequence = 1): Uint8Array | "dropped" {
      const { action, packet } = run.tc(
        tunnelled(segment("S", sequence), locatorOf(dipId!), MUX_ADDRESS, RETURNED_TTL - 2),
      );
      return action === "drop" ? "dropped" : packet;
    }
    const nextDip = (dipId: number | undefined, sequence = 1): number => giveBack(dipId, sequence)[DIP_AT] as number;

    /** Replaces the first reports of SYNs by those at these places. */
    function reorderReports(places: readonly number[]): void {
      const { words } = KERNEL_LAYOUT.new_flow;
      const reports = new Int32Array(bench.program.arrays.new_flows, NEW_FLOW_BEGUN * NEW_FLOWS_PER_QUEUE * words * 4);
      reports.set(places.flatMap((at) => [...reports.slice(at * words, (at + 1) * words)]));
    }

    it("sends a returned SYN to each candidate in turn, unchanged, and then to the first", () => {
      const first = run.tc(segment("S", 1)).packet;
      expect(first[TTL_AT]).toBe(RETURNABLE_TTL);
      const second = giveBack(first[DIP_AT]) as Uint8Array;
      const dipId = second[DIP_AT]!;
      expect(second).toEqual(tunnelled(segment("S", 1), MUX_ADDRESS, locatorOf(dipId), RETURNABLE_TTL, tagOf(dipId)));
      const dips = [first[DIP_AT]!, dipId];
      while (dips.length < 5) dips.push(nextDip(dips.at(-1)));
      expect([new Set(dips).size, dips[4], bench.mux.redispatched()]).toEqual([4, dips[0], 4]);
    });

    it.each([
      ["pending", 0],
      ["in the flow table", 100],
    ])("moves a flow that is %s, for program and pipeline", (_, elapsedMs) => {
      const first = dipOf("S", 1);
      if (elapsedMs > 0) bench.elapse(elapsedMs);
      const second = nextDip(first);
      expect([second === first, dipOf("A", 2)]).toEqual([false, second]);
      bench.elapse(100);
      expect([dipOf("A", 2), bench.send(segment("A", 2))[0]![DIP_AT]]).toEqual([second, second]);
    });

    it.each([0, 100])(
      "moves a connection with the ports of an earlier one, if the client answers after %i ms",
      (ms) => {
        for (const [at, flags] of ["S", "A", "FA"].entries()) {
          dipOf(flags, 1 + Math.min(at, 1));
          bench.elapse(100);
        }
        const second = nextDip(dipOf("S", 900), 900);
        if (ms > 0) bench.elapse(ms);
        expect(dipOf("A", 901)).toBe(second);
        bench.elapse(100);
        expect([dipOf("A", 901), bench.send(segment("A", 901))[0]![DIP_AT]]).toEqual([second, second]);
      },
    );

    it.each(["2,0,1", "0,2,1", "1,2,0"])(
      "follows the last member when it reads the reports in the order %s",
      (order) => {
        const third = nextDip(nextDip(dipOf("S", 1)));
        reorderReports(order.split(",").map(Number));
        if (order === "0,2,1") dipOf("A", 2);
        bench.elapse(100);
        expect([dipOf("A", 2), bench.send(segment("A", 2))[0]![DIP_AT]]).toEqual([third, third]);
      },
    );

    it("follows it also after a copy of the SYN that has come while the process was late", () => {
      bench.program.markAlive(process.hrtime.bigint() - HOUR_NS);
      const third = nextDip(nextDip(dipOf("S", 1)));
      expect(dipOf("S", 1)).toBe(third);
      reorderReports([0, 2, 3, 1]);
      bench.elapse(100);
      expect(dipOf("A", 2)).toBe(third);
    });

    it("gives no entry to the member of an earlier connection if the reports of the SYNs are lost", () => {
      bench.program.markAlive(process.hrtime.bigint() - HOUR_NS);
      for (const [at, flags] of ["S", "A", "FA"].entries()) dipOf(flags, 1 + Math.min(at, 1));
      const second = nextDip(dipOf("S", 900), 900);
      expect(dipOf("A", 901)).toBe(second);
      reorderReports([9, 9, 9, 9]);
      bench.elapse(100);
      expect(dipOf("A", 901)).toBe(second);
    });

    it("takes the return of a SYN that a flood has left without state only from the owner of its slot", () => {
      const owner = dipOf("A", 2)!; // in mid-stream
      expect([1, 2, 3, 4].filter((dip) => dip !== owner).map((dip) => giveBack(dip))).toEqual([
        "dropped",
        "dropped",
        "dropped",
      ]);
      const second = nextDip(owner);
      expect([second === owner, dipOf("A", 2)]).toEqual([false, second]);
    });

    it("drops a return from another host, and for the second time", () => {
      const first = dipOf("S", 1)!;
      expect(giveBack((first % 4) + 1)).toBe("dropped");
      const second = nextDip(first);
      expect([giveBack(first), dipOf("A", 2)]).toEqual(["dropped", second]);
    });

    it("skips avoided members, and leaves the SYN to the processes if no other is left", () => {
      const first = dipOf("S", 1)!;
      const [open, ...closed] = [1, 2, 3, 4].filter((dipId) => dipId !== first);
      bench.send(...closed.map((dipId) => portReport(dipId, { vipId: pool.family === "IPv6" ? 2 : 1 })));
      expect(nextDip(first)).toBe(open);
      bench.send(portReport(first, { vipId: pool.family === "IPv6" ? 2 : 1 }));
      const last = giveBack(open);
      expect([last[DIP_AT], last[TTL_AT]]).toEqual([open, 64]);
    });
  },
);
