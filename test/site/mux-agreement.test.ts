/** Any MUX may get any packet of a flow. All of them send it to the same backend, without communicating. */
import { expect, it } from "vitest";
import { createRandom } from "../../lib/core/random.js";
import { PacketBatch } from "../../lib/dataplane/packet-batch.js";
import { IPV4_DESTINATION } from "../../lib/packet/ipv4.js";
import { tcp } from "../packet/packet-kit.js";
import { poolObject, ruleObject, vipObject, WholeSite } from "./whole-site.js";

const VIP = "203.0.113.10";

const destinationOf = (packet: Uint8Array): string => packet.subarray(IPV4_DESTINATION, IPV4_DESTINATION + 4).join(".");

it("ten thousand SYNs go to the same backends from each of eight MUXes", async () => {
  const hosts = [1, 2, 3, 4].map((host) => [1, 2, 3, 4, 5].map((n) => `10.0.${host}.${n}`));
  const site = await WholeSite.start(
    { name: "eight judges", hosts },
    poolObject("web", hosts.flat()),
    vipObject("web", VIP, { rules: [ruleObject("tcp/80 -> web:8080")] }),
  );
  const random = createRandom(site.world.seed);
  const syns = Array.from({ length: 10_000 }, () => {
    const client = `198.51.${random.below(256)}.${1 + random.below(254)}:${1_024 + random.below(60_000)}`;
    return tcp(client, `${VIP}:80`, "S");
  });
  const [batch, out] = [new PacketBatch(), new PacketBatch()];
  const choices = site.muxes.map(({ dataplane }, n) => {
    // The first MUX always decides in its process, so that programs are compared with it, too.
    const kernel = n === 0 ? undefined : site.kernels?.muxAt(site.plan.muxes[n]!.wire);
    return syns.map((syn) => {
      const forwarded = kernel?.receive(syn);
      if (forwarded instanceof Uint8Array) return destinationOf(forwarded);
      batch.clear();
      batch.append(syn);
      out.clear();
      if (forwarded !== "dropped") dataplane.process(batch, site.nowMs, out);
      return out.count === 1 ? destinationOf(out.packet(0)) : "none";
    });
  });
  expect(choices[0]).toHaveLength(10_000);
  for (const choice of choices) expect(choice).toEqual(choices[0]);
  const shares = new Map<string, number>();
  for (const dip of choices[0]!) shares.set(dip, (shares.get(dip) ?? 0) + 1);
  expect([...shares.keys()].sort()).toEqual(hosts.flat().sort());
  for (const [dip, share] of shares) expect(Math.abs(share - 500), `${dip}: ${share} of 10,000`).toBeLessThan(120);
  await site.stop();
});
