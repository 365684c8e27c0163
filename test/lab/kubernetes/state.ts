/** All that a check could leave behind in the cluster, for the runner's baseline. */
import type { SharedSite } from "../runner.js";
import { CommandError, on } from "../site/commands.js";
import { processesOn } from "../site/namespaces.js";
import { networksOf } from "../site/network-state.js";
import { ananta, NAMESPACE } from "./chart.js";
import { read } from "./cluster.js";
import { LIST_TABLES } from "./pod-networks.js";

const KINDS = "namespaces,nodes,services,deployments,daemonsets,statefulsets,jobs,pods,egressaddresses";
const OUTSIDE_SERVERS = ["client", "router", "lb"];
const NODES = ["node1", "node2"];

interface Resource {
  readonly kind: string;
  readonly metadata: { readonly name: string; readonly namespace?: string; readonly labels?: object };
  readonly spec: object;
  readonly status?: { readonly conditions?: readonly { readonly type: string; readonly status: string }[] };
}

const nameOf = ({ kind, metadata }: Resource): string => `${kind} ${metadata.namespace ?? ""}/${metadata.name}`;

/** Ananta's pods get other names when they are replaced. The specs of their owners stand for them. */
function factsOf(resource: Resource): readonly string[] {
  const { kind, metadata, spec } = resource;
  if (kind === "Service" && /^ananta-manager-\d/.test(metadata.name)) return [];
  if (kind === "Pod") return metadata.namespace === NAMESPACE ? [] : [nameOf(resource)];
  return [`${nameOf(resource)} ${JSON.stringify({ labels: metadata.labels, spec })}`];
}

const isReady = ({ status }: Resource): boolean =>
  (status?.conditions ?? []).some(({ type, status: holds }) => type === "Ready" && holds === "True");

/** Links and routes of a node follow its pods, and kube-proxy and the agent fill their own tables. */
async function ofNode(node: string): Promise<readonly string[]> {
  const listed = await on(node, `ip -brief link show eth0; ${LIST_TABLES} | sed /ananta/d`);
  return listed.split("\n").map((line) => `${node}: ${line}`);
}

const problemsOfSite = (): Promise<readonly string[]> =>
  ananta("status").then(
    () => [],
    (caught: unknown) => [`ananta status: ${caught instanceof CommandError ? caught.output : String(caught)}`],
  );

const resources = async (kinds: string): Promise<readonly Resource[]> =>
  (await read<{ readonly items: readonly Resource[] }>(`${kinds} --all-namespaces`)).items;

export const CLUSTER_STATE: Omit<SharedSite, "rebuild"> = {
  async problems() {
    const [items, ofSite] = await Promise.all([resources("nodes,pods"), problemsOfSite()]);
    return [...items.flatMap((item) => (isReady(item) ? [] : `${nameOf(item)} is not ready`)), ...ofSite];
  },

  async facts() {
    const processes = processesOn([...OUTSIDE_SERVERS, "ctl"]).map(({ server, command }) => `${server}: ${command}`);
    const [items, vips, ...networks] = await Promise.all([
      resources(KINDS),
      ananta("get vips --all-tenants -o name"),
      networksOf(OUTSIDE_SERVERS),
      ...NODES.map(ofNode),
    ]);
    return [...items.flatMap(factsOf), ...vips.split("\n"), ...processes, ...networks.flat()];
  },
};
