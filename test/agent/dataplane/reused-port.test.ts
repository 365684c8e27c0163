/** Ports that were used before, and segments that only seem to begin a new connection. */
import { expect, it } from "vitest";
import { read, tcp } from "../../packet/packet-kit.js";
import { AgentBench, DIP, HOST, rangeItem, VIP } from "./agent-kit.js";

const SERVER = "192.0.2.99:443";
const MACHINE = `${DIP}:5000`;

it("a machine whose port the server takes for an older connection hears so, and its reset reaches the server", () => {
  const bench = new AgentBench([...HOST, rangeItem(1_290)]);
  const [syn] = bench.fromMachine(tcp(MACHINE, SERVER, "S", { sequence: 1_000 })).toWire;
  const from = read(syn!).flow.split(" ")[0]!;
  const challenge = bench.fromMux(tcp(SERVER, from, "A", { sequence: 700_000, acknowledgement: 900_000 }));
  expect(challenge.toMachine.map(read)).toMatchObject([{ flow: `${SERVER} > ${MACHINE}`, flags: "A" }]);
  const reset = bench.fromMachine(tcp(MACHINE, SERVER, "R", { sequence: 900_000 }));
  expect(reset.toWire.map(read)).toMatchObject([{ flow: `${from} > ${SERVER}`, flags: "R" }]);
  const again = bench.fromMachine(tcp(MACHINE, SERVER, "S", { sequence: 1_000 }));
  expect(again.toWire.map(read)).toMatchObject([{ flags: "S" }]);
  const answer = bench.fromMux(
    tcp(SERVER, read(again.toWire[0]!).flow.split(" ")[0]!, "SA", { sequence: 5, acknowledgement: 1_001 }),
  );
  expect(answer.toMachine.map(read)).toMatchObject([{ flags: "SA" }]);
});

// A machine with a full accept queue ignores the last segment of the handshake, and repeats its SYN-ACK after a second.
it("a machine that repeats its SYN-ACK continues the same connection", () => {
  const bench = new AgentBench();
  const client = "198.51.100.7:40000";
  const synAck = tcp(`${DIP}:8080`, client, "SA", { sequence: 5_000, acknowledgement: 101 });
  const ack = tcp(client, `${VIP}:80`, "A", { sequence: 101, acknowledgement: 5_001 });
  bench.fromMux(tcp(client, `${VIP}:80`, "S", { sequence: 100 }));
  bench.fromMachine(synAck);
  bench.fromMux(ack);
  bench.elapse(1_000);
  bench.fromMachine(synAck);
  bench.fromMux(ack);
  expect(bench.agent.findFlows({}, 10, bench.nowMs).flows).toMatchObject([
    { end: null, packetsIn: 3, packetsOut: 2, machine: { repeated: 1 } },
  ]);
});
