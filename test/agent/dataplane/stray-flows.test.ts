/** A host names the connections to MUXes that their tables do not lead to. */
import { expect, it } from "vitest";
import type { HostItem } from "../../../lib/dataplane/host-items.js";
import { isSignedBy, readHostMessage } from "../../../lib/dataplane/host-message.js";
import { readFlowList } from "../../../lib/dataplane/stray-flows.js";
import { readEncapsulated, tcp } from "../../packet/packet-kit.js";
import { AgentBench, DIP, dipItem, HOST, MUX, muxItem, remove, type Sent, upsert, VIP } from "./agent-kit.js";

const KEY = Uint8Array.from({ length: 16 }, (_, at) => at);
const CLIENT = "198.51.100.7:40000";
const keyed = { ...dipItem(1), fastpathKey: KEY } as HostItem;

/** Ports of the clients that the messages name, by MUX. */
const named = ({ toWire }: Sent): readonly string[] =>
  toWire.map((packet) => {
    const { outer, inner } = readEncapsulated(packet);
    const payload = inner.bytes.subarray(28);
    const { dipId, content } = readHostMessage(payload)!;
    expect([dipId, isSignedBy(payload, KEY)]).toEqual([1, true]);
    return `${outer.destination}: ${
      readFlowList(content)
        ?.map(({ remotePort }) => remotePort)
        .join() ?? "forged"
    }`;
  });

function connected(clients: readonly string[] = [CLIENT], muxes: readonly HostItem[] = []): AgentBench {
  const bench = new AgentBench([keyed, ...HOST.slice(1), ...muxes]);
  for (const client of clients) {
    bench.fromMux(tcp(client, `${VIP}:80`, "S"));
    bench.fromMachine(tcp(`${DIP}:8080`, client, "SA"));
    bench.fromMux(tcp(client, `${VIP}:80`, "A"));
  }
  return bench;
}

it("a host reports no flow while rules lead to its machine", () => {
  const bench = connected();
  expect([0, 1_000, 5_000, 60_000].flatMap((ms) => named(bench.elapse(ms)))).toEqual([]);
});

it("a host reports a connection whose rule was removed: at once, again every minute, and to a MUX that joins", () => {
  const bench = connected();
  bench.change(remove("endpoint/1/6/80/1"));
  expect(named(bench.elapse(20))).toEqual([`${MUX}: 40000`]);
  expect(named(bench.elapse(20))).toEqual([]);
  bench.elapse(1_000);
  bench.elapse(4_000);
  expect(named(bench.elapse(30_000))).toEqual([]);
  expect(named(bench.elapse(30_000))).toEqual([`${MUX}: 40000`]);
  bench.change(upsert(muxItem(2, "192.0.2.2")));
  expect(named(bench.elapse(20))).toEqual([`${MUX}: 40000`, "192.0.2.2: 40000"]);
  bench.fromMux(tcp(CLIENT, `${VIP}:80`, "R"));
  expect(named(bench.elapse(1_000)), "it is over").toEqual([]);
});

it("every MUX learns every connection, even if the messages need more room than a batch has", () => {
  const muxes = Array.from({ length: 40 }, (_, at) => muxItem(2 + at, `192.0.2.${2 + at}`));
  const ports = Array.from({ length: 1_000 }, (_, at) => 10_000 + at);
  const bench = connected(
    ports.map((port) => `198.51.100.7:${port}`),
    muxes,
  );
  bench.change(remove("endpoint/1/6/80/1"));
  const messages = Array.from({ length: 10 }, () => named(bench.elapse(20))).flat();
  const learned = new Map<string, string[]>();
  for (const message of messages) {
    const [mux = "", list = ""] = message.split(": ");
    learned.set(mux, [...(learned.get(mux) ?? []), ...list.split(",")]);
  }
  expect(learned.size).toBe(1 + muxes.length);
  for (const known of learned.values()) expect(known.map(Number).sort()).toEqual(ports);
});
