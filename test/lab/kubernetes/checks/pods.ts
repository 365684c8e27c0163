/** Properties that only pods as DIPs have. */
import { until } from "../../../kit/until.js";
import { expect, type Check } from "../../checks/check.js";
import { on } from "../../site/commands.js";
import { withoutController } from "../chart.js";
import { apply, kubectl, TIMEOUT } from "../cluster.js";
import { CLIENT, OTHER_CLIENT } from "../network.js";
import { calls, podAddress, pods, podsIn, podTemplate, reachesBoth, serviceNamed, viaPods } from "../workloads.js";

const policy: Check = {
  title: "a rule of netfilter for a pod, as of a NetworkPolicy, holds for connections through a VIP",
  run: async () => {
    await pods("web-1a", "web-2a");
    const address = await viaPods.expose("guarded", "web");
    await reachesBoth(address);
    const onNodes = (script: string): Promise<unknown> => Promise.all([on("node1", script), on("node2", script)]);
    const guarded = (await Promise.all(["web-1a", "web-2a"].map(podAddress))).join();
    await onNodes(`nft 'table ip isolation { chain pods { type filter hook forward priority 0
      ct state established,related accept
      ip daddr { ${guarded} } ip saddr ${CLIENT} tcp dport 8080 accept
      ip daddr { ${guarded} } drop; }; }'`);
    try {
      const admitted = podsIn(await calls(address, 40));
      const all = `--parallel --parallel-immediate 'http://${address}/[1-40]'`;
      const others = await on("client", `curl -s -m 2 --interface ${OTHER_CLIENT} ${all} | wc -l`);
      const seen = `the admitted client reaches ${admitted.join(" and ")}, another one ${others.trim()} times of 40`;
      return expect(admitted.length === 2 && Number(others) === 0, seen);
    } finally {
      await onNodes("nft delete table ip isolation");
    }
  },
};

const gate: Check = {
  title: "a readiness gate holds a pod until it is in force on the MUXes",
  run: async () => {
    await viaPods.create("gated", "gated");
    const address = await until("an address", async () => (await serviceNamed("gated")).ingress[0]?.ip);
    const { metadata, spec } = podTemplate("gated", 1);
    const readinessGates = [{ conditionType: "ananta/in-force" }];
    await withoutController(async () => {
      await apply({
        apiVersion: "v1",
        kind: "Pod",
        metadata: { ...metadata, name: "gated" },
        spec: { ...spec, readinessGates },
      });
      await kubectl(`wait pod gated --for condition=ContainersReady ${TIMEOUT}`);
      await kubectl("wait pod gated --for condition=Ready=false --timeout 0");
    });
    await kubectl(`wait pod gated --for condition=Ready ${TIMEOUT}`);
    expect(podsIn(await calls(address, 20)).join() === "gated", "another pod");
    await kubectl("delete pod gated");
    const isRefused = (): Promise<string> => on("client", `curl -sS -m 2 http://${address}/ 2>&1 | grep "^curl: (7)"`);
    await until("a refusal without pods", isRefused);
    return "it is not ready without the controller, and answers as soon as it is";
  },
};

export const POD_CHECKS: readonly Check[] = [policy, gate];
