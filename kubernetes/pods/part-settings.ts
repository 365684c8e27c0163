/** Settings of a Manager, MUX, agent or controller that follow from its pod, and so cannot be in the chart. */
import { mkdir } from "node:fs/promises";
import { networkInterfaces } from "node:os";
import { join } from "node:path";
import { z } from "zod";
import { AnantaError } from "../../lib/core/errors.js";
import { fail } from "../../lib/runtime/lifecycle.js";
import { managerAddresses, processName } from "../../lib/settings/setting-parts.js";
import { controllerSettings } from "../settings.js";
import { nodeIdOf, type Part, serverNameOf } from "./identities.js";
import { hasDisk, openDisk } from "./managers/disk.js";
import type { Namespace } from "./namespace.js";

/** Settings of a pod, which the chart passes in environment variables. */
export const podSettings = z.object({
  namespace: processName,
  pod: z.string().min(1),
  node: z.string().min(1),
  /** The node's addresses, the primary one first. */
  nodeAddresses: z.string().transform((text) => text.split(",")),
  managers: managerAddresses,
  /** The uplink. Default: the interface with the node's primary address. */
  interface: z.string().optional(),
  /** The controller and the agents get these from the same variables. */
  ...controllerSettings.pick({
    tenant: true,
    loadBalancerClass: true,
    defaultClass: true,
    podNetworks: true,
    internalNetworks: true,
  }).shape,
  /** True: the agent discovers the pods of its node, and the controller reads all pods. */
  findPods: z.boolean().default(false),
  /** Token of a site outside the cluster. */
  joinToken: z.string().trim().optional(),
});

export type PodSettings = z.infer<typeof podSettings>;

/** A folder of the node, or in a Manager's pod its volume. */
export const DATA_FOLDER = "/var/lib/ananta";
/** File in the data folder. It outlives the pod, so the next agent has a roster even without the API server. */
export const ROSTER_FILE = "roster.json";
const DISK_CHECK_MS = 2_000;

export async function settingsOf(
  part: Part,
  pod: PodSettings,
  clusterId: string,
  namespace: Namespace,
): Promise<object> {
  if (part === "controller") return { leaseNamespace: pod.namespace, inChart: true };
  // One folder per site, because a node may still have the data of an earlier installation.
  const dataFolder = join(DATA_FOLDER, clusterId);
  await mkdir(dataFolder, { recursive: true });
  if (part === "manager") {
    const replica = await openDisk(namespace, { clusterId, nodeId: nodeIdOf(pod.pod) ?? 0, folder: dataFolder });
    const emptied = new AnantaError("STORAGE_FAILED", "the data folder was emptied");
    setInterval(() => hasDisk(replica) || fail(emptied), DISK_CHECK_MS).unref();
    return { ...replica, serverName: serverNameOf(pod.node) };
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
