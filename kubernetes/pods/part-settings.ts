/** Settings of a Manager, MUX, agent or controller that follow from its pod, and so cannot be in the chart. */
import { randomUUID } from "node:crypto";
import { mkdir } from "node:fs/promises";
import { networkInterfaces } from "node:os";
import { join } from "node:path";
import { z } from "zod";
import { AnantaError } from "../../lib/core/errors.js";
import { readServerFile, writeServerFile } from "../../lib/runtime/node/enrolment/server-folder.js";
import { managerAddresses, processName } from "../../lib/runtime/setting-parts.js";
import { CONFLICT, hasStatus, type KubernetesApi } from "../api/api.js";
import { controllerSettings } from "../settings.js";
import { nodeIdOf, type Part, serverNameOf } from "./identities.js";

/** The chart sets them as variables of the environment. */
export const podSettings = z.object({
  namespace: processName,
  pod: z.string().min(1),
  node: z.string().min(1),
  /** The primary one first. */
  nodeAddresses: z.string().transform((text) => text.split(",")),
  managers: managerAddresses,
  /** Default: the one with the node's address. */
  interface: z.string().optional(),
  /** The controller and the agents get these from the same variables. */
  ...controllerSettings.pick({
    tenant: true,
    loadBalancerClass: true,
    defaultClass: true,
    podNetworks: true,
    internalNetworks: true,
  }).shape,
  /** True: the agent discovers the pods of its node. */
  findPods: z.boolean().default(false),
  /** Token of a site outside the cluster. */
  joinToken: z.string().trim().optional(),
});

export type PodSettings = z.infer<typeof podSettings>;

/** Folder of the node, or the volume of a Manager. */
export const DATA_FOLDER = "/var/lib/ananta";
/** File in the data folder. It outlives the pod, so the next agent holds pods also without the API server. */
export const ROSTER_FILE = "roster.json";
const RAFT_PORT = 7_100;

export async function settingsOf(part: Part, pod: PodSettings, clusterId: string, api: KubernetesApi): Promise<object> {
  if (part === "controller") return { leaseNamespace: pod.namespace };
  // A node may have the data of an earlier installation.
  const dataFolder = join(DATA_FOLDER, clusterId);
  await mkdir(dataFolder, { recursive: true });
  if (part === "manager") {
    const replicas = pod.managers.map((apiAddress) => {
      const [name = ""] = apiAddress.split(":");
      return { nodeId: nodeIdOf(name), raftAddress: `${name}:${RAFT_PORT}`, apiAddress };
    });
    const bootstrap = await isFirstVolume(api, pod, dataFolder);
    return { clusterId, dataFolder, nodeId: nodeIdOf(pod.pod), replicas, bootstrap };
  }
  const server = { clusterId, dataFolder, name: serverNameOf(pod.node) };
  const uplink = { interface: uplinkOf(pod) };
  if (part === "mux") return { ...server, io: { kind: "xdp", ...uplink } };
  const dips = pod.nodeAddresses.map((address) => ({ tenant: pod.tenant, address }));
  const discovery = { tenant: pod.tenant, roster: join(DATA_FOLDER, ROSTER_FILE) };
  return { ...server, io: { kind: "linux", ...uplink }, dips, ...(pod.findPods ? { discovery } : {}) };
}

/** Returns the name of the node's interface towards the router. */
export function uplinkOf({ interface: given, nodeAddresses: [wanted = ""] }: PodSettings): string {
  if (given !== undefined) return given;
  for (const [name, addresses = []] of Object.entries(networkInterfaces()))
    if (addresses.some(({ address }) => address === wanted)) return name;
  throw new AnantaError(
    "FAILED_PRECONDITION",
    `no interface has the node's address ${wanted}; set the value interface`,
  );
}

/**
 * Only the first volume of a Manager may be formatted as a founder's: on a later one the replica has forgotten its
 * votes. A ConfigMap with the name of the pod records which volume that was. The volume keeps the answer.
 */
async function isFirstVolume(api: KubernetesApi, { namespace, pod }: PodSettings, folder: string): Promise<boolean> {
  const [idFile, answerFile] = ["volume-id", "is-first-volume"];
  if (readServerFile(folder, answerFile) !== null) return true;
  const volume = readServerFile(folder, idFile) ?? randomUUID();
  await writeServerFile(folder, idFile, volume);
  const collection = `/api/v1/namespaces/${namespace}/configmaps`;
  const record = await api
    .request("POST", collection, { metadata: { name: pod }, immutable: true, data: { volume } })
    .catch((caught: unknown) => {
      if (!hasStatus(caught, CONFLICT)) throw caught;
      return api.request("GET", `${collection}/${pod}`);
    });
  const isFirst = (record as { data: { volume: string } }).data.volume === volume;
  if (isFirst) await writeServerFile(folder, answerFile, "");
  return isFirst;
}
