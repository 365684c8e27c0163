/** Egress addresses, and all that stays the kernel's on a node whose pods have them. */
import { STARTUP_TAINT } from "../../../../kubernetes/reconcile/startup-taints.js";
import { until } from "../../../kit/until.js";
import { defer, expect, type Check } from "../../checks/check.js";
import { addTable } from "../../checks/undone.js";
import { on } from "../../site/commands.js";
import { ananta, rollBack, upgrade, withoutController } from "../chart.js";
import { apply, kubectl, TIMEOUT } from "../cluster.js";
import { figures } from "../figures.js";
import { WORKLOAD_IMAGE } from "../images.js";
import { CLIENT, CLIENT_IPV6, nodeAddresses, OTHER_CLIENT } from "../network.js";
import { egressAddress, OUTSIDE, OUTSIDE_PORT, outsideServer } from "../outside.js";
import {
  callFromPod,
  calls,
  DNS,
  HTTP,
  LOCAL,
  podAddress,
  pods,
  query,
  reachesBoth,
  serviceNamed,
  viaNodes,
  viaPods,
} from "../workloads.js";

const WEB = { "web-1a": nodeAddresses(1)[0], "web-2a": nodeAddresses(2)[0] };
const ONLY_WEB = { podSelector: { matchLabels: { app: "web" } } };

const callerOf = async (pod: string, target: string): Promise<string> =>
  (await callFromPod(pod, target))[0]?.caller ?? "";

const leavesWith = (pod: string, target: string, address: string): Promise<unknown> =>
  until(`${pod} to call ${target} as ${address}`, async () => (await callerOf(pod, target)) === address);

export const EGRESS_CHECK: Check = {
  title: "egress: pods of both nodes leave with an EgressAddress, and snat who and flow why name them",
  run: async () => {
    const [server] = await Promise.all([outsideServer(), pods("web-1a", "web-2a")]);
    const address = await egressAddress("default", ONLY_WEB);
    for (const pod of Object.keys(WEB)) {
      await leavesWith(pod, `${OUTSIDE}/${pod}`, address);
      const call = new RegExp(`^${address} (\\d+) /${pod}`, "m");
      const port = await until("the server's line", () => Promise.resolve(call.exec(server.output)?.[1] ?? false));
      for (const question of [`snat who ${address}:${port}/tcp`, `flow why tcp ${address}:${port} ${OUTSIDE}`])
        await until(`${question} to name ${pod}`, async () => (await ananta(question)).includes(`default/${pod}`));
    }
    await kubectl(`delete egressaddress default ${TIMEOUT}`);
    for (const [pod, node] of Object.entries(WEB)) await leavesWith(pod, OUTSIDE, node);
    return `${address}, and that of their node once it is deleted`;
  },
};

const asBefore: Check = {
  title: "egress: ClusterIPs, DNS, node ports and other outside calls of served and selected pods work as before",
  run: async () => {
    await Promise.all([outsideServer(), pods("web-1a", "web-2a", "caller-1a", "caller-2a")]);
    const [served, egress] = await Promise.all([
      viaPods.expose("served", "web", { ports: [HTTP, DNS] }),
      egressAddress("default", { ...ONLY_WEB, destinations: [`${CLIENT}/32`] }),
      viaNodes.expose("inner", "caller"),
    ]);
    await reachesBoth(served);
    const [http, dns] = (await serviceNamed("served")).ports.map(({ nodePort }) => nodePort);
    for (const [pod, node] of Object.entries(WEB)) {
      await leavesWith(pod, OUTSIDE, egress);
      const inner = "inner.default.svc.cluster.local";
      await Promise.all([until(inner, () => callFromPod(pod, inner)), until(node, () => calls(`${node}:${http}`))]);
      const own = await podAddress(pod);
      const expected = {
        [inner]: own,
        [`${await podAddress("caller-1a")}:8080`]: own,
        [`${await podAddress("caller-2a")}:8080`]: own,
        [`${OTHER_CLIENT}:${OUTSIDE_PORT}`]: node,
      };
      for (const [target, caller] of Object.entries(expected)) {
        const seen = await callerOf(pod, target);
        expect(seen === caller, `${pod} calls ${target} as ${seen}`);
      }
      for (let round = 0; round < 4; round++) await callFromPod(pod, served);
      await calls(`${node}:${http}`, 20);
      await query(`${node}:${dns}`);
    }
    await leavesWith("caller-1a", OUTSIDE, nodeAddresses(1)[0]);
    return "on both nodes, and other pods leave with their node's address";
  },
};

const ofService: Check = {
  title: "egress: the pods of a Service leave with its addresses, in both families",
  run: async () => {
    await Promise.all([outsideServer(), pods("web-1a", "web-2a")]);
    const spec = { ipFamilyPolicy: "RequireDualStack" };
    await reachesBoth(await viaPods.expose("both-ways", "web", spec, { "ananta/egress": "true" }));
    const [ipv4 = "", ipv6 = ""] = (await serviceNamed("both-ways")).ingress.map(({ ip }) => ip);
    for (const pod of Object.keys(WEB)) {
      await leavesWith(pod, OUTSIDE, ipv4);
      await leavesWith(pod, `[${CLIENT_IPV6}]:${OUTSIDE_PORT}`, ipv6);
    }
    return `${ipv4} and ${ipv6}`;
  },
};

