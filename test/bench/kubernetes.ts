/**
 * The controller for Kubernetes against a real API server, five Managers and two MUXes. All Services have the policy
 * Local, so that each has a pool of its own and every endpoint counts. No kubelets and no agents run.
 */
import { spawnSync } from "node:child_process";
import PQueue from "p-queue";
import type { KubernetesApi } from "../../kubernetes/api/api.js";
import { Reflector } from "../../kubernetes/api/reflector.js";
import { type RawService, readService } from "../../kubernetes/translate/resources.js";
import { cluster as replicas, connect, type ObjectClient } from "../../lib/client/index.js";
import { assert } from "../../lib/core/assert.js";
import { AnantaError } from "../../lib/core/errors.js";
import { FEATURE_LEVEL_MAX } from "../../lib/core/feature-level.js";
import { node, NODES, service, SERVICES, slice, SLICES } from "../kubernetes/resources.js";
import { until } from "../lab/site/commands.js";
import { Cluster } from "./kubernetes/cluster.js";
import { print, progress, runBenchmark } from "./measure/benchmark.js";
import { ManagerSite, pause } from "./measure/manager-site.js";
import { numberText, resultNumber, type Spread, spreadOf, spreadText } from "./measure/statistics.js";

const ENDPOINTS_PER_SERVICE = 10;
const ENDPOINTS_PER_NODE = 100;
const CHANGES = 20;

interface Figures {
  readonly services: number;
  /** From the start of the controller until all Services say that they are in force. */
  readonly seconds: number;
  readonly changeMs: Spread;
  readonly megabytes: number;
}

const upTo = (count: number): readonly number[] => Array.from({ length: count }, (_, at) => at);
const addressOf = (network: number, at: number): string => `10.${network + (at >> 16)}.${(at >> 8) & 255}.${at & 255}`;
const nodesFor = (services: number): number => Math.ceil((services * ENDPOINTS_PER_SERVICE) / ENDPOINTS_PER_NODE);

/** The endpoints of a Service are on different nodes. */
const sliceOf = (at: number, nodes: number, count = ENDPOINTS_PER_SERVICE) =>
  slice(
    `web-${at}`,
    upTo(count)
      .map((n) => at * ENDPOINTS_PER_SERVICE + n)
      .map((n) => ({ node: `node-${n % nodes}`, address: addressOf(200, n + 1) })),
  );

async function fill(api: KubernetesApi, services: number): Promise<void> {
  const nodes = nodesFor(services);
  const resources = [
    ...upTo(nodes).map((at) => [NODES, node(`node-${at}`, addressOf(20, at + 1))] as const),
    ...upTo(services).map((at) => [SERVICES, service(`web-${at}`, { externalTrafficPolicy: "Local" })] as const),
    ...upTo(services).map((at) => [SLICES, sliceOf(at, nodes)] as const),
  ];
  const queue = new PQueue({ concurrency: 4 });
  await queue.addAll(
    resources.map(
      ([path, body]) =>
        () =>
          api.request("POST", path, body),
    ),
  );
}

/** Time in ms from a request that removes one endpoint until all MUXes use the smaller pool. */
async function change(api: KubernetesApi, client: ObjectClient, pool: string, nodes: number): Promise<number> {
  const at = Number(/web-(\d+)/.exec(pool)?.[1]);
  const startMs = performance.now();
  await api.request("PATCH", `${SLICES}/web-${at}`, sliceOf(at, nodes, ENDPOINTS_PER_SERVICE - 1));
  while (performance.now() - startMs < 60_000) {
    const { backendPool, status } = (await client.get({ kind: "BackendPool", name: pool })) ?? {};
    const isDone = backendPool?.members?.length === ENDPOINTS_PER_SERVICE - 1 && status?.phase === "Ready";
    if (isDone) return performance.now() - startMs;
    await pause(5);
  }
  throw new AnantaError("DEADLINE_EXCEEDED", `${pool} has not changed within a minute`);
}

async function measure(services: number): Promise<Figures> {
  const cluster = new Cluster();
  const api = await cluster.start();
  await fill(api, services);
  const muxCapacity = { rules: 65_536, snatRanges: 16_384 };
  const site = await ManagerSite.start({ portsFrom: 22_000, muxCapacity, profile: false });
  const client = connect({ endpoints: site.api.endpoints, timeoutMs: 60_000 });
  for (let featureLevel = 2; featureLevel <= FEATURE_LEVEL_MAX; featureLevel++)
    await client.changeAgain(replicas.raiseFeatureLevel, { featureLevel });
  await client.apply([{ metadata: { name: "public" }, addressPool: { addresses: ["198.18.0.0/16"] } }]);
  const end = new AbortController();
  const inForce = new Reflector(site.env, api, {
    path: SERVICES,
    read: (raw: RawService) => (readService(raw).conditions[0]?.reason === "InForce" ? true : null),
    changed: () => undefined,
  });
  await new Promise<void>((listed) => void inForce.run(end.signal, listed));
  progress(`${services} Services exist`);

  const startMs = performance.now();
  const megabytes = cluster.startController(site.api.endpoints);
  await until("all Services", 600, () => inForce.items.size === services);
  const seconds = (performance.now() - startMs) / 1_000;
  end.abort();
  const pools = await client.list("BackendPool");
  const members = pools.flatMap(({ backendPool }) => backendPool?.members ?? []);
  assert(members.length === services * ENDPOINTS_PER_SERVICE, "each endpoint has put its node into a pool");
  const times: number[] = [];
  for (const { metadata } of pools.slice(0, CHANGES))
    times.push(await change(api, client, metadata?.name ?? "", nodesFor(services)));
  const figures = { services, seconds, changeMs: spreadOf(times), megabytes: megabytes() };
  client.close();
  cluster.stop();
  await site.stop();
  return figures;
}

await runBenchmark({
  name: "kubernetes",
  question:
    "How long does the controller for Kubernetes need for many Services and for one change, and how much memory?",
  options: { services: { meaning: "Services, each with 10 endpoints", default: 2_000, min: 1_000, max: 6_000 } },
  run: async ({ services }) => {
    const missing = ["kube-apiserver", "etcd", "openssl"].filter((name) => spawnSync("which", [name]).status !== 0);
    if (missing.length > 0)
      throw new AnantaError("FAILED_PRECONDITION", `${missing.join(", ")} missing: see docs/kubernetes.md, "Tests"`);
    const small = await measure(Math.round(services / 10));
    const large = await measure(services);
    print(`One run of each size; ${CHANGES} changes, median [smallest..largest].`);
    print();
    print("Services   all in force, s   memory, MB   one change, ms");
    for (const each of [small, large]) {
      const cells = [numberText(each.seconds, 1).padStart(18), numberText(each.megabytes).padStart(13)];
      print(`${numberText(each.services).padStart(8)}${cells.join("")}   ${spreadText(each.changeMs)}`);
    }
    const growthOf = (figure: "seconds" | "megabytes"): number | null =>
      resultNumber(large[figure] / large.services / (small[figure] / small.services), 2);
    return {
      secondsToAllInForce: resultNumber(large.seconds, 1),
      changeMs: resultNumber(large.changeMs.median),
      longestChangeMs: resultNumber(large.changeMs.max),
      controllerMegabytes: resultNumber(large.megabytes),
      timeGrowth: growthOf("seconds"),
      memoryGrowth: growthOf("megabytes"),
    };
  },
});
