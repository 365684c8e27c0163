/** Kubernetes in the lab's namespaces: a control plane on ctl, and nodes with containerd, kubelet and kube-proxy. */
import { existsSync, mkdirSync, readFileSync, writeFileSync } from "node:fs";
import { join, resolve } from "node:path";
import { Unreachable, until } from "../../kit/until.js";
import type { Release } from "../../released/releases.js";
import { DEADLINE_SECONDS, on, shell } from "../site/commands.js";
import { namespaces, removeNamespaces } from "../site/namespaces.js";
import { FOLDER, inFolder, SITE } from "../site/plan.js";
import { lastLines, pidOf, startProcess, stopProcess } from "../site/processes.js";
import { controlPlane, flags } from "./control-plane.js";
import { buildAnanta, buildImages, WORKLOAD_IMAGE } from "./images.js";
import {
  CONTROL,
  createNetwork,
  NODE_NUMBERS,
  nodeAddresses,
  POD_NETWORKS,
  podNetworksOf,
  resetNetwork,
} from "./network.js";
import { type PodNetwork, podNetwork, proxyMode } from "./pod-networks.js";

export const NODE_SCRIPT = resolve("test/lab/kubernetes/node.sh");
export const CNI_PLUGINS = "/usr/lib/cni";
const KUBECONFIG = inFolder("kubeconfig");
const CERTIFICATE = inFolder("api.crt");

/** These commands name their cluster and their folders, so that they never use those of the user. */
export const KUBECTL = `kubectl --kubeconfig '${KUBECONFIG}' --cache-dir '${inFolder("cache")}'`;
export const HELM = `env HOME='${inFolder("cache")}' helm --kubeconfig '${KUBECONFIG}'`;

/** Option of kubectl for the deadline of all waits. */
export const TIMEOUT = `--timeout ${DEADLINE_SECONDS}s`;

export const kubectl = (words: string, seconds = DEADLINE_SECONDS + 20): Promise<string> =>
  on("ctl", `${KUBECTL} ${words}`, seconds);
export const read = async <Resource>(what: string): Promise<Resource> =>
  JSON.parse(await kubectl(`get ${what} -o json`)) as Resource;
export const apply = (...items: readonly object[]): Promise<string> =>
  kubectl(`apply --validate=false -f - <<'END'\n${JSON.stringify({ apiVersion: "v1", kind: "List", items })}\nEND`);

/** Returns why the nodes cannot have the cgroups that a kubelet needs, or null. The lab changes none but its own. */
export function cgroupProblem(): string | null {
  const file = "/sys/fs/cgroup/cgroup.subtree_control";
  if (!existsSync(file)) return null; // v1
  const enabled = readFileSync(file, "utf8").trim().split(" ");
  const missing = ["cpu", "cpuset", "memory", "pids"].filter((name) => !enabled.includes(name));
  return missing.length === 0
    ? null
    : `kubelets need more controllers of cgroups: echo +${missing.join(" +")} >${file}`;
}

export async function startCluster(say: (line: string) => void): Promise<void> {
  mkdirSync(FOLDER, { recursive: true });
  await createNetwork();
  const { etcd, apiServer } = controlPlane({ folder: FOLDER, address: CONTROL, port: 6_443 });
  startProcess("etcd", "ctl", etcd);
  startProcess("kube-apiserver", "ctl", apiServer);
  await buildImages();
  say("images");
  await whileRunning("kube-apiserver", "to be ready", () => kubectl("get --raw /readyz"));
  const common = { kubeconfig: KUBECONFIG, "leader-elect": false, "secure-port": 0 };
  const own = { "root-ca-file": CERTIFICATE, "flex-volume-plugin-dir": inFolder("flex") };
  startProcess("kube-controller-manager", "ctl", ["kube-controller-manager", ...flags({ ...common, ...own })]);
  startProcess("kube-scheduler", "ctl", ["kube-scheduler", ...flags(common)]);
  startProcess("dns", "ctl", [process.execPath, resolve("dist/test/lab/programs/cluster-dns.js"), KUBECONFIG, CONTROL]);
  await Promise.all([startNode(1), startNode(2)]);
  say("two nodes");
}

/** Writes the settings of a node, and returns its folder. */
export function prepareNode(n: number, network = podNetwork(), mode = proxyMode()): string {
  const folder = inFolder(`node${n}`);
  mkdirSync(join(folder, "cni"), { recursive: true });
  for (const [file, content] of Object.entries(nodeFiles(n, folder, network, mode)))
    writeFileSync(join(folder, file), typeof content === "string" ? content : JSON.stringify(content));
  return folder;
}

export function assignPodNetworks(n: number): Promise<string> {
  const podCIDRs = podNetworksOf(n);
  return kubectl(`patch node node${n} -p '${JSON.stringify({ spec: { podCIDRs, podCIDR: podCIDRs[0] } })}'`);
}

export async function startNode(n: number): Promise<void> {
  const name = `node${n}`;
  const folder = prepareNode(n);
  await on("router", `ip link set ${name} up`);
  startProcess(name, name, ["bash", NODE_SCRIPT, "run", folder, `${SITE}-${name}`]);
  await whileRunning(name, "to boot", () => on(name, "curl -sf -m 5 http://127.0.0.1:10248/healthz"));
  await whileRunning(name, "to register", () => assignPodNetworks(n));
  await whileRunning(name, "to be ready", () => kubectl(`wait node/${name} --for condition=Ready --timeout 5s`));
}

