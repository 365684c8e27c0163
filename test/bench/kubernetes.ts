/**
 * The controller for Kubernetes against a real API server, five Managers and two MUXes, with nodes and with pods as
 * DIPs. No kubelets run. Each node has a simplified agent, which registers its pods and acknowledges its views.
 */
import { spawnSync } from "node:child_process";
import type { KubernetesApi } from "../../kubernetes/api/api.js";
import { Reflector } from "../../kubernetes/api/reflector.js";
import { BACKEND_KINDS, type BackendKind } from "../../kubernetes/translate/backends.js";
import { type RawService, readService } from "../../kubernetes/translate/resources.js";
import { connect, type ObjectClient } from "../../lib/client/index.js";
import { assert } from "../../lib/core/assert.js";
import { AnantaError } from "../../lib/core/errors.js";
import { SERVICES, slice, SLICES } from "../kubernetes/resources.js";
import { until } from "../lab/site/commands.js";
import { Cluster } from "./kubernetes/cluster.js";
import { createWorkload, PODS_PER_SERVICE, type Workload } from "./kubernetes/workload.js";
import { print, progress, runBenchmark } from "./measure/benchmark.js";
import { ManagerSite, pause } from "./measure/manager-site.js";
import { numberText, resultNumber, type Spread, spreadOf, spreadText } from "./measure/statistics.js";
import { LightAgent } from "./scale/agents.js";

const CHANGES = 20;

interface Figures {
  readonly backends: BackendKind;
  readonly services: number;
  /** From the start of the controller until all Services say that they are in force. */
  readonly seconds: number;
  readonly changeMs: Spread;
  readonly megabytes: number;
}

/** Starts the agents of all nodes. Returns a function that stops them. */
async function startAgents({ env, clusterId, api }: ManagerSite, { nodes, pods }: Workload): Promise<() => void> {
  const channels = api.endpoints.map((endpoint) => env.network.connect(endpoint));
  const all = pods.flat();
  const agents = nodes.map(({ name: host, address: locator }, first) => {
    const own = all.filter(({ node }) => node === host).map(({ address, uid }) => ({ address, identity: uid }));
    const dips = [{ address: locator }, ...own].map((dip) => ({ tenant: "default", locator, ...dip }));
    return new LightAgent({ env, channels, clusterId, host, first, dips });
  });
  await until("all agents", 120, () => agents.every(({ index }) => index > 0));
  return () => {
    for (const agent of agents) agent.stop();
    for (const channel of channels) channel.close();
  };
}

/** Time in ms from a request that removes one endpoint until all MUXes use the smaller pool. */
async function change(api: KubernetesApi, client: ObjectClient, pool: string, { pods }: Workload): Promise<number> {
  const at = Number(/web-(\d+)/.exec(pool)?.[1]);
  const startMs = performance.now();
  await api.request("PATCH", `${SLICES}/web-${at}`, slice(`web-${at}`, pods[at]?.slice(1) ?? []));
  while (performance.now() - startMs < 60_000) {
    const { backendPool, status } = (await client.get({ kind: "BackendPool", name: pool })) ?? {};
    const isDone = backendPool?.members?.length === PODS_PER_SERVICE - 1 && status?.phase === "Ready";
    if (isDone) return performance.now() - startMs;
    await pause(5);
  }
  throw new AnantaError("DEADLINE_EXCEEDED", `${pool} has not changed within a minute`);
}

