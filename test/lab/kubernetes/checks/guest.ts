/**
 * node2 in a guest with Debian's kernel, which has IPVS, IP-in-IP and cgroup v2. It has the only MUX. This machine's
 * kernel may lack IP-in-IP, so a second namespace of the guest ends the tunnel for node1.
 */
import { expect, type Check } from "../../checks/check.js";
import { debianKernel } from "../../kernels/debian-kernel.js";
import { USR_LOCAL } from "../../kernels/guest-files.js";
import { Guest } from "../../kernels/guest.js";
import { whyNot } from "../../kernels/requirements.js";
import { on, shell, sleep, until } from "../../site/commands.js";
import { FOLDER } from "../../site/plan.js";
import { pidOf } from "../../site/processes.js";
import { removeAll, rolledOut, sync } from "../chart.js";
import { assignPodNetworks, deleteNode, kubectl, NODE_SCRIPT, prepareNode } from "../cluster.js";
import { LARGE_BYTES } from "../images.js";
import { CLIENT, nodeAddresses, nodeNetwork, podNetworksOf } from "../network.js";
import { egressAddress, OUTSIDE, outsideServer } from "../outside.js";
import { IP_IN_IP } from "../pod-networks.js";
import { calls, DNS, HTTP, LOCAL, podAddress, pods, podsIn, query, viaNodes, viaPods } from "../workloads.js";
import { startDownloads } from "./changes.js";

const NODES = [2, 3];
/** Under emulation a node needs minutes to start. */
const PATIENCE_SECONDS = 900;

const patiently = (what: string, probe: () => Promise<unknown>) =>
  until(what, PATIENCE_SECONDS, () => sleep(2_000).then(probe));
const onlyOn = (node: string) => ({ nodeSelector: { "kubernetes.io/hostname": node } });

async function bootNode(): Promise<Guest> {
  const folder = prepareNode(2, IP_IN_IP, "ipvs");
  await shell(`mkdir -p '${USR_LOCAL}'/{bin,lab}; cp $(which kubelet kube-proxy) '${NODE_SCRIPT}' '${USR_LOCAL}/bin'
    cd '${FOLDER}'; cp -rl kubeconfig api.* store.tar node2 '${USR_LOCAL}/lab'
    for name in ip{,6}tables{,-save,-restore}; do ln -s /usr/sbin/xtables-nft-multi '${USR_LOCAL}'/bin/$name; done
    ln -s $(readlink -f /usr/bin/awk) '${USR_LOCAL}/bin/awk'`);
  const nics = NODES.map((n) => ({ name: `guest${n}`, queues: 1 }));
  // Programs in Go read the clock very often, and the emulated HPET is slow.
  const kernel = { ...(await debianKernel("6.1")), parameters: "tsc=reliable" };
  const guest = await Guest.boot(kernel, nics);
  await guest.run(`/etc/modprobe --all ipip ip_vs_rr dummy overlay nf_conntrack
    echo +cpu +cpuset +memory +pids +hugetlb >/sys/fs/cgroup/cgroup.subtree_control
    printf 'tcp 6 TCP\\nudp 17 UDP\\nsctp 132 SCTP\\n' >/etc/protocols; echo 127.0.0.1 localhost >/etc/hosts
    mkdir -p '${FOLDER}'; cp -rs /usr/local/lab/* '${FOLDER}'`);
  for (const n of NODES) {
    await on("router", `ip link set node${n} down; ip link set guest${n} up master switch`);
    await guest.run(`ip netns add node${n}; ip link set guest${n} netns node${n} name eth0`);
    await guest.on(`node${n}`, nodeNetwork(n).join("\n"));
  }
  const route = (to: number, via: number) => `ip route replace ${podNetworksOf(to)[0]} via ${nodeAddresses(via)[0]}`;
  await on("node1", route(2, 3));
  await guest.on("node3", `ip link set tunl0 up; ${route(1, 1)}; ${route(2, 2)} dev tunl0 onlink`);
  await guest.on(
    "node2",
    `${IP_IN_IP.commands(2).join("\n")}
    ln -sf /share/{containerd,kubelet,kube-proxy}.log '${folder}'
    setsid -f bash /usr/local/bin/node.sh run '${folder}' node2 >/share/node.log 2>&1 </dev/null`,
  );
  await patiently("node2", () => assignPodNetworks(2));
  await patiently("ready nodes", () => kubectl("wait nodes --all --for condition=Ready"));
  return guest;
}