const toProxy: Check = {
  title: "egress: its pods reach Services of the mode Proxy",
  run: async () => {
    await Promise.all([outsideServer(), pods("web-1a", "web-2a", "caller-1a", "caller-2a")]);
    const proxy = { "ananta/ip-mode": "Proxy" };
    const targets = [
      await viaNodes.expose("all", "web", {}, proxy),
      await viaNodes.expose("local", "web", LOCAL, proxy),
    ];
    await Promise.all(targets.map(reachesBoth));
    const address = await egressAddress("default", { ipFamilies: ["IPv4"] });
    for (const pod of ["web-1a", "web-2a", "caller-1a", "caller-2a"]) {
      await leavesWith(pod, OUTSIDE, address);
      for (const target of targets) {
        const urls = `http://${target}/ `.repeat(20);
        await kubectl(`exec ${pod} -- busybox timeout 60 wget -qO- ${urls}`);
      }
    }
    return "20 calls with each policy, from its own pods and from others";
  },
};

/** The pods of each namespace call a port of their own, so that each packet shows which address it should have. */
const PORTS = { red: 8_001, blue: 8_002, plain: 8_003 };
type Namespace = keyof typeof PORTS;

/** Runs pods, five at a time, whose first instruction is a call. `insist`: they repeat it until it succeeds. */
async function runPods(namespace: Namespace, name: string, count: number, insist: boolean): Promise<void> {
  const call = `busybox timeout 1 wget -qO- http://${CLIENT}:${PORTS[namespace]}/$HOSTNAME`;
  const script = insist ? `until ${call}; do sleep 0.1; done` : `${call}; true`;
  const pod = {
    containers: [{ name: "main", image: WORKLOAD_IMAGE, command: ["sh", "-c", script] }],
    restartPolicy: "Never",
    automountServiceAccountToken: false,
    terminationGracePeriodSeconds: 1,
  };
  const spec = { completions: count, parallelism: 5, template: { spec: pod } };
  await apply({ apiVersion: "batch/v1", kind: "Job", metadata: { namespace, name }, spec });
  await kubectl(`wait job ${name} --namespace ${namespace} --for condition=Complete --timeout 400s`, 420);
}

const addressesIn = async (namespace: Namespace): Promise<readonly string[]> =>
  (await kubectl(`get pods --namespace ${namespace} -o jsonpath={.items[*].status.podIP}`)).split(" ");

const churn: Check = {
  title:
    "egress: 200 pods of two namespaces reuse addresses, also without the controller, and leave with the right one",
  run: async () => {
    const server = await outsideServer(Object.values(PORTS));
    await apply(
      ...Object.keys(PORTS).map((name) => ({
        apiVersion: "v1",
        kind: "Namespace",
        metadata: { name, labels: { lab: "check" } },
      })),
    );
    const [red, blue] = await Promise.all([egressAddress("red"), egressAddress("blue")]);
    await addTable(
      "client",
      "ip calls",
      `counter wrong { }
        chain in {
          type filter hook input priority 0
          tcp dport ${PORTS.red} ip saddr != ${red} counter name wrong
          tcp dport ${PORTS.blue} ip saddr != ${blue} counter name wrong
          tcp dport ${PORTS.plain} ip saddr { ${red}, ${blue} } counter name wrong
        }`,
    );
    const both = (name: string, count: number, insist: boolean): Promise<unknown> =>
      Promise.all([runPods("red", name, count, insist), runPods("blue", name, count, insist)]);
    await both("before", 40, true);
    // Pods without an egress address do not depend on the controller.
    await withoutController(() => Promise.all([both("during", 20, false), runPods("plain", "during", 12, true)]));
    await both("after", 40, true);
    const wrong = Number(/packets (\d+)/.exec(await on("client", "nft list counter ip calls wrong"))?.[1]);
    figures.wrongEgressAddresses = wrong;
    expect(wrong === 0, `${wrong} packets with a wrong address`);
    const through = new Set(server.output.match(new RegExp(`(?<=^(${red}|${blue}) \\d+ /).*`, "gm"))).size;
    const [ofRed, ofBlue] = await Promise.all([addressesIn("red"), addressesIn("blue")]);
    const reused = new Set(ofRed.filter((address) => ofBlue.includes(address))).size;
    for (const address of [red, blue])
      await until(`the return of all ports of ${address}`, async () => {
        return !(await ananta(`snat list --vip ${address}`)).includes("owned");
      });
    const seen = `${through} got through, ${reused} addresses were in both namespaces, and all ports have returned`;
    return expect(through >= 160 && reused > 0, seen);
  },
};

const startupTaint: Check = {
  title: "egress: a node with a ready agent loses its startup taint",
  run: async () => {
    await upgrade({ startupTaint: true });
    defer(rollBack);
    await kubectl(`taint node node2 ${STARTUP_TAINT}:NoSchedule other:PreferNoSchedule`);
    defer(() => kubectl("taint node node2 other-"));
    const taints = (): Promise<string> => kubectl("get node node2 -o 'jsonpath={.spec.taints[*].key}'");
    await until("the removal of the taint", async () => (await taints()).trim() === "other");
    return "and keeps its other one";
  },
};

export const EGRESS_CHECKS: readonly Check[] = [EGRESS_CHECK, asBefore, ofService, toProxy, churn, startupTaint];
