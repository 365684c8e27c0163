/** Other ways to install, and the way out. */
import { X509Certificate } from "node:crypto";
import { mkdirSync, readFileSync, writeFileSync } from "node:fs";
import { resolve } from "node:path";
import { until } from "../../../kit/until.js";
import { expect, type Check } from "../../checks/check.js";
import { DEADLINE_SECONDS, on, shell, sleep } from "../../site/commands.js";
import { inFolder } from "../../site/plan.js";
import { startProcess } from "../../site/processes.js";
import { ananta, install, manifests, NAMESPACE, rolledOut, uninstall, upgrade } from "../chart.js";
import { kubectl, TIMEOUT } from "../cluster.js";
import { ANANTA_IMAGE } from "../images.js";
import { OUTSIDE_SITE } from "../network.js";
import { egressAddress, OUTSIDE, outsideServer } from "../outside.js";
import { LIST_TABLES } from "../pod-networks.js";
import { birdc, NODE_AS, ROUTER_AS, startBird, untilTwoNextHops } from "../router.js";
import { callFromPod, calls, clearUp, LOCAL, pods, reachesBoth, saidOf, viaNodes, viaPods } from "../workloads.js";

const NODES = ["node1", "node2"];

/** All that Ananta could leave in the network of a node. Interfaces of pods come and go. */
const networkOf = (node: string): Promise<string> =>
  on(
    node,
    `ip -br link | cut -d' ' -f1 | grep -v '^veth\\|^cni0'; ip -d link show eth0 | grep -o 'xdp[a-z]*' || true
    ip -br address show eth0; ip -br address show lo; ip rule; ip -6 rule; ip neighbour show nud permanent
    for family in -4 -6; do ip $family route show table all | grep -v 'veth\\|cni0'; done
    tc qdisc show dev eth0; tc filter show dev eth0 ingress; tc filter show dev eth0 egress
    ${LIST_TABLES}`,
  );

const recordOf = (node: string): string => inFolder(`${node}-network`);

/** Call it before the installation. */
export async function recordNetworks(): Promise<void> {
  for (const node of NODES) writeFileSync(recordOf(node), await networkOf(node));
}

async function expectNetworksAsBefore(): Promise<string> {
  for (const node of NODES) {
    writeFileSync(`${recordOf(node)}.now`, await networkOf(node));
    await shell(`diff '${recordOf(node)}' '${recordOf(node)}.now'`);
  }
  return "interfaces, programs, routes and rules";
}

/** Tries Services of both kinds and an egress address. Returns the address of a Service. */
async function serves(name: string): Promise<string> {
  const [server] = await Promise.all([outsideServer(), pods("web-1a", "web-2a")]);
  const [address, other, egress] = await Promise.all([
    viaPods.expose(`${name}-pods`, "web"),
    viaNodes.expose(`${name}-nodes`, "web", LOCAL),
    egressAddress("default", { ipFamilies: ["IPv4"] }),
  ]);
  await Promise.all([reachesBoth(address), reachesBoth(other)]);
  await until(`a call as ${egress}`, async () => (await callFromPod("web-1a", OUTSIDE))[0]?.caller === egress);
  await server.stop();
  return address;
}

export const MANIFESTS_CHECK: Check = {
  title: "the plain manifests are those of the chart",
  run: async () => {
    const old = [...(await manifests())].filter(([path, text]) => readFileSync(path, "utf8") !== text);
    expect(old.length === 0, "other files; run: npm run lab -- kubernetes manifests");
    return "both";
  },
};

const renewal: Check = {
  title: "pods renew their certificates, and the site is healthy",
  run: async () => {
    const names = "{range .items[?(@.status.certificate)]}{.metadata.generateName} {end}";
    const running = (await kubectl(`get pods --namespace ${NAMESPACE} -o name`)).match(/ananta-(?!keeper).*/g) ?? [];
    await until("a second certificate of each pod", async () => {
      const signed = (await kubectl(`get csr -o jsonpath='${names}'`)).split(" ");
      return running.every((pod) => signed.filter((name) => name === `${pod}-`).length >= 2);
    });
    await until("a healthy site", () => ananta("status"));
    return expect(running.length > 0, `all ${running.length} that ask the keeper`);
  },
};

const bgp: Check = {
  title: "the MUXes announce addresses over BGP",
  usesUpSite: true,
  run: async () => {
    startBird("error wait time 1, 3;");
    await upgrade({
      addresses: ["203.0.113.0/24"],
      mux: { routes: { kind: "bgp", asn: NODE_AS, routers: [{ asn: ROUTER_AS }] } },
    });
    const address = await serves("routed");
    await untilTwoNextHops(address);
    await calls(address, 100);
    for (const node of NODES) await birdc(`disable ${node}`);
    const said = await until("the Service's complaint", () => saidOf("routed-pods", /has no BGP session/));
    for (const node of NODES) await birdc(`enable ${node}`);
    await until("the end of the complaint", () => saidOf("routed-pods", /to its pods$/));
    await untilTwoNextHops(address);
    return `${address} by both nodes; without the router: ${said}`;
  },
};

