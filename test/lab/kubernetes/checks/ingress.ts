/** Traefik behind Ananta, with one replica as in its chart. */
import { until } from "../../../kit/until.js";
import { type Call, callsIn, countOf } from "../../checks/calls.js";
import { expect, type Check } from "../../checks/check.js";
import { labProgram, on, Program } from "../../site/commands.js";
import { apply, kubectl, loadImage, TIMEOUT } from "../cluster.js";
import { buildTraefik, TRAEFIK_IMAGE } from "../images.js";
import { CLIENT } from "../network.js";
import { ALL_SERVICES, calls, HTTP, LOCAL, viaPods } from "../workloads.js";

const RESTARTS = 10;
const PAUSE = "--entryPoints.web.transport.lifeCycle.requestAcceptGraceTimeout=5s";
const WITH_GATE_AND_NO_PAUSE = [
  { op: "add", path: "/spec/template/spec/readinessGates", value: [{ conditionType: "ananta/in-force" }] },
  { op: "remove", path: "/spec/template/spec/containers/0/args" },
];

async function installTraefik(): Promise<void> {
  await buildTraefik();
  await loadImage("traefik");
  const kinds = "services,secrets,nodes,namespaces,configmaps,endpointslices,ingresses,ingressclasses";
  await kubectl(`create clusterrole traefik --verb get,list,watch --resource ${kinds}`);
  await kubectl("create clusterrolebinding traefik --clusterrole traefik --serviceaccount default:default");
  const flags = [
    "entryPoints.web.address=:8000",
    "entryPoints.traefik.address=:8080",
    "ping",
    "providers.kubernetesingress",
  ];
  const container = {
    name: "traefik",
    image: TRAEFIK_IMAGE,
    command: ["traefik", "--global.checkNewVersion=false", ...flags.map((flag) => `--${flag}`)],
    args: [PAUSE],
    ports: [{ name: "http", containerPort: 8_000 }],
    resources: { requests: { cpu: "300m" } },
    readinessProbe: {
      httpGet: { port: 8_080, path: "/ping" },
      initialDelaySeconds: 2,
      failureThreshold: 1,
      timeoutSeconds: 2,
    },
  };
  const labels = { app: "traefik" };
  const spec = {
    strategy: { rollingUpdate: { maxSurge: 1, maxUnavailable: 0 } },
    selector: { matchLabels: labels },
    template: { metadata: { labels }, spec: { containers: [container] } },
  };
  await apply(
    { apiVersion: "apps/v1", kind: "Deployment", metadata: { name: "traefik" }, spec },
    { apiVersion: "v1", kind: "Service", metadata: { name: "web" }, spec: { selector: { app: "web" }, ports: [HTTP] } },
  );
  await kubectl("create ingress web --rule '/*=web:80'");
}

const rolledOut = (): Promise<string> => kubectl(`rollout status deployment traefik ${TIMEOUT}`);

/** Replaces the pod, and waits for the end of the former one. */
async function restart(variable: string): Promise<void> {
  await kubectl(`set env deployment traefik ${variable}`);
  await rolledOut();
  const count = async (): Promise<number> =>
    (await kubectl("get pods -l app=traefik -o name")).trim().split("\n").length;
  await until("the end of the old pod", async () => (await count()) === 1);
}

/** Returns the calls to each address during some restarts. */
async function callsDuring(restarts: number, addresses: readonly string[]): Promise<readonly (readonly Call[])[]> {
  const [perSecond, seconds, seed] = [50, 3_600, 1];
  const clients = addresses.map(
    (to) => new Program("client", `${labProgram("arrivals")} ${to} 80 ${perSecond} ${seconds} ${seed}`),
  );
  for (let round = 0; round < restarts; round++) await restart(`ROUND=${round}`);
  return Promise.all(clients.map(async (client) => callsIn(await client.stop())));
}

function summaryOf(made: readonly Call[], at: number): string {
  const refused = countOf(made, "refused");
  const unopened = made.filter(({ handshakeMs }) => handshakeMs === null).length - refused;
  const unanswered = made.length - countOf(made, "answered") - refused - unopened;
  return `${ALL_SERVICES[at]?.backends ?? ""}: ${made.length} connections, ${refused} refused, ${unopened} did not open, ${unanswered} unanswered`;
}

export const INGRESS_CHECK: Check = {
  title: `Traefik serves an Ingress, sees the client's address, and refuses no connection in ${RESTARTS} restarts`,
  onlyWithAll: "takes long",
  usesUpSite: true,
  run: async () => {
    await installTraefik();
    const addresses = await Promise.all(ALL_SERVICES.map((kind) => kind.expose(kind.backends, "traefik", LOCAL)));
    for (const address of addresses) {
      await until("the Ingress", () => calls(address, 20));
      const seen = await on("client", `curl -sSf -m 5 http://${address}/forwarded-for`);
      expect(seen.trim() === CLIENT, `Traefik sees ${seen}`);
    }
    const paused = await callsDuring(RESTARTS, addresses);
    const withPause = `With a pause, ${paused.map(summaryOf).join("; ")}`;
    expect(
      paused.every((made) => made.length > 1_000 && countOf(made, "answered") === made.length),
      withPause,
    );
    // This comes last: Traefik now leaves connections that it has accepted, and kube-proxy keeps their ports for it.
    await kubectl(`patch deployment traefik --type json -p '${JSON.stringify(WITH_GATE_AND_NO_PAUSE)}'`);
    await restart("ROUND=abrupt");
    const abrupt = await callsDuring(RESTARTS, addresses);
    // With nodes, a successor also needs kube-proxy and a health check, for which no gate waits.
    const ofPods = abrupt[ALL_SERVICES.indexOf(viaPods)] ?? [];
    const haveOpened = ofPods.length > 1_000 && ofPods.every(({ handshakeMs }) => handshakeMs !== null);
    return expect(haveOpened, `${withPause}. With the gate and no pause, ${abrupt.map(summaryOf).join("; ")}`);
  },
};
