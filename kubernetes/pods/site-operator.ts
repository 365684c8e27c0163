/**
 * `ananta-kubernetes keep`: the keeper, a Kubernetes operator for a site inside the cluster. It runs the Managers, and
 * is the only process with the CA's key. It signs without the Managers, which need their certificates to start. While
 * it is down, new pods wait for their certificates.
 */
import { setMaxListeners } from "node:events";
import { z } from "zod";
import { connect, operator } from "../../lib/client/index.js";
import { AnantaError } from "../../lib/core/errors.js";
import type { Clock } from "../../lib/runtime/env.js";
import { fail, type Running, startWithOperations } from "../../lib/runtime/lifecycle.js";
import { CERTIFICATE_SECONDS, writeServerJson } from "../../lib/identity/server-folder.js";
import { releaseMemoryWhenIdle } from "../../lib/runtime/node/idle-memory.js";
import { setPeerRule } from "../../lib/tls/peer-rule.js";
import { managerAddresses, processFields, processName } from "../../lib/settings/setting-parts.js";
import { readSettings } from "../../lib/settings/settings.js";
import { messageOf } from "../api/api.js";
import { Reflector, type Resource } from "../api/reflector.js";
import { type ControllerEnv, persist } from "../pause.js";
import { ClusterCa } from "./cluster-ca.js";
import { caCommand } from "./ca-command.js";
import { publicKeyOf } from "./certificate-request.js";
import { chartPools } from "./chart-pools.js";
import { IDENTITY_FOLDER, serverNameOf, TRUST_DOMAIN } from "./identities.js";
import { followInstallation } from "./installation-problems.js";
import { ManagerSet } from "./managers/manager-set.js";
import { ConnectedSite } from "./managers/site.js";
import { COMPONENT, Namespace } from "./namespace.js";
import { keepCertificate } from "./pod-certificate.js";
import { NODES, readNode } from "./resources.js";
import { MuxKeyRotation } from "./rotation.js";
import { Rounds } from "./rounds.js";
import { apiOfPod } from "./service-account.js";
import { signRequests } from "./signer.js";
import { FormerNodes, Preparation, prepareSite, watchChanges } from "./site-upkeep.js";

const siteOperatorSettings = z.object({
  namespace: processName,
  managers: managerAddresses,
  addresses: z.array(z.string()).default([]),
  addressPools: chartPools.default({}),
  certificateSeconds: z.number().min(CERTIFICATE_SECONDS.min).max(CERTIFICATE_SECONDS.max),
  replicas: z.number().int().min(1).max(5).default(3),
  volumes: z.boolean().default(false),
  storage: z.string().default("2Gi"),
  storageClass: z.string().default(""),
  opsAddress: processFields.opsAddress,
});

/** Time in ms between two searches for hosts without a node. */
const ROUND_MS = 10_000;
/** Time in ms between two rounds of the work that waits for a new CA or epoch. */
const SHORT_ROUND_MS = 1_000;
/** File from which `ananta status` in this pod reads the problems of the chart. The chart names it, too. */
const PROBLEMS_FILE = "problems.json";
const IDENTITY = { trustDomain: TRUST_DOMAIN, role: "operator", tenant: null, name: "keeper" } as const;

