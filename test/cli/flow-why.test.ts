/** The parts of `ananta flow why` and `ananta capture` that need no packets. `test/site` has the others. */
import { describe, expect, test } from "vitest";
import { timeText } from "../../cli/terminal/times.js";
import type { ananta } from "../../proto/gen/wire.js";
import { operator } from "../../lib/client/methods.js";
import { siteWithWeb } from "./cli-site.js";

const MINUTE = 60_000;

describe("ports that were used twice", () => {
  const flow = { protocol: 6, source: "198.51.100.10", sourcePort: 40_000 };
  const to = { destination: "203.0.113.10", destinationPort: 80 };
  const mux = { mux: "mux-1", answered: true, inFlowTable: true, packets: 10, countsAll: true };
  const start = async () => {
    const site = await siteWithWeb("ports that were used twice");
    const nowMs = site.world.env("desk").clock.wallMs();
    const record = (agoMs: number): ananta.v1.FlowRecord.$Properties => {
      const side = { packets: 5, bytes: 300, lastPacketAtMs: nowMs - agoMs + 100 };
      const times = { firstPacketAtMs: nowMs - agoMs, openedAtMs: nowMs - agoMs + 1, endedAtMs: nowMs - agoMs + 200 };
      const end = "closed by the remote first";
      return { flow: { ...flow, ...to }, host: "host-1", mux: "mux-1", client: side, server: side, end, ...times };
    };
    const newest = record(MINUTE);
    site.reportFlows([newest, record(3 * MINUTE)]);
    // The MUX still has the entry of the first connection, so that it counts the packets of both.
    site.answer(operator.explainFlow, { muxes: [mux] });
    return { site, newest, firstMs: nowMs - 3 * MINUTE };
  };
  const command = "flow why tcp 198.51.100.10:40000 203.0.113.10:80 -o json";

  test("prove no loss of packets between MUX and host", async () => {
    const { site, newest } = await start();
    const { out, code } = await site.run(command);
    expect(code).toBe(0);
    expect(JSON.parse(out)).toMatchObject({ ledger: null, olderConnections: 1 });
    expect(out).toContain("sent the first packet to the host");
    site.reportFlows([newest]);
    const text = "5 of 10 packets were lost between MUX and host";
    expect(JSON.parse((await site.run(command)).out), "only one connection").toMatchObject({ ledger: text });
  });

  test("prove no loss while packets go on, or if the agent has started since", async () => {
    const { site, newest } = await start();
    const open = { ...newest, end: "", endedAtMs: 0 };
    site.reportFlows([open]);
    site.everywhere((method) => {
      if (method === "ExplainFlow") site.reportFlows([{ ...open, client: { ...open.client, packets: 10 } }]);
    });
    const ledger = "MUX and host passed on all 10 packets";
    expect(JSON.parse((await site.run(command)).out)).toMatchObject({ ledger, record: { client: { packets: 10 } } });
    site.mischief.clear();
    site.reportFlows([{ ...open, openedAtMs: open.firstPacketAtMs ?? 0 }]);
    expect(JSON.parse((await site.run(command)).out), "no handshake seen").toMatchObject({ ledger: null });
  });

  test("call the MUX's count a minimum if the host has got more packets", async () => {
    const { site, newest } = await start();
    site.reportFlows([{ ...newest, client: { ...newest.client, packets: 12 } }]);
    const { out } = await site.run(command);
    expect(out).toContain("passed at least 10 packets on to the host");
    expect(JSON.parse(out)).toMatchObject({ ledger: null });
  });

  test("have the MUX's newest reset only in the newest connection", async () => {
    const { site, firstMs } = await start();
    site.answer(operator.explainFlow, { muxes: [{ ...mux, hasReset: true, resetMsAgo: 1_000 }] });
    expect(JSON.parse((await site.run(command)).out)).toMatchObject({ verdict: { cause: "reset", by: "mux" } });
    const older = await site.run([...command.split(" "), "--at", timeText(firstMs)].join(" "));
    expect(JSON.parse(older.out)).toMatchObject({ verdict: { cause: "closed", by: "client" }, ledger: null });
  });
});

