/** Traffic during rollouts, failures and upgrades. */
import { until } from "../../../kit/until.js";
import { callsIn, countOf, membersIn, whenFailed } from "../../checks/calls.js";
import { expect, type Check } from "../../checks/check.js";
import { labProgram, on, Program, shell } from "../../site/commands.js";
import { SITE } from "../../site/plan.js";
import { ananta, NAMESPACE, rolledOut, untilHealthy, upgrade } from "../chart.js";
import { apply, KUBECTL, kubectl, read, startNode, stopNode, TIMEOUT } from "../cluster.js";
import { figures } from "../figures.js";
import { nodeAddresses } from "../network.js";
import { egressAddress, OUTSIDE, OUTSIDE_PORT, outsideServer } from "../outside.js";
import {
  ALL_SERVICES,
  callFromPod,
  calls,
  LOCAL,
  pods,
  podsIn,
  podTemplate,
  reachesBoth,
  serviceNamed,
  viaNodes,
  viaPods,
  type ServiceCheck,
} from "../workloads.js";

const UPDATES = 10;
const ABRUPT_UPDATES = 20;
const REPLICAS = 2;
const DOWNLOADS = 100;

/** The earliest time for each name, from lines "TIME NAME NAME...". */
function firstTimes(text: string): ReadonlyMap<string, number> {
  const lines = text.split("\n").map((line) => line.trim().split(" "));
  return new Map(lines.reverse().flatMap(([time, ...names]) => names.map((name) => [name, Number(time)] as const)));
}

const median = (values: readonly number[]): number =>
  Math.round(values.toSorted((a, b) => a - b)[values.length >> 1] ?? NaN);

/**
 * Notes when endpoints become ready, and when they first answer at the VIP and at a node port, where only kube-proxy is
 * involved. `stop` returns both delays of each new pod, in ms.
 */
async function watchDelays(service: string, address: string, old: readonly string[]) {
  const ready = `'{.endpoints[?(@.conditions.ready==true)].targetRef.name}{"\\n"}'`;
  const watch = `${KUBECTL} get endpointslices -l kubernetes.io/service-name=${service} --watch -o jsonpath=${ready}`;
  const slices = new Program("ctl", `${watch} > >(while read -r line; do echo "\${EPOCHREALTIME/[.,]/} $line"; done)`);
  const nodePort = (await serviceNamed(service)).ports[0]?.nodePort;
  const ask = (...targets: string[]) => new Program("client", `${labProgram("first-answers")} ${targets.join(" ")}`);
  const askers = [ask(address), ask(...[1, 2].map((n) => `${nodeAddresses(n)[0]}:${nodePort}`))];
  const stop = async () => {
    const readyUs = [...firstTimes(await slices.stop())].filter(([pod]) => !old.includes(pod));
    const [vip, proxy] = await Promise.all(askers.map(async (asker) => firstTimes(await asker.stop())));
    return readyUs.map(([pod, atUs]) => ({
      vipMs: (vip?.get(pod) ?? Infinity) - atUs / 1_000,
      proxyMs: (proxy?.get(pod) ?? Infinity) - atUs / 1_000,
    }));
  };
  return { stop };
}

const finished = (): Promise<string> => kubectl(`rollout status deployment rolling ${TIMEOUT}`);

/** Creates the Deployment "rolling", and waits for its pods. */
async function deploy(preStopSeconds: number): Promise<void> {
  const spec = {
    replicas: REPLICAS,
    strategy: { rollingUpdate: { maxSurge: 1, maxUnavailable: 0 } },
    selector: { matchLabels: { app: "rolling" } },
    template: podTemplate("rolling", preStopSeconds, true),
  };
  await apply({ apiVersion: "apps/v1", kind: "Deployment", metadata: { name: "rolling" }, spec });
  await finished();
}

