/** Traffic during rollouts, failures and upgrades. */
import { resolve } from "node:path";
import { type Check, expect, timed } from "../../checks/check.js";
import { on, Program, shell, sleep } from "../../site/commands.js";
import { SITE } from "../../site/plan.js";
import { ananta, NAMESPACE, rolledOut, upgrade } from "../chart.js";
import { apply, KUBECTL, kubectl, read, startNode, stopNode } from "../cluster.js";
import { figures } from "../figures.js";
import { calls, eventually, LOCAL, pods, podsIn, podTemplate, viaNodes } from "../workloads.js";

const UPDATES = 10;
const DOWNLOADS = 100;

/** The earliest time for each name, from lines "TIME NAME NAME...". */
function firstTimes(text: string): ReadonlyMap<string, number> {
  const lines = text.split("\n").map((line) => line.trim().split(" "));
  return new Map(lines.reverse().flatMap(([time, ...names]) => names.map((name) => [name, Number(time)] as const)));
}

const rollouts: Check = {
  title: "ten rolling updates under wrk lose no new connection",
  run: async () => {
    const spec = {
      replicas: 2,
      strategy: { rollingUpdate: { maxSurge: 1, maxUnavailable: 0 } },
      selector: { matchLabels: { app: "rolling" } },
      template: podTemplate("rolling", 5),
    };
    await apply({ apiVersion: "apps/v1", kind: "Deployment", metadata: { name: "rolling" }, spec });
    const finished = (): Promise<string> => kubectl("rollout status deployment rolling --timeout 180s");
    const [address] = await Promise.all([viaNodes.expose("rolling", "rolling", LOCAL), finished()]);
    const old = await eventually("both pods", async () => {
      const seen = podsIn(await calls(address, 30));
      return seen.length === 2 && seen;
    });
    const ready = '{range .endpoints[?(@.conditions.ready==true)]}{.targetRef.name} {end}{\\"\\\\n\\"}';
    const watch = `${KUBECTL} get endpointslices -l kubernetes.io/service-name=rolling --watch -o jsonpath="${ready}"`;
    const slices = new Program(
      "ctl",
      `${watch} > >(while read -r line; do echo "\${EPOCHREALTIME/[.,]/} $line"; done)`,
    );
    const firsts = new Program(
      "client",
      `${process.execPath} ${resolve("dist/test/lab/programs/first-answers.js")} http://${address}/`,
    );
    // At the lowest priority, wrk leaves the processors to the cluster.
    const wrk = new Program(
      "client",
      `nice -n 19 wrk -t 1 -c 2 -d 1h --timeout 10s -H 'Connection: close' http://${address}/`,
    );
    for (let update = 0; update < UPDATES; update++) {
      await kubectl(`set env deployment rolling VERSION=${update}`);
      await finished();
    }
    await sleep(7_000); // the last old pod ends
    const summary = await wrk.stop();
    const errors = /Socket errors: (.*)/.exec(summary)?.[1]?.match(/\d+/g) ?? [];
    figures.rolloutFailures = [...errors, /Non-2xx.*: (\d+)/.exec(summary)?.[1] ?? 0].reduce(
      (sum: number, n) => sum + Number(n),
      0,
    );
    const [readyUs, answeredMs] = [firstTimes(await slices.stop()), firstTimes(await firsts.stop())];
    const delays = [...answeredMs]
      .flatMap(([pod, atMs]) =>
        old.includes(pod) || !readyUs.has(pod) ? [] : [atMs - (readyUs.get(pod) ?? 0) / 1_000],
      )
      .sort((a, b) => a - b);
    expect(delays.length >= UPDATES, `first answers of ${delays.length} new pods`);
    figures.readyToFirstRequestMs = Math.round(delays[delays.length >> 1] ?? 0);
    await kubectl("delete deployment rolling --wait=false");
    const requests = Number(/(\d+) requests in/.exec(summary)?.[1]);
    const median = timed(figures.readyToFirstRequestMs, 500);
    const seen = `${figures.rolloutFailures} of ${requests} failed; from ready to the first request ${median}`;
    return expect(figures.rolloutFailures === 0 && requests > 1_000, seen);
  },
};