test("segments after the end by an operator do not hide it", async () => {
  const site = await siteWithWeb("after the end");
  const flow = {
    protocol: 6,
    source: "198.51.100.10",
    sourcePort: 40_000,
    destination: "203.0.113.10",
    destinationPort: 80,
  };
  const record = (firstPacketAtMs: number, openedAtMs: number, end: string): ananta.v1.FlowRecord.$Properties => {
    const side = { packets: 1, bytes: 60, lastPacketAtMs: firstPacketAtMs };
    return { flow, client: side, server: side, end, firstPacketAtMs, openedAtMs, endedAtMs: firstPacketAtMs + 1 };
  };
  const older = [record(5_000, 5_010, "ended by the operator"), record(1_000, 1_010, "closed by the remote first")];
  const command = "flow why tcp 198.51.100.10:40000 203.0.113.10:80 -o json";
  const later = [record(6_010, 6_010, "reset by the machine"), record(6_000, 6_000, "reset by the machine")];
  site.reportFlows([...later, ...older]);
  const verdict = { cause: "operator", by: "operator" };
  expect(JSON.parse((await site.run(command)).out)).toMatchObject({ verdict, olderConnections: 1 });
  site.reportFlows([record(7_000, 7_010, "reset by the machine"), ...older]);
  expect(JSON.parse((await site.run(command)).out)).toMatchObject({ verdict: { cause: "reset" }, olderConnections: 2 });
});

test("a UDP service that sends no answer is not called silent to the first packet", async () => {
  const site = await siteWithWeb("udp without answer");
  const end = "no answer to the first packet";
  const flow = { protocol: 17, source: "198.51.100.10", sourcePort: 5_140 };
  site.reportFlows([
    { flow: { ...flow, destination: "203.0.113.10", destinationPort: 514 }, client: { packets: 7 }, end, endedAtMs: 1 },
  ]);
  const { out } = await site.run("flow why udp 198.51.100.10:5140 203.0.113.10:514");
  expect(out).toContain("no answer from the server to 7 packets, which many UDP services never send");
});

test("flows without an answer have the same age, but point to no timer", async () => {
  const site = await siteWithWeb("no common timer");
  const to = { protocol: 6, source: "198.51.100.10", destination: "203.0.113.10", destinationPort: 80 };
  const record = (sourcePort: number, end: string): ananta.v1.FlowRecord.$Properties => {
    const times = { firstPacketAtMs: 1_000, endedAtMs: 34_000, idleMs: 30_000, lifetimeMs: 30_000 };
    return { flow: { ...to, sourcePort }, client: { packets: 3, lastPacketAtMs: 4_000 }, end, ...times };
  };
  const ports = [1, 2, 3, 4, 5, 6];
  for (const end of ["no answer to the first packet", "one side closed, the other never did"]) {
    site.reportFlows(ports.map((port) => record(port, end)));
    expect((await site.run("flow why tcp 198.51.100.10:1 203.0.113.10:80")).out, end).not.toContain("Pattern:");
  }
  site.reportFlows(ports.map((port) => record(port, "reset by the machine")));
  const { out } = await site.run("flow why tcp 198.51.100.10:1 203.0.113.10:80");
  expect(out).toContain("6 of 6 such flows ended after 30.0 s: this is a timer of the server, not of Ananta");
});

test("a flow that no host knows may be one of a host that does not answer", async () => {
  const site = await siteWithWeb("unknown flow");
  const [good, bad] = ["tcp:198.51.100.10:1->203.0.113.10:80", "tcp:198.51.100.10:2->203.0.113.10:80"];
  expect((await site.run(`flow why ${good}`)).out).toContain("Found:        no host has seen it\n");
  site.world.pause("host-2");
  expect((await site.run(`flow why ${good}`)).out).toContain("Found:        no host that answers has seen it\n");
  const { code, err } = await site.run(`flow diff ${good} ${bad}`);
  expect([code, err]).toEqual([1, expect.stringContaining(`no host knows the flow ${good}; no answer from host-2`)]);
});

test("captures of MUXes and hosts that do not answer are missing, and the command says so", async () => {
  const site = await siteWithWeb("silent captures");
  await site.run("capture start --vip web --name all");
  expect(await site.run("capture list")).toMatchObject({ code: 0, err: "" });
  site.world.pause("host-2");
  const { code, out, err } = await site.run("capture list");
  expect([code, err]).toEqual([3, "no answer from host/host-2: if they take part, their packets are missing\n"]);
  expect(out).toContain("all ");
});