/** Replaces all its pods this many times. */
async function roll(updates: number): Promise<void> {
  for (let update = 0; update < updates; update++) {
    await kubectl(`set env deployment rolling VERSION=${update}`);
    await finished();
  }
  const podCount = async (): Promise<number> =>
    (await kubectl("get pods -l app=rolling -o name")).trim().split("\n").length;
  await until("the end of the old pods", async () => (await podCount()) === REPLICAS);
}

export const ROLLOUTS: ServiceCheck = {
  title: "ten rolling updates under wrk lose no new connection",
  run: async (services) => {
    const [address] = await Promise.all([services.expose("rolling", "rolling", LOCAL), deploy(5)]);
    const old = await until("both pods", async () => {
      const seen = podsIn(await calls(address, 30));
      return seen.length === 2 && seen;
    });
    const watch = await watchDelays("rolling", address, old);
    // At the lowest priority, wrk leaves the processors to the cluster.
    const load = `nice -n 19 wrk -t 1 -c 2 -d 1h --timeout 10s -H 'Connection: close' http://${address}/`;
    const wrk = new Program("client", load);
    await roll(UPDATES);
    const summary = await wrk.stop();
    const errors = summary.match(/(?<=(connect|read|write|timeout|responses:) )\d+/g) ?? [];
    const failed = errors.reduce((sum, count) => sum + Number(count), 0);
    figures.rolloutFailures = (figures.rolloutFailures ?? 0) + failed;
    const delays = await watch.stop();
    expect(delays.length === UPDATES * REPLICAS, `${delays.length} new pods`);
    const medianMs = median(delays.map(({ vipMs }) => vipMs));
    const nodePortMs = median(delays.map(({ proxyMs }) => proxyMs));
    const proxy = `${nodePortMs} ms with kube-proxy alone`;
    // A node that gets its first pod must pass a health check, so the figure is that of pods as DIPs.
    if (services.backends === "pods") figures.readyToFirstRequestMs = medianMs;
    else [figures.nodesReadyToFirstRequestMs, figures.nodePortReadyToFirstRequestMs] = [medianMs, nodePortMs];
    const requests = Number(/(\d+) requests in/.exec(summary)?.[1]);
    const seen = `${failed} of ${requests} failed; from ready to the first request ${medianMs} ms, and ${proxy}`;
    return expect(failed === 0 && requests > 1_000 && medianMs < Infinity, seen);
  },
};

/** At SIGTERM nginx also closes the connections that it has accepted. No load balancer can save those. */
const abruptRollouts: Check = {
  title: `pods as DIPs: ${ABRUPT_UPDATES} rolling updates without preStop refuse no connection`,
  run: async () => {
    const [address] = await Promise.all([viaPods.expose("rolling", "rolling"), deploy(0)]);
    await reachesBoth(address);
    const [perSecond, seconds, seed] = [200, 3_600, 1];
    const client = new Program("client", `${labProgram("arrivals")} ${address} 80 ${perSecond} ${seconds} ${seed}`);
    await until("the first request", () => client.output !== "");
    await roll(ABRUPT_UPDATES);
    const made = callsIn(await client.stop());
    const refused = countOf(made, "refused");
    const unopened = made.filter(({ outcome, handshakeMs }) => outcome === "timeout" && handshakeMs === null).length;
    const broken = made.length - countOf(made, "answered") - refused - unopened;
    const { size } = membersIn(made);
    [figures.rolloutRefusals, figures.rolloutBroken, figures.rolloutConnections] = [refused, broken, made.length];
    expect(refused + unopened === 0, `${unopened} did not open; ${whenFailed(made, ["refused", "timeout"])}`);
    return expect(
      made.length > 1_000 && size > ABRUPT_UPDATES,
      `${made.length} connections to ${size} pods: all opened, and ${broken} broke`,
    );
  },
};

interface Pod {
  readonly metadata: { readonly uid: string };
  readonly spec: { readonly nodeName: string };
  readonly status: { readonly containerStatuses: readonly [{ readonly restartCount: number }] };
}