/** Kills the program that the runner of a pod has started. Its process is found among those of the pod's cgroup. */
async function kill(pod: string): Promise<void> {
  const { metadata, spec } = await read<{ metadata: { uid: string }; spec: { nodeName: string } }>(
    `pod -n ${NAMESPACE} ${pod}`,
  );
  const inPod = `grep -ls '/${SITE}-${spec.nodeName}/.*/pod${metadata.uid}/' /proc/[0-9]*/cgroup | cut -d/ -f3`;
  await shell(
    `for pid in $(${inPod}); do grep -qs settings.json /proc/$pid/cmdline && kill -KILL $pid && exit; done; exit 1`,
  );
}

const podOf = (part: string, node: string): Promise<string> =>
  kubectl(
    `get pods -n ${NAMESPACE} -l app.kubernetes.io/component=${part} --field-selector spec.nodeName=${node} -o jsonpath={.items[0].metadata.name}`,
  );

/** Bytes that each open download has received. */
async function progress(address: string): Promise<ReadonlyMap<string, number>> {
  const sockets = await on("client", `ss -HtiOn state established dst ${address}`);
  return new Map(
    [...sockets.matchAll(/:(\d+) .*bytes_received:(\d+)/g)].map(([, port = "", bytes]) => [port, Number(bytes)]),
  );
}

const downloads: Check = {
  title: "100 downloads outlive a new node, the deaths of MUXes, controller and leader, and an upgrade",
  run: async () => {
    await pods("web-1a", "web-2a");
    const address = await viaNodes.expose("downloads", "web");
    await eventually("both pods", async () => podsIn(await calls(address, 20)).length === 2);
    const all = `--parallel --parallel-immediate --parallel-max ${DOWNLOADS} -o /dev/null`;
    new Program("client", `curl -s ${all} 'http://${address}/slow?[1-${DOWNLOADS}]'`);
    await eventually("all downloads", async () => (await progress(address)).size === DOWNLOADS);
    const goOn = async (after: string): Promise<void> => {
      await rolledOut();
      const before = await progress(address);
      expect(before.size === DOWNLOADS, `${before.size} downloads after ${after}`);
      await eventually(`all downloads after ${after}`, async () => {
        const now = await progress(address);
        return [...before].every(([port, bytes]) => (now.get(port) ?? 0) > bytes + 16_000);
      });
    };
    await startNode(3);
    await eventually("the agent of node3", () => podOf("agent", "node3"));
    await goOn("a new node");
    // One of them has the address.
    for (const node of ["node1", "node2", "node3"]) {
      await kill(await podOf("mux", node));
      await sleep(3_000);
      await goOn(`the death of the MUX of ${node}`);
    }
    const holder = await kubectl(`get lease -n ${NAMESPACE} ananta -o jsonpath={.spec.holderIdentity}`);
    const leader = /"leader": (\d)/.exec(await ananta("status -o json || true"))?.[1];
    await Promise.all([kill(holder.split("_")[0] ?? ""), kill(`ananta-manager-${Number(leader) - 1}`)]);
    await sleep(3_000);
    await goOn("the deaths of controller and leader");
    const settings = { settings: { logLevel: "info" } };
    await upgrade({ controller: settings, agent: settings, mux: settings, manager: settings });
    await goOn("an upgrade");
    const later = await viaNodes.expose("later", "web");
    await eventually("a new Service", () => calls(later, 20));
    return `all ${DOWNLOADS}, and a new Service works`;
  },
};

const deletedNode: Check = {
  title: "a node that dies gets no new connections, and leaves the site when it is deleted",
  run: async () => {
    await pods("web-1a", "web-2a");
    if (!(await kubectl("get nodes")).includes("node3")) await startNode(3);
    await eventually("the host node3", async () => (await ananta("status")).includes("node3"));
    const address = await viaNodes.expose("dying", "web");
    await on("node3", "ip link set eth0 down");
    await stopNode(3);
    await eventually("100 connections in a row", () => calls(address, 100));
    await kubectl("delete node node3");
    await eventually("a healthy site without node3", async () => !(await ananta("status")).includes("node3"));
    return "the site is healthy again";
  },
};

export const CHANGE_CHECKS: readonly Check[] = [rollouts, downloads, deletedNode];