async function serves(address: string, isClientSeen: boolean): Promise<void> {
  await patiently(`both pods at ${address}`, async () => {
    const answers = await calls(address, 20);
    return podsIn(answers).length === 2 && answers.every(({ caller }) => (caller === CLIENT) === isClientSeen);
  });
  // kube-proxy gives IPVS the endpoints port by port. Only several queries in a row show that both nodes have them.
  await patiently(`replies by UDP from ${address}`, async () => {
    for (let left = 20; left > 0; left--) if (!(await query(address, "+time=10")).startsWith("far-")) return false;
    return true;
  });
  const bytes = await on("client", `curl -sSf -H 'Connection: close' 'http://${address}/large?[1-4]' | wc -c`, 300);
  expect(Number(bytes) === 4 * LARGE_BYTES, `${bytes} bytes from ${address}`);
}

export const GUEST_CHECK: Check = {
  title: "a guest with IPVS, IP-in-IP and cgroup v2 serves both kinds of DIPs, and an egress address",
  onlyWithAll: "takes long",
  usesUpSite: true,
  run: async () => {
    const obstacle = whyNot(false);
    expect(obstacle === null, obstacle ?? "");
    await Promise.all([removeAll(), kubectl("delete pod --all")]);
    await shell(`nsenter --mount --target ${pidOf("node2")} tar -cf '${FOLDER}/store.tar' -C /var/lib containerd`);
    await deleteNode(2);
    const [guest] = await Promise.all([bootNode(), outsideServer()]);
    await pods("far-2a", "far-1a");
    const single = { replicas: 1, ...onlyOn("node1") };
    const values = { manager: single, controller: single, keeper: onlyOn("node1"), certificateSeconds: 86_400 };
    await sync({ ...values, mux: onlyOn("node2") });
    await patiently("the pods of Ananta", rolledOut);
    const ports = [HTTP, DNS];
    await serves(await viaNodes.expose("cluster", "far", { ports }), false);
    const local = await viaNodes.expose("local", "far", { ports, ...LOCAL });
    await serves(local, true);
    const direct = await viaPods.expose("pods", "far", { ports });
    await serves(direct, true);
    const egress = await egressAddress("default", { ipFamilies: ["IPv4"] });
    const get = (pod: string, target: string) =>
      kubectl(`exec ${pod} -- busybox timeout 20 wget -qO- http://${target}`);
    for (const pod of ["far-2a", "far-1a"])
      await patiently(`${pod} as ${egress}`, async () => (await get(pod, OUTSIDE)).includes(egress));
    // While the MUX restarts, the segments of these reach IPVS. Afterwards both kinds of IP-in-IP end at node2.
    const downloads = await startDownloads([local, direct], 8);
    await sync({ ...values, mux: { ...onlyOn("node2"), settings: { tunnel: "ip-in-ip" } } });
    await patiently("the next MUX", rolledOut);
    await downloads.goOn("the restart of the MUX");
    await serves(direct, true);
    const between = await get("far-2a", `${await podAddress("far-1a")}:8080`);
    expect(between.includes(await podAddress("far-2a")), `between pods: ${between}`);
    const counts = "grep -c '^TCP' /proc/net/ip_vs; cat /sys/class/net/tunl0/statistics/rx_packets";
    const [services = 0, packets = 0] = (await guest.on("node2", counts)).split("\n").map(Number);
    return expect(services > 0 && packets > 0, `${services} services in IPVS, ${packets} packets through tunl0`);
  },
};