export const REMOVAL_CHECK: Check = {
  title: "uninstalling leaves the network of the nodes as it was, and Services that say so",
  usesUpSite: true,
  run: async () => {
    await Promise.all([viaPods.expose("left", "web"), egressAddress("default", { ipFamilies: ["IPv4"] })]);
    await uninstall();
    const left = await kubectl("get service/left egressaddress/default -o jsonpath='{..reason} {..ip}'");
    expect(/^Uninstalled Uninstalled [\d.]+$/.test(left), left);
    await clearUp();
    return expectNetworksAsBefore();
  },
};

/** Applies or deletes a plain manifest, with the replacements that docs/reference/kubernetes.md names. */
function manifest(verb: string, name: string, example: string, value: string): Promise<string> {
  const text = readFileSync(`kubernetes/manifests/${name}.yaml`, "utf8");
  writeFileSync(
    inFolder("manifest.yaml"),
    text.replaceAll(/ananta:\d[\d.]*/g, ANANTA_IMAGE).replaceAll(example, value),
  );
  // Kubernetes looks at a deleted namespace again after half of its pods' grace period.
  return kubectl(`${verb} -f '${inFolder("manifest.yaml")}'`, 150 + DEADLINE_SECONDS);
}

const plain: Check = {
  title: "the plain manifest installs the site again, from its backup",
  usesUpSite: true,
  run: async () => {
    await uninstall();
    const inside = ["inside", "192.0.2.10-192.0.2.19", "10.20.0.200-10.20.0.209"] as const;
    await manifest("apply", ...inside);
    await rolledOut();
    await pods("web-1a", "web-2a");
    const address = await viaNodes.expose("plain", "web", LOCAL); // the manifest has the defaults, so `findPods` is off
    await reachesBoth(address);
    await clearUp();
    await manifest("delete", ...inside);
    await expectNetworksAsBefore();
    return `${address} is served, and deleting the manifest leaves nothing on the nodes`;
  },
};

const outside: Check = {
  title: "nodes join a site outside the cluster with tokens of a tenant, renew their certificates, and leave it",
  usesUpSite: true,
  run: async () => {
    await uninstall();
    await kubectl(`delete namespace ${NAMESPACE} ${TIMEOUT}`);
    const folder = inFolder("outside");
    mkdirSync(folder, { recursive: true });
    const program = resolve("dist/test/lab/programs/outside-site.js");
    startProcess("outside-site", "lb", [
      process.execPath,
      program,
      folder,
      OUTSIDE_SITE,
      "10.20.0.210-10.20.0.219",
      "k8s",
    ]);
    await until("the site", () => shell(`[ -s '${folder}/host' ]`));
    await kubectl(`create namespace ${NAMESPACE}`);
    for (const role of ["host", "operator"])
      await kubectl(`create secret generic ananta-${role}-token -n ${NAMESPACE} --from-file 'token=${folder}/${role}'`);
    await install({ site: { managers: [`${OUTSIDE_SITE}:7400`], tenant: "k8s" } });
    const address = await serves("joined");
    const certificates = (): Promise<readonly string[]> =>
      Promise.all(
        Object.entries({
          "deploy/ananta-controller": "/run/ananta/operator.crt",
          "daemonset/ananta-agent": "/var/lib/ananta/server-*/host.crt",
        }).map(([pod, file]) => kubectl(`exec --namespace ${NAMESPACE} ${pod} -- sh -c 'cat ${file}'`)),
      );
    const endMs = Math.max(...(await certificates()).map((pem) => Date.parse(new X509Certificate(pem).validTo)));
    await sleep(endMs - Date.now());
    const isRenewed = (pem: string): boolean => Date.parse(new X509Certificate(pem).validTo) > endMs;
    expect((await certificates()).every(isRenewed), "a certificate that has expired");
    const { subjectAltName = "" } = new X509Certificate((await certificates())[0] ?? "");
    expect(subjectAltName.includes("/tenant/k8s/"), subjectAltName);
    await kubectl(`rollout restart deployment --namespace ${NAMESPACE}`); // its token is used up
    await rolledOut();
    await serves("renewed");
    await clearUp();
    await uninstall();
    await expectNetworksAsBefore();
    const cli = `${process.execPath} ${resolve("dist/cli/main.js")}`;
    const list = `ANANTA_SERVER_FOLDER='${folder}/server' ${cli} server list`;
    await until("a site without the nodes", async () => !(await on("lb", list)).includes("node"));
    return `${address} is served by the MUX of the site`;
  },
};

export const INSTALLATION_CHECKS: readonly Check[] = [MANIFESTS_CHECK, renewal, bgp, REMOVAL_CHECK, plain, outside];
