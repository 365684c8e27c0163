/** A host names the connections to MUXes that their tables do not lead to. */
import { describe, expect, it } from "vitest";
import type { DipId, IpAddress, PoolId, VipId } from "../../../lib/core/brands.js";
import type { HostItem } from "../../../lib/dataplane/host-items.js";
import { isSignedBy, OPENED_FLOWS, readHostMessage, PINNED_FLOWS } from "../../../lib/dataplane/host-message.js";
import { appendHostProbe, HOST_PROBE, markOfProbe } from "../../../lib/dataplane/host-probe.js";
import { PacketBatch } from "../../../lib/dataplane/packet-batch.js";
import { readFlowList } from "../../../lib/dataplane/pinned-flows.js";
import { MAPPED_WORD } from "../../../lib/packet/header.js";
import { IP_IN_IP } from "../../../lib/packet/tunnel.js";
import { address, encapsulate, packetsOf, read, readEncapsulated, tcp } from "../../packet/packet-kit.js";
import {
  AgentBench,
  DIP,
  dipItem,
  endpointItem,
  HOST,
  MUX,
  muxItem,
  remove,
  type Sent,
  upsert,
  VIP,
} from "./agent-kit.js";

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

function connected(clients: readonly string[] = [CLIENT], more: readonly HostItem[] = []): AgentBench {
  const bench = new AgentBench([keyed, ...HOST.slice(1), ...more]);
  for (const client of clients) {
    bench.fromMux(tcp(client, `${VIP}:80`, "S"));
    bench.fromBackend(tcp(`${DIP}:8080`, client, "SA"));
    bench.fromMux(tcp(client, `${VIP}:80`, "A"));
  }
  return bench;
}

it("a host reports no flow while rules lead to its backend", () => {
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

describe("a connection whose slot has gone to another host", () => {
  const POOL = 1 as PoolId;
  const NEWER = "10.0.0.9";
  const owned = (revision: number, id: number, locator: string): HostItem[] => [
    { kind: "table", poolId: POOL, revision, maxMembers: 1, members: [{ dipId: id as DipId, weight: 1 }] },
    { kind: "owner", poolId: POOL, dipId: id as DipId, locator: locator as IpAddress },
  ];
  const RULE: readonly HostItem[] = [
    { kind: "site", hashKey: new Uint8Array(8) },
    { kind: "rule", poolId: POOL, vipId: 1 as VipId, vip: VIP as IpAddress, port: 80, dispatch: { redispatch: true } },
  ];
  function moved({ hasSeenHandshake = true, muxes = [] as readonly HostItem[] }): AgentBench {
    const bench = connected(hasSeenHandshake ? [CLIENT] : [], [...RULE, ...owned(1, 1, DIP), ...muxes]);
    bench.fromMux(tcp(CLIENT, `${VIP}:80`, "A"));
    bench.fromBackend(tcp(`${DIP}:8080`, CLIENT, "A"));
    expect([20, 1_000, 5_000].flatMap((ms) => reports(bench.elapse(ms)))).toEqual([]);
    bench.change(...owned(2, 9, NEWER).map(upsert));
    return bench;
  }
  const reports = (sent: Sent): readonly string[] => named({ ...sent, toWire: sent.toWire.filter(isAboutFlows) });
  const kindOf = (packet: Uint8Array) => readHostMessage(readEncapsulated(packet).inner.bytes.subarray(28))?.kind;
  const isAboutFlows = (packet: Uint8Array): boolean => [PINNED_FLOWS, OPENED_FLOWS].includes(kindOf(packet) ?? 0);

  it("is reported once second chance has had to find it", () => {
    const bench = moved({});
    expect([20, 1_000, 5_000].flatMap((ms) => reports(bench.elapse(ms)))).toEqual([]);
    bench.wire(encapsulate(tcp(CLIENT, `${VIP}:80`, "A"), NEWER, DIP));
    expect([300, 300].flatMap((ms) => reports(bench.elapse(ms)))).toEqual([`${MUX}: 40000`]);
  });

  describe("with least connections", () => {
    const RULE_WITH_COUNTS = [RULE[0]!, { ...RULE[1]!, dispatch: { leastConnections: true } } as HostItem];
    function atOwner(): AgentBench {
      const bench = connected([CLIENT], [...RULE_WITH_COUNTS, ...owned(1, 1, DIP)]);
      bench.fromBackend(tcp(`${DIP}:8080`, CLIENT, "A"));
      return bench;
    }
    const kindsIn = (bench: AgentBench, ...steps: readonly number[]) =>
      steps.flatMap((ms) => bench.elapse(ms).toWire.filter(isAboutFlows).map(kindOf));

    it.each([
      ["is reported once, as opened", markOfProbe(null), [OPENED_FLOWS]],
      ["is not reported to a MUX of release 0.4.0", Uint8Array.of(2, 0, 1, 0, 0, 0, 0, 0), []],
    ])("%s, while its host owns the slot", (_, agentMark, kinds) => {
      const bench = atOwner();
      const probes = new PacketBatch();
      const probe = { kind: HOST_PROBE, hostId: 1, sequence: 1, muxMark: new Uint8Array(8), agentMark } as const;
      const words = (text: string) => Int32Array.of(0, 0, MAPPED_WORD, address(text));
      appendHostProbe(probes, probe, words(MUX), words(DIP), IP_IN_IP);
      bench.wire(packetsOf(probes)[0]!);
      expect(kindsIn(bench, 20, 300, 300, 1_000, 5_000, 61_000)).toEqual(kinds);
    });

    it("is reported as pinned after second chance, because its client may be gone", () => {
      const bench = atOwner();
      kindsIn(bench, 20, 300, 300);
      bench.change(...owned(2, 9, NEWER).map(upsert));
      kindsIn(bench, 20, 1_000, 5_000);
      bench.wire(encapsulate(tcp(CLIENT, `${VIP}:80`, "A"), NEWER, DIP));
      expect(kindsIn(bench, 300, 300, 61_000)).toEqual([PINNED_FLOWS, PINNED_FLOWS]);
    });
  });

  it.each([{ redispatch: true }, undefined])(
    "gives way to a newer one after its drain, with dispatch %j",
    (dispatch) => {
      const bench = connected([CLIENT], [RULE[0]!, { ...RULE[1]!, dispatch } as HostItem, ...owned(1, 1, DIP)]);
      bench.change(...owned(2, 9, NEWER).map(upsert), upsert({ ...endpointItem(80, 8_080), ended: true } as HostItem));
      expect(bench.elapse(20).toBackend.map((packet) => read(packet).flags)).toEqual(["R"]);
      const { toWire } = bench.fromMux(tcp(CLIENT, `${VIP}:80`, "A", { sequence: 1e9, acknowledgement: 1e9 }));
      expect(toWire.map((packet) => read(packet).destination)).toEqual([NEWER]);
    },
  );

  it("is reported at once if it may have been dispatched before the agent's start", () => {
    expect(reports(moved({ hasSeenHandshake: false }).elapse(20))).toEqual([`${MUX}: 40000`]);
  });

  it("is reported at once if that host is a MUX, whose packets the kernel delivers", () => {
    expect(reports(moved({ muxes: [muxItem(2, NEWER)] }).elapse(20))).toEqual([`${MUX}: 40000`, `${NEWER}: 40000`]);
  });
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
