/**
 * A MUX needs no warm-up: the load may rise from nothing to what it is rated for within a second. Another
 * implementation of the data plane runs the same packets in `linux/mux-equality.test.ts`.
 */
import { expect, it } from "vitest";
import { PacketBatch } from "../../../lib/dataplane/packet-batch.js";
import { tcp } from "../../packet/packet-kit.js";
import { announces, startMux, VIP } from "../control/mux-world.js";

const RATED = 20_000; // packets per second
const STEP_MS = 10;
const STEPS = 300;
/** Packets of one connection: the handshake, then two with data. */
const FLAGS = ["S", "A", "A", "A"] as const;

it("forwards every packet while its load rises from 0 to the rated one within a second, and after that", async () => {
  const setup = await startMux("rated load", {}, { packetsPerSecondMax: RATED });
  await announces(setup);
  const { world, mux } = setup;
  const [batch, out] = [new PacketBatch(), new PacketBatch()];
  const lostPerStep: number[] = [];
  let sent = 0;
  for (let step = 1; step <= STEPS; step++) {
    await world.advance(STEP_MS);
    const perSecond = RATED * Math.min(1, (step * STEP_MS) / 1_000);
    const packets = Math.floor((perSecond * STEP_MS) / 1_000);
    let forwarded = 0;
    for (let at = 0; at < packets; at++, sent++) {
      const connection = Math.floor(sent / FLAGS.length);
      const source = `198.51.${100 + (connection >> 14)}.${1 + ((connection >> 8) & 63)}:${1_024 + (connection & 255)}`;
      batch.clear();
      out.clear();
      batch.append(tcp(source, `${VIP}:80`, FLAGS[sent % FLAGS.length]!)); // in range
      mux.dataplane.process(batch, world.nowMs, out);
      forwarded += out.count;
    }
    lostPerStep.push(packets - forwarded);
  }
  expect(sent).toBeGreaterThan(2.4 * RATED);
  expect(lostPerStep.filter((lost) => lost > 0)).toEqual([]);
});