async function measure(backends: BackendKind, services: number, profile: boolean): Promise<Figures> {
  const cluster = new Cluster();
  const api = await cluster.start();
  const workload = await createWorkload(api, services);
  const muxCapacity = { rules: 65_536, snatRanges: 16_384 };
  const site = await ManagerSite.start({ portsFrom: 22_000, muxCapacity, profile });
  const client = connect({ endpoints: site.api.endpoints, timeoutMs: 60_000 });
  await client.apply([{ metadata: { name: "public" }, addressPool: { addresses: ["198.18.0.0/16"] } }]);
  const stopAgents = await startAgents(site, workload);
  const end = new AbortController();
  const inForce = new Reflector(site.env, api, {
    path: SERVICES,
    read: (raw: RawService) => (readService(raw).conditions[0]?.reason === "InForce" ? true : null),
    changed: () => undefined,
  });
  await new Promise<void>((listed) => void inForce.run(end.signal, listed));
  progress(`${services} Services exist; the DIPs will be ${backends}`);

  const startMs = performance.now();
  const controller = cluster.startController(site.api.endpoints, backends, profile);
  await until("all Services", 600, () => inForce.items.size === services);
  const seconds = (performance.now() - startMs) / 1_000;
  end.abort();
  const pools = await client.list("BackendPool");
  const up = pools.flatMap(({ status }) => status?.members ?? []).filter(({ health }) => health === "up");
  assert(up.length === services * PODS_PER_SERVICE, "each endpoint has put a member that is up into a pool");
  const times: number[] = [];
  for (const { metadata } of pools.slice(0, CHANGES))
    times.push(await change(api, client, metadata?.name ?? "", workload));
  const figures = { backends, services, seconds, changeMs: spreadOf(times), megabytes: controller.megabytes() };
  await controller.stop();
  stopAgents();
  client.close();
  cluster.stop();
  await site.stop();
  return figures;
}

/** The keys of pods begin with "pods". */
function resultOf(small: Figures, large: Figures): readonly (readonly [string, number | null])[] {
  const growthOf = (figure: "seconds" | "megabytes"): number | null =>
    resultNumber(large[figure] / large.services / (small[figure] / small.services), 2);
  return Object.entries({
    secondsToAllInForce: resultNumber(large.seconds, 1),
    changeMs: resultNumber(large.changeMs.median),
    longestChangeMs: resultNumber(large.changeMs.max),
    controllerMegabytes: resultNumber(large.megabytes),
    smallSecondsToAllInForce: resultNumber(small.seconds, 1),
    smallChangeMs: resultNumber(small.changeMs.median),
    smallControllerMegabytes: resultNumber(small.megabytes),
    timeGrowth: growthOf("seconds"),
    memoryGrowth: growthOf("megabytes"),
  }).map(([key, value]) => [large.backends === "nodes" ? key : `pods${key[0]?.toUpperCase()}${key.slice(1)}`, value]);
}

await runBenchmark({
  name: "kubernetes",
  question:
    "How long does the controller for Kubernetes need for many Services and for one change, and how much memory?",
  options: {
    services: { meaning: "Services, each with 10 pods", default: 2_000, min: 100, max: 6_000 },
    profile: { meaning: "1 writes CPU profiles of the larger size to the current folder", default: 0, min: 0, max: 1 },
  },
  parts: BACKEND_KINDS,
  run: async ({ services, profile }, _, parts) => {
    const missing = ["kube-apiserver", "etcd", "openssl"].filter((name) => spawnSync("which", [name]).status !== 0);
    if (missing.length > 0)
      throw new AnantaError(
        "FAILED_PRECONDITION",
        `${missing.join(", ")} missing: see docs/reference/kubernetes.md, "Tests"`,
      );
    const pairs: (readonly [Figures, Figures])[] = [];
    for (const backends of BACKEND_KINDS.filter((kind) => parts.includes(kind))) {
      const small = await measure(backends, Math.round(services / 10), false);
      pairs.push([small, await measure(backends, services, profile === 1)]);
    }
    print(`One run of each size; up to ${CHANGES} changes, median [smallest..largest].`);
    print();
    print("DIPs    Services   all in force, s   memory, MB   one change, ms");
    for (const each of pairs.flat()) {
      const cells = [numberText(each.seconds, 1).padStart(18), numberText(each.megabytes).padStart(13)];
      const size = numberText(each.services).padStart(8);
      print(`${each.backends.padEnd(8)}${size}${cells.join("")}   ${spreadText(each.changeMs)}`);
    }
    return Object.fromEntries(pairs.flatMap(([small, large]) => resultOf(small, large)));
  },
});
