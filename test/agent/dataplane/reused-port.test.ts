/** Ports that were used before, and segments that only seem to begin a new connection. */
import { describe, expect, it } from "vitest";
import type { VipId } from "../../../lib/core/brands.js";
import type { HostEndpointItem, HostItem } from "../../../lib/dataplane/host-items.js";
import { read, tcp } from "../../packet/packet-kit.js";
import { AgentBench, DIP, endpointItem, HOST, rangeItem, remove, upsert, VIP } from "./agent-kit.js";

const SERVER = "192.0.2.99:443";
const BACKEND = `${DIP}:5000`;

it("a backend whose port the server takes for an older connection hears so, and its reset reaches the server", () => {
  const bench = new AgentBench([...HOST, rangeItem(1_290)]);
  const [syn] = bench.fromBackend(tcp(BACKEND, SERVER, "S", { sequence: 1_000 })).toWire;
  const from = read(syn!).flow.split(" ")[0]!;
  const challenge = bench.fromMux(tcp(SERVER, from, "A", { sequence: 700_000, acknowledgement: 900_000 }));
  expect(challenge.toBackend.map(read)).toMatchObject([{ flow: `${SERVER} > ${BACKEND}`, flags: "A" }]);
  const reset = bench.fromBackend(tcp(BACKEND, SERVER, "R", { sequence: 900_000 }));
  expect(reset.toWire.map(read)).toMatchObject([{ flow: `${from} > ${SERVER}`, flags: "R" }]);
  const again = bench.fromBackend(tcp(BACKEND, SERVER, "S", { sequence: 1_000 }));
  expect(again.toWire.map(read)).toMatchObject([{ flags: "S" }]);
  const answer = bench.fromMux(
    tcp(SERVER, read(again.toWire[0]!).flow.split(" ")[0]!, "SA", { sequence: 5, acknowledgement: 1_001 }),
  );
  expect(answer.toBackend.map(read)).toMatchObject([{ flags: "SA" }]);
});

// A backend with a full accept queue ignores the last segment of the handshake, and repeats its SYN-ACK after a second.
it("a backend that repeats its SYN-ACK continues the same connection", () => {
  const bench = new AgentBench();
  const client = "198.51.100.7:40000";
  const synAck = tcp(`${DIP}:8080`, client, "SA", { sequence: 5_000, acknowledgement: 101 });
  const ack = tcp(client, `${VIP}:80`, "A", { sequence: 101, acknowledgement: 5_001 });
  bench.fromMux(tcp(client, `${VIP}:80`, "S", { sequence: 100 }));
  bench.fromBackend(synAck);
  bench.fromMux(ack);
  bench.elapse(1_000);
  bench.fromBackend(synAck);
  bench.fromMux(ack);
  expect(bench.agent.findFlows({}, 10, bench.nowMs).flows).toMatchObject([
    { end: null, packetsIn: 3, packetsOut: 2, backend: { repeated: 1 } },
  ]);
});

describe("a client's next connection from the same port follows the present rules", () => {
  const CLIENT = "198.51.100.7:40000";
  const changed = (fields: Partial<HostEndpointItem>) => upsert({ ...endpointItem(80, 8_080), ...fields } as HostItem);
  const syn = (bench: AgentBench) => bench.fromMux(tcp(CLIENT, `${VIP}:80`, "S", { sequence: 9_000 })).toBackend;

  function open(bench: AgentBench, sequence: number): void {
    bench.fromMux(tcp(CLIENT, `${VIP}:80`, "S", { sequence }));
    bench.fromBackend(tcp(`${DIP}:8080`, CLIENT, "SA", { sequence, acknowledgement: sequence + 1 }));
    bench.fromMux(tcp(CLIENT, `${VIP}:80`, "A", { sequence: sequence + 1, acknowledgement: sequence + 1 }));
  }

  function afterConnection(state: "closed" | "abandoned" = "closed"): AgentBench {
    const bench = new AgentBench();
    open(bench, 100);
    if (state === "abandoned") return bench;
    bench.fromMux(tcp(CLIENT, `${VIP}:80`, "FA", { sequence: 101, acknowledgement: 101 }));
    bench.fromBackend(tcp(`${DIP}:8080`, CLIENT, "FA", { sequence: 101, acknowledgement: 102 }));
    bench.fromMux(tcp(CLIENT, `${VIP}:80`, "A", { sequence: 102, acknowledgement: 102 }));
    return bench;
  }

  it("it belongs to the Vip that has the address now, so that a reset finds it", () => {
    const bench = afterConnection();
    const vipId = 7 as VipId;
    bench.change(remove("endpoint/1/6/80/1"));
    bench.change(changed({ vipId }));
    open(bench, 9_000);
    const counts: number[] = [];
    bench.agent.flows.reset({ vipId }, (count) => counts.push(count));
    expect(counts).toEqual([1]);
  });

  it.each([
    [{ dipPort: 9_090 }, `${DIP}:9090`],
    [{ floating: true }, `${VIP}:8080`],
  ] as const)("with %o it reaches %s", (fields, target) => {
    const bench = afterConnection();
    bench.change(changed(fields));
    expect(syn(bench).map(read)).toMatchObject([{ flow: `${CLIENT} > ${target}` }]);
  });

  it.each(["closed", "abandoned"] as const)("a new security group denies it, if the former one is %s", (state) => {
    const bench = afterConnection(state);
    const rule = {
      direction: "in",
      protocol: "all",
      ports: [],
      peer: "0.0.0.0/0",
      action: "deny",
      priority: 1,
    } as const;
    bench.change(upsert({ kind: "group", group: "default/no", rules: [rule] }), changed({ groups: ["default/no"] }));
    expect(syn(bench)).toEqual([]);
    expect(bench.drops()).toEqual({ security_group: 1 });
  });

  it("it has the new idle time", () => {
    const bench = afterConnection();
    bench.change(changed({ idleSeconds: 30 }));
    open(bench, 9_000);
    expect(bench.elapse(32_000).toBackend.map(read)).toMatchObject([{ flags: "A" }]);
  });
});