/** Waits for a state of a process. If it ends, the error has its log. */
const whileRunning = (name: string, what: string, probe: () => Promise<string>): Promise<string> =>
  until(`${name} ${what}`, () => {
    if (pidOf(name) === null) throw new Unreachable(`${name} has ended:\n${lastLines(name)}`);
    return probe();
  });

/** All processes of a node end with its first one. */
export async function stopNode(n: number): Promise<void> {
  const name = `node${n}`;
  await stopProcess(name, "SIGKILL");
  if (!existsSync(inFolder(name, "cgroups"))) return;
  const remove = `bash '${NODE_SCRIPT}' remove '${inFolder(name)}' ${SITE}-${name}`;
  await until(`the end of all processes of ${name}`, () => shell(remove));
}

/** Gives an image to the first two nodes, which have booted before it was built. */
export async function loadImage(name: string): Promise<void> {
  const load = `ctr --namespace k8s.io images import '${inFolder("images", `${name}.tar`)}'`;
  for (const node of ["node1", "node2"]) await shell(`nsenter --mount --target ${pidOf(node)} ${load}`);
}

/** Builds a release, and loads its image. */
export async function loadRelease({ commit }: Release): Promise<{ readonly chart: string; readonly image: string }> {
  const built = await shell(`'${process.execPath}' scripts/old-commit.mjs ${commit}`, 600);
  const folder = built.trim().split("\n").at(-1) ?? "";
  const image = `localhost/release:${commit.slice(0, 7)}`;
  await buildAnanta(image, folder);
  await loadImage("release");
  return { chart: join(folder, "kubernetes", "chart"), image };
}

/** The node loses its power. `startNode` boots it with its disk. */
export async function switchOff(n: number): Promise<void> {
  await on("router", `ip link set node${n} down`);
  await stopNode(n);
  await resetNetwork(n);
}

/** The node goes for good, with its disk. Kubernetes itself would delete its pods a minute later. */
export async function deleteNode(n: number): Promise<void> {
  await switchOff(n);
  await shell(`rm -rf '${inFolder(`node${n}`, "disk")}'`);
  await kubectl(`delete node node${n}`);
  await kubectl(`delete pod --all-namespaces --field-selector spec.nodeName=node${n} --force --ignore-not-found`);
}

export async function removeCluster(): Promise<void> {
  await Promise.all(NODE_NUMBERS.map(stopNode));
  await stopProcess("kube-apiserver", "SIGKILL");
  await removeNamespaces(await namespaces());
  await shell(`rm -rf '${FOLDER}'`);
}

function nodeFiles(n: number, folder: string, network: PodNetwork, mode: string): Record<string, string | object> {
  const plugin = network.plugin(n);
  const ipam = {
    type: "host-local",
    // Few addresses, so that new pods soon get those of deleted ones.
    ranges: network.subnets(n).map((subnet) => [{ subnet, rangeEnd: subnet.replace(/0?\/\d+$/, "24") }]),
    routes: [{ dst: "0.0.0.0/0" }, { dst: "::/0" }],
  };
  return {
    addresses: nodeAddresses(n).join(),
    "cni/10-pods.conflist": { cniVersion: "1.0.0", name: "pods", plugins: [{ ...plugin, ipam }] },
    "containerd.toml": `version = 2
      disabled_plugins = ["io.containerd.internal.v1.opt", "io.containerd.snapshotter.v1.aufs", "io.containerd.snapshotter.v1.zfs"]
      [plugins."io.containerd.grpc.v1.cri"]
      sandbox_image = "${WORKLOAD_IMAGE}"
      restrict_oom_score_adj = true
      disable_apparmor = true
      cni = { bin_dir = "${CNI_PLUGINS}", conf_dir = "${folder}/cni" }`,
    "kubelet.json": {
      apiVersion: "kubelet.config.k8s.io/v1beta1",
      kind: "KubeletConfiguration",
      authentication: { anonymous: { enabled: false }, x509: { clientCAFile: CERTIFICATE } },
      cgroupDriver: "cgroupfs",
      failCgroupV1: false,
      failSwapOn: false,
      protectKernelDefaults: true,
      oomScoreAdj: 0,
      imageGCHighThresholdPercent: 100,
      evictionHard: { "memory.available": "0%" },
      makeIPTablesUtilChains: false,
      volumePluginDir: "/var/lib/kubelet/volume-plugins",
      clusterDNS: [CONTROL],
      clusterDomain: "cluster.local",
      resolvConf: "",
    },
    "kube-proxy.json": {
      apiVersion: "kubeproxy.config.k8s.io/v1alpha1",
      kind: "KubeProxyConfiguration",
      mode,
      ipvs: { strictARP: true },
      clientConnection: { kubeconfig: KUBECONFIG },
      clusterCIDR: POD_NETWORKS.join(),
      oomScoreAdj: 0,
      // 0 leaves the kernel's values, of which some are not those of a namespace.
      conntrack: { maxPerCore: 0, min: 0, tcpEstablishedTimeout: "0s", tcpCloseWaitTimeout: "0s" },
    },
  };
}