/** Kills the process of a pod, which is found by its cgroup. Waits for its return. */
export async function kill(pod: string): Promise<void> {
  const { metadata, spec, status } = await read<Pod>(`pod -n ${NAMESPACE} ${pod}`);
  const [{ restartCount }] = status.containerStatuses;
  const inPod = `grep -ls '/${SITE}-${spec.nodeName}/.*/pod${metadata.uid}/' /proc/[0-9]*/cgroup | cut -d/ -f3`;
  await shell(`for pid in $(${inPod}); do grep -qs ananta /proc/$pid/cmdline && kill -KILL $pid && exit; done; exit 1`);
  const restarted = `jsonpath={.status.containerStatuses[0].restartCount}=${restartCount + 1}`;
  await kubectl(`wait pod -n ${NAMESPACE} ${pod} --for '${restarted}' ${TIMEOUT}`);
  await kubectl(`wait pod -n ${NAMESPACE} ${pod} --for condition=Ready ${TIMEOUT}`);
}

export const podOf = (part: string, node: string): Promise<string> =>
  kubectl(
    `get pods -n ${NAMESPACE} -l app.kubernetes.io/component=${part} --field-selector spec.nodeName=${node} \
    -o jsonpath={.items[0].metadata.name}`,
  );

/** Bytes that each open connection of the client has moved. `filter` is one of `ss`. */
async function progress(filter: string, counter: "received" | "acked"): Promise<ReadonlyMap<string, number>> {
  const sockets = await on("client", `ss -HtiOn state established ${filter}`);
  const line = new RegExp(`(\\S+:\\d+ +\\S+:\\d+) .*bytes_${counter}:(\\d+)`, "g");
  return new Map([...sockets.matchAll(line)].map(([, ends = "", bytes]) => [ends.replace(/ +/, " "), Number(bytes)]));
}

/** Waits until each of the `count` connections has moved further. */
async function goOn(what: string, count: number, read: () => ReturnType<typeof progress>): Promise<void> {
  const before = await read();
  expect(before.size === count, `${before.size} ${what}`);
  await until(`all ${what}`, async () => {
    const now = await read();
    return [...before].every(([ends, bytes]) => (now.get(ends) ?? 0) > bytes + 16_000);
  });
}

/** Returns the addresses of two Services for the pods "web", one with each kind of DIPs. */
export async function exposeBothKinds(): Promise<readonly string[]> {
  const addresses = await Promise.all(ALL_SERVICES.map((services) => services.expose(services.backends, "web")));
  await Promise.all(addresses.map(reachesBoth));
  return addresses;
}

/** Opens `each` downloads from each address. They last for ten minutes. */
export async function startDownloads(addresses: readonly string[], each = DOWNLOADS) {
  const all = `--parallel --parallel-immediate --parallel-max ${each} -o /dev/null`;
  const clients = addresses.map(
    (address) => new Program("client", `curl -s ${all} 'http://${address}/slow?[1-${each}]'`),
  );
  const [count, read] = [each * addresses.length, () => progress("dport = 80", "received")];
  const opened = await until("all downloads", () => read().then((all) => all.size === count && all));
  return {
    count,
    async goOn(event: string): Promise<void> {
      const open = await read();
      const ended = [...opened.keys()].filter((ends) => !open.has(ends));
      const causes = await Promise.all(ended.slice(0, 3).map((ends) => ananta(`flow why tcp ${ends} || true`)));
      expect(ended.length === 0, `${ended.length} downloads have ended after ${event}:\n${causes.join("\n")}`);
      await goOn(`downloads after ${event}`, count, read);
    },
    stop: () => Promise.all(clients.map((client) => client.stop())),
  };
}

/** Opens ten downloads of a pod from the server outside, as soon as the pod leaves with the address. */
async function openOutbound(pod: string, egress: string): Promise<void> {
  await until(`${pod} as ${egress}`, async () => (await callFromPod(pod, OUTSIDE))[0]?.caller === egress);
  const ten = `for n in 0 1 2 3 4 5 6 7 8 9; do wget -qO/dev/null http://${OUTSIDE}/slow & done`;
  await kubectl(`exec ${pod} -- sh -c '{ ${ten}; } >/dev/null 2>&1'`);
}

