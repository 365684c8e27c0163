/** A host's report overrules the Managers at a MUX until it expires there. It must not be out of date meanwhile. */
import { expect, it } from "vitest";
import type { DipId, PoolId } from "../../../lib/core/brands.js";
import {
  appendHostProbe,
  HOST_PROBE,
  hostProbeAt,
  hostProbeBytes,
  markOfProbe,
  readHostProbe,
} from "../../../lib/dataplane/host-probe.js";
import type { HealthVerdict } from "../../../lib/dataplane/member-facts.js";
import { PacketBatch } from "../../../lib/dataplane/packet-batch.js";
import { addressWords } from "../../../lib/packet/address-words.js";
import { AgentBench, DIP, MUX, type Sent } from "./agent-kit.js";

const wordsOf = (address: string): Int32Array => Int32Array.from(addressWords(address)!);

function probe(hasManagers: boolean): Uint8Array {
  const out = new PacketBatch({ packets: 1 });
  const marks = { muxMark: new Uint8Array(8), agentMark: markOfProbe(null, !hasManagers) };
  appendHostProbe(out, { kind: HOST_PROBE, hostId: 1, sequence: 1, ...marks }, wordsOf(MUX), wordsOf(DIP));
  return out.arena.slice(out.offsets[0], out.offsets[0]! + out.lengths[0]!);
}

const verdictsIn = (...sent: readonly Sent[]): readonly (HealthVerdict | null)[] =>
  sent
    .flatMap(({ toWire }) => toWire)
    .flatMap((packet) => {
      const at = hostProbeAt(new DataView(packet.buffer, packet.byteOffset), 0, packet.length);
      return readHostProbe(packet, at, hostProbeBytes(packet.length))?.members?.map(({ verdict }) => verdict) ?? [];
    });

const judge = ({ agent }: AgentBench, verdict: HealthVerdict): void =>
  agent.gates.setVerdicts([{ poolId: 1 as PoolId, dipId: 1 as DipId, verdict }]);

/** A host that has just told a MUX without Managers that its member passes. */
function afterOutage(): AgentBench {
  const bench = new AgentBench();
  judge(bench, "passing");
  expect(verdictsIn(bench.wire(probe(false)))).toEqual(["passing"]);
  return bench;
}

it("tells a change also if a probe arrives before the next tick", () => {
  const bench = afterOutage();
  bench.elapse(1_000);
  judge(bench, "closed");
  expect(verdictsIn(bench.wire(probe(true)), bench.elapse(1))).toEqual(["closed"]);
});

it("tells each change for as long as the report before it counts", () => {
  const bench = afterOutage();
  for (const verdict of ["closed", "passing", "failing"] as const) {
    bench.elapse(3_000);
    bench.wire(probe(true));
    judge(bench, verdict);
    expect(verdictsIn(bench.elapse(1))).toEqual([verdict]);
  }
});

it("leaves changes to the Managers when its last report has expired", () => {
  const bench = afterOutage();
  bench.elapse(4_000);
  expect(verdictsIn(bench.wire(probe(true)))).toEqual([]);
  judge(bench, "closed");
  expect(verdictsIn(bench.elapse(1), bench.wire(probe(true)))).toEqual([]);
});