export async function startSiteOperator(env: ControllerEnv, argv: readonly string[]): Promise<Running> {
  const settings = readSettings(siteOperatorSettings, { argv, env: process.env });
  const namespace = new Namespace(apiOfPod(), settings.namespace);
  const end = new AbortController();
  const { signal } = end;
  const preparation = new Preparation(env, namespace);
  let isSigning = false;
  setMaxListeners(0, signal); // every watch and every pause listens to it
  const changed = (): void => {
    clusterCa.nodesChanged();
    rounds.wake();
  };
  const nodeList = new Reflector(env, namespace.api, { path: NODES, read: readNode, changed });
  const nodes = nodeList.items;
  const clusterCa = new ClusterCa(env, { ...settings, namespace, nodes });
  const site = new ConnectedSite((endpoints) => connect({ endpoints, certificates: IDENTITY_FOLDER }));
  const managers = new ManagerSet(env, { ...settings, namespace, nodes, site });
  const rounds = new Rounds();
  const siteChanged = (): void => {
    if (!managers.backups.isPending) rounds.wake();
    managers.backups.changed();
  };
  const backUp = (): (() => boolean) => {
    rounds.wake();
    return managers.backups.request();
  };
  const issue = async (key: string): Promise<string> => (await clusterCa.issue(IDENTITY, publicKeyOf(key))).certificate;
  const every = (ms: number, event: string, round: () => Promise<void>): void =>
    void new Rounds().run(env, signal, event, () => round().then(() => ms));

  const work = async (): Promise<void> => {
    void followInstallation(env, namespace, signal, ({ pods, addresses }) =>
      writeServerJson(IDENTITY_FOLDER, PROBLEMS_FILE, [...pods, ...(addresses === null ? [] : [addresses])]),
    );
    await new Promise<void>((listed) => void nodeList.run(signal, listed));
    await new Promise<void>((published) => void clusterCa.run(signal, published));
    void signRequests({ env, namespace, clusterCa, nodes }, signal, () => (isSigning = true));
    const own = { namespace, folder: IDENTITY_FOLDER, issue, enforce: setPeerRule, fail };
    const clusterId = await persist(env, signal, "cannot get a certificate", () => keepCertificate(env, own, signal));
    if (clusterId === null) return;
    const pods = { path: namespace.pathOf("pods"), selectors: { labelSelector: `${COMPONENT}=manager` } };
    const read = ({ metadata }: Resource): string => metadata.resourceVersion;
    void new Reflector(env, namespace.api, { ...pods, read, changed: rounds.wake }).run(signal, rounds.wake);
    void rounds.run(env, signal, "cannot look after the Managers", () => managers.round());
    const client = connect({ endpoints: settings.managers, certificates: IDENTITY_FOLDER });
    void watchChanges(env, client, signal, siteChanged);
    const muxKey = new MuxKeyRotation(env, namespace);
    every(SHORT_ROUND_MS, "cannot rotate the key of the MUXes", async () => {
      const epoch = managers.servingEpoch;
      if (clusterCa.trust !== null && epoch !== null) await muxKey.step(clusterCa.trust, { client, epoch, backUp });
    });
    const prepare = (): Promise<void> => prepareSite(client, settings.addresses, settings.addressPools);
    every(SHORT_ROUND_MS, "cannot prepare the site", () => preparation.step(managers.servingEpoch, prepare));
    const former = new FormerNodes(client, env.log);
    every(ROUND_MS, "cannot remove former nodes", () => former.remove(new Set([...nodes.keys()].map(serverNameOf))));
  };

  const component = {
    start: () => Promise.resolve(void work()),
    stop: async () => {
      end.abort();
      if (managers.servingEpoch === null) return;
      await managers.lastRound().catch((caught: unknown) => {
        env.log.warn("cannot look after the Managers", { error: messageOf(caught) });
      });
    },
  };
  releaseMemoryWhenIdle();
  return startWithOperations(component, {
    metrics: [],
    ready: () => [
      {
        name: "signing",
        ok: isSigning && clusterCa.problem === null,
        reason: clusterCa.problem ?? "the CA or the requests have not been read yet",
      },
      { name: "managers", ok: managers.problem === null, reason: managers.problem ?? "" },
      { name: "site", ok: preparation.epoch === managers.servingEpoch, reason: preparation.problem },
    ],
    address: settings.opsAddress,
    mayListenBeyondLoopback: true,
  });
}

/** Runs `ananta-kubernetes ca` with the rights of the keeper's pod. Resolves with the exit code. */
export async function runCaCommand(clock: Clock, words: readonly string[]): Promise<number> {
  const api = apiOfPod();
  const pod = readSettings(siteOperatorSettings.pick({ namespace: true, managers: true }), {
    argv: [],
    env: process.env,
  });
  const askLevel = async (): Promise<number> => {
    const client = connect({ endpoints: pod.managers, certificates: IDENTITY_FOLDER });
    return (await client.read(operator.clusterStatus, {})).response.featureLevel;
  };
  const context = {
    clock,
    namespace: new Namespace(api, pod.namespace),
    featureLevel: () => askLevel().catch(() => null),
    print: (line: string) => void process.stdout.write(`${line}\n`),
    warn: (line: string) => void process.stderr.write(`${line}\n`),
  };
  return caCommand(context, words).catch((caught: unknown) => {
    if (caught instanceof AnantaError) throw caught;
    throw new AnantaError("UNAVAILABLE", `the API server: ${messageOf(caught)}; see: ananta-kubernetes ca show`);
  });
}
