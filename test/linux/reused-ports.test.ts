/** A client uses its port again, its SYN gets no answer, and the member leaves the pool before the SYN is repeated. */
import { afterEach, beforeEach, describe, expect, it } from "vitest";
import type { Dispatch, MuxItem } from "../../lib/dataplane/mux-items.js";
import { dispatchItems } from "../mux/dataplane/dispatch-kit.js";
import { equalMembers, poolItem, upsert, VIP } from "../mux/dataplane/mux-kit.js";
import { tcp } from "../packet/packet-kit.js";
import { KernelBench } from "./kernel-bench.js";
import { isRoot, needsRoot } from "./namespace.js";
import { ProgramRun } from "./run-program.js";

const HOUR_NS = 3_600_000_000_000n;
/** Offset of the last byte of the outer destination, which is the id of the DIP. */
const DIP_AT = 19;
const NAT_PORT = 2_222;
const [FORMER_ISN, ISN] = [1_000, 9_000_000];

const TARGETS: readonly { what: string; port: number; dispatch?: Dispatch }[] = [
  { what: "a pool", port: 80 },
  { what: "a pool with redispatch", port: 80, dispatch: { redispatch: true } },
  { what: "a pool with least connections", port: 80, dispatch: { redispatch: true, leastConnections: true } },
  { what: "inbound NAT", port: NAT_PORT },
];
const PATHS = ["the program", "the pipeline", "the program of a late process"] as const;
/** With inbound NAT, a SYN that may move a flow always waits for the process. */
const CASES = TARGETS.flatMap((target) =>
  PATHS.slice(0, target.port === NAT_PORT ? 2 : 3).map((path) => ({ ...target, path })),
);

describe.skipIf(!isRoot).each(CASES)(`a reused port of $what, through $path (${needsRoot})`, (chosen) => {
  const { port, dispatch, path } = chosen;
  let bench: KernelBench;
  let run: ProgramRun;
  let clientPort: number;

  /** Makes this DIP the only one that accepts new connections. */
  function leadTo(dipId: number): void {
    const pool = { ...poolItem(...equalMembers(dipId)), ...(dispatch && { dispatch }) };
    bench.change(upsert((port === NAT_PORT ? { kind: "nat", vipId: 1, protocol: 6, port, dipId } : pool) as MuxItem));
  }

  /** Returns the DIP that gets the segment. */
  function send(flags: string, sequence: number): number | undefined {
    const sent = tcp(`198.51.100.7:${clientPort}`, `${VIP}:${port}`, flags, { sequence });
    const { packet } = path === "the pipeline" ? { packet: sent } : run.tc(sent);
    return (packet.length > sent.length ? packet : bench.send(sent)[0])?.[DIP_AT];
  }

  /** The program compares the process's last sign of life with the real clock, so that is set an hour away. */
  function elapse(): void {
    bench.elapse(100);
    const isLate = path === "the program of a late process";
    bench.program.markAlive(process.hrtime.bigint() + (isLate ? -HOUR_NS : HOUR_NS));
  }

  beforeEach(() => {
    clientPort = 40_000;
    bench = new KernelBench();
    const { program } = bench;
    const resized = program.resized({ ...program.sizes, synCache: program.largest.synCache });
    bench.mux.kernelTables!.resize(resized.sizes, () => program.take(resized));
    run = new ProgramRun(program.object.program("ananta_mux"));
    if (dispatch) bench.change(...dispatchItems(dispatch).map(upsert));
    leadTo(1);
    elapse();
    expect([send("S", FORMER_ISN), send("A", FORMER_ISN + 1)]).toEqual([1, 1]);
    elapse();
    expect([send("FA", FORMER_ISN + 1), send("S", ISN)]).toEqual([1, 1]);
  });
  afterEach(() => {
    run.close();
    bench.program.object.close();
  });

  function expectHandshakeAt(dipId: number): void {
    elapse();
    leadTo(dipId);
    expect([send("S", ISN), send("A", ISN + 1), send("PA", ISN + 1)]).toEqual([dipId, dipId, dipId]);
    elapse();
    expect(send("A", ISN + 50)).toBe(dipId);
  }

  it("completes the handshake where the copy of the SYN goes", () => expectHandshakeAt(2));

  it("does so after the client has reset an ACK of the former connection", () => {
    expect([send("R", FORMER_ISN + 2), send("S", ISN)]).toEqual([1, 1]);
    expectHandshakeAt(2);
  });

  it("does so after the client has reset an ACK of a connection that this MUX has never seen", () => {
    clientPort++;
    expect(send("S", ISN)).toBe(1);
    elapse();
    expect([send("R", FORMER_ISN + 2), send("S", ISN)]).toEqual([1, 1]);
    expectHandshakeAt(2);
  });

  it("does so after a connection that the client has not closed", () => {
    clientPort++;
    expect([send("S", FORMER_ISN), send("A", FORMER_ISN + 1)]).toEqual([1, 1]);
    elapse();
    bench.elapse(1_000);
    expect(send("S", ISN)).toBe(1);
    expectHandshakeAt(2);
  });

  it("sends the client's reset to the second member, which may have an old connection, too", () => {
    elapse();
    leadTo(2);
    expect([send("S", ISN), send("R", FORMER_ISN + 2)]).toEqual([2, 2]);
    expectHandshakeAt(2);
  });

  it("does so if the second member leaves, too", () => {
    elapse();
    leadTo(2);
    expect(send("S", ISN)).toBe(2);
    expectHandshakeAt(3);
  });

  it.each([
    ["before", false],
    ["after", true],
  ])("keeps a connection that has opened %s the process read its SYN, through a late copy", (_, isRead) => {
    if (isRead) elapse();
    expect(send("A", ISN + 1)).toBe(1);
    elapse();
    leadTo(2);
    send("S", ISN);
    expect(send("A", ISN + 1)).toBe(1);
  });

  it("keeps a connection that has opened at the second member, through a late copy", () => {
    elapse();
    leadTo(2);
    expect([send("S", ISN), send("A", ISN + 1)]).toEqual([2, 2]);
    elapse();
    leadTo(3);
    send("S", ISN);
    expect(send("A", ISN + 1)).toBe(2);
  });

  it("keeps a half-closed connection through SYNs of somebody else", () => {
    elapse();
    leadTo(2);
    bench.program.markAlive(process.hrtime.bigint() + HOUR_NS); // a late process's program moves it (`mux-alone.h`)
    send("S", ISN);
    expect(send("A", FORMER_ISN + 2)).toBe(1);
  });

  it("keeps a connection that opens after a SYN of somebody else has gone to another member", () => {
    elapse();
    leadTo(2);
    bench.program.markAlive(process.hrtime.bigint() + HOUR_NS);
    expect([send("S", ISN - 100), send("A", ISN + 1)]).toEqual([2, 1]);
    bench.elapse(11_000);
    send("S", ISN);
    expect(send("A", ISN + 1)).toBe(1);
  });
});