const outboundProgress = (egress: string) => progress(`sport = ${OUTSIDE_PORT} dst ${egress}`, "acked");

export async function startOutbound(pod: string, egress: string) {
  const untilOpen = (count: number) =>
    until(`${count} connections`, async () => (await outboundProgress(egress)).size === count);
  await openOutbound(pod, egress);
  await untilOpen(10);
  return {
    goOn: (event: string) => goOn(`outbound connections after ${event}`, 10, () => outboundProgress(egress)),
    stop: () => kubectl(`exec ${pod} -- busybox killall wget`).then(() => untilOpen(0)),
  };
}

const downloads: Check = {
  title: "100 downloads of each kind outlive a new node, the deaths of MUXes, controller and leader, and an upgrade",
  usesUpSite: true,
  run: async () => {
    await pods("web-1a", "web-2a");
    const open = await startDownloads(await exposeBothKinds());
    const outlive = async (event: string, happen: () => Promise<unknown>): Promise<void> => {
      await happen();
      await rolledOut();
      await open.goOn(event);
    };
    await outlive("a new node", addThirdNode);
    // One of them has the addresses.
    for (const node of ["node1", "node2", "node3"])
      await outlive(`the death of the MUX of ${node}`, async () => kill(await podOf("mux", node)));
    const holder = await kubectl(`get lease -n ${NAMESPACE} ananta -o jsonpath={.spec.holderIdentity}`);
    const leader = /"leader": (\d+)/.exec(await ananta("status -o json || true"))?.[1];
    await outlive("the deaths of controller and leader", () =>
      Promise.all([kill(holder.split("_")[0] ?? ""), kill(`ananta-manager-${Number(leader) - 1}`)]),
    );
    const settings = { settings: { logLevel: "info" } };
    await outlive("an upgrade", () =>
      upgrade({ controller: settings, agent: settings, mux: settings, manager: settings }),
    );
    for (const services of ALL_SERVICES) await reachesBoth(await services.expose(`later-${services.backends}`, "web"));
    return `all ${open.count}, and new Services work`;
  },
};

export async function addThirdNode(): Promise<void> {
  await startNode(3);
  for (const part of ["agent", "mux"]) await until(`the ${part} of node3`, () => podOf(part, "node3"));
  await untilHealthy();
}

const deadNode: Check = {
  title: "when a node dies, outbound connections of the others go on, and it leaves the site when it is deleted",
  usesUpSite: true,
  run: async () => {
    await Promise.all([addThirdNode(), outsideServer()]);
    const callers = ["far-1a", "far-2a", "far-3a"];
    await pods("web-1a", "web-2a", ...callers);
    const address = await viaNodes.expose("dying", "web");
    const egress = await egressAddress("default", { podSelector: { matchLabels: { app: "far" } } });
    const open = (pod: string): Promise<void> => openOutbound(pod, egress);
    const read = (): ReturnType<typeof progress> => outboundProgress(egress);
    const opened = (count: number): ReturnType<typeof progress> =>
      until(`${count} connections`, () => read().then((all) => all.size === count && all));
    await Promise.all([open("far-1a"), open("far-2a")]);
    const staying = await opened(20);
    await open("far-3a");
    await opened(30);
    await on("node3", "ip link set eth0 down");
    await stopNode(3);
    await goOn(
      "outbound connections",
      20,
      async () => new Map([...(await read())].filter(([ends]) => staying.has(ends))),
    );
    await until("100 inbound connections in a row", () => calls(address, 100));
    await kubectl("delete node node3");
    await kubectl("delete pod --all-namespaces --field-selector spec.nodeName=node3 --force --ignore-not-found");
    await until("a healthy site without node3", async () => !/^\s*node3\b/m.test(await ananta("status")));
    return "all 20, and the site is healthy again";
  },
};

export const CHANGE_CHECKS: readonly Check[] = [abruptRollouts, downloads, deadNode];
