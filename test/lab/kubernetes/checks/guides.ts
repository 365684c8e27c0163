/** Types the pages of the manual about Kubernetes. */
import { mkdirSync, writeFileSync } from "node:fs";
import { until } from "../../../kit/until.js";
import { callsIn, countOf } from "../../checks/calls.js";
import { expect, type Check } from "../../checks/check.js";
import { Guide, type Terminal } from "../../install/guide.js";
import { CommandError, labProgram, on, Program, shell } from "../../site/commands.js";
import { inFolder } from "../../site/plan.js";
import { pidOf } from "../../site/processes.js";
import { removeAll } from "../chart.js";
import { HELM, KUBECTL, kubectl, loadImage, switchOff, TIMEOUT } from "../cluster.js";
import { buildNginx, PACKAGED_CHART } from "../images.js";
import { addressOf, calls, COMMON_PODS, podTemplate, viaNodes } from "../workloads.js";

const HOME = inFolder("reader");
const COMMAND_SECONDS = 600;

async function run(place: string, command: string): Promise<string> {
  if (command.startsWith("poweroff")) return switchOff(Number(place.at(-1))).then(() => "");
  if (command.startsWith("npm")) return shell(`${command} --out '${HOME}/packages'`, COMMAND_SECONDS);
  if (place.startsWith("node")) return shell(`nsenter --mount --target ${pidOf(place)} env -C '${HOME}' ${command}`);
  const bound = command.replace(/^kubectl/, KUBECTL).replace(/^helm/, HELM);
  return on(place || "ctl", `mkdir -p '${HOME}'; cd '${HOME}'; ${bound}`, COMMAND_SECONDS);
}

const terminal: Terminal = (place, command) =>
  run(place, command).then(
    (output) => ({ code: 0, output }),
    (caught: unknown) => ({ code: 1, output: caught instanceof CommandError ? caught.output : String(caught) }),
  );

export const START_CHECK: Check = {
  title: "the manual: start in Kubernetes",
  usesUpSite: true,
  run: async () => {
    await Promise.all([removeAll(), buildNginx(), kubectl(`delete pod ${COMMON_PODS.join(" ")}`)]);
    await loadImage("nginx");
    const seen = await new Guide("start/kubernetes", terminal).followAll();
    await until("50 replies in a row", () => calls("10.20.0.50", 50));
    return seen;
  },
};

/** Stands in for MetalLB: a controller that does nothing, and a speaker whose node answers ARP for the address. */
async function installMetalLb(address: string): Promise<void> {
  const ip = (verb: string): string => `busybox ip route ${verb} local ${address} dev lo`;
  const scripts = { controller: "sleep 1d", speaker: `${ip("add")}; trap '${ip("del")}' TERM; sleep 1d & wait` };
  const chart = inFolder("metallb");
  mkdirSync(`${chart}/templates`, { recursive: true });
  writeFileSync(`${chart}/Chart.yaml`, "{ apiVersion: v2, name: metallb, version: 0.0.0 }");
  for (const [app, script] of Object.entries(scripts)) {
    const { metadata, spec } = podTemplate(app);
    const own = { command: ["sh", "-c", script], ports: [], securityContext: { capabilities: { add: ["NET_ADMIN"] } } };
    const containers = [{ ...spec.containers[0], ...own }];
    const template = { metadata, spec: { ...spec, containers, hostNetwork: true } };
    const head = { apiVersion: "apps/v1", kind: "Deployment", metadata: { name: `metallb-${app}` } };
    const deployment = { ...head, spec: { selector: { matchLabels: { app } }, template } };
    writeFileSync(`${chart}/templates/${app}.yaml`, JSON.stringify(deployment, null, 1));
  }
  await run("", `helm install metallb '${chart}' --namespace metallb-system --create-namespace`);
  const annotations = { "ananta/backends": undefined, "metallb.io/address-pool": "lan" };
  await viaNodes.create("web", "web", { loadBalancerClass: null }, annotations);
  const status = { loadBalancer: { ingress: [{ ip: address }] } };
  await kubectl(`patch service web --subresource status -p '${JSON.stringify({ status })}'`);
  await until("the address before the move", () => calls(address, 5));
}

const fromMetalLb: Check = {
  title: "the manual: from MetalLB, under load",
  usesUpSite: true,
  run: async () => {
    const address = "10.20.0.57";
    const guide = new Guide("how-to/from-metallb", terminal);
    await removeAll();
    await installMetalLb(address);
    await run("", `mkdir -p packages; cp ${PACKAGED_CHART} packages; ${guide.fileScript("values.yaml")}`);
    const [perSecond, seconds, seed] = [10, 3_600, 1];
    const client = new Program("client", `${labProgram("arrivals")} ${address} 80 ${perSecond} ${seconds} ${seed}`);
    const seen = await guide.followAll();
    await kubectl(`wait pod --all --namespace metallb-system --for delete ${TIMEOUT}`);
    await on("router", "ip neighbour flush dev switch");
    await calls(address, 50);
    const made = callsIn(await client.stop());
    const failed = made.length - countOf(made, "answered");
    return expect((await addressOf("web")) === address, `${seen}; ${failed} of ${made.length} requests failed`);
  },
};

export const GUIDE_CHECKS: readonly Check[] = [START_CHECK, fromMetalLb];
