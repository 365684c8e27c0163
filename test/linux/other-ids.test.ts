/** After a restore, the Managers give ids anew to the DIPs that came after the snapshot. */
import { spawnSync } from "node:child_process";
import { once } from "node:events";
import { expect, onTestFinished, test } from "vitest";
import { removeFromInterfaces } from "../../agent/io/removal.js";
import { silentLog } from "../kit/silent-log.js";
import { DEADLINE_MS, eventually } from "../kit/until.js";
import { BareAgent } from "./bare-agent.js";
import { CLIENT, CONFIG, FAMILIES, items } from "./host-site.js";
import { isRoot, needsRoot } from "./namespace.js";
import { nft, type Pod, podItems, RoutedSite, SCOPE } from "./routed-site.js";

const PORT = 9_000;
const hasNft = spawnSync("nft", ["--version"]).error === undefined;

test.skipIf(!isRoot || !hasNft)(
  `backends that exchange their ids leave with their own VIPs (${needsRoot})`,
  async () => {
    const site = new RoutedSite();
    const pods = [site.plug("bridge", 2), site.plug("veth", 2)] as const;
    const viewOf = (numbered: readonly Pod[]) => [
      ...items().filter((item) => !("dipId" in item)),
      ...numbered.flatMap((pod) => podItems(pod, SCOPE)),
    ];
    const dips = pods.flatMap((pod) => pod.dips);
    const agent = await BareAgent.start({ config: CONFIG, dips, items: viewOf(pods), log: silentLog });
    onTestFinished(async () => {
      await site.hangUp();
      agent.kill();
      removeFromInterfaces();
      site.close();
    });
    await eventually(() => expect(nft("list ruleset")).toContain(dips[0]!.mac));

    agent.apply(viewOf(pods.map((pod, at) => ({ ...pod, number: pods[1 - at]!.number }))));
    for (const family of FAMILIES) {
      const outside = await site.udp(site.outside, family, PORT);
      for (const { network, vips } of pods) {
        const arrival = once(outside, "message", { signal: AbortSignal.timeout(DEADLINE_MS) });
        (await site.udp(network, family)).send("from a pod", PORT, CLIENT[family]);
        expect((await arrival)[1]).toMatchObject({ address: vips[family] });
      }
    }
  },
);
