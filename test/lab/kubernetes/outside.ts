/** Servers outside the cluster that pods call, and the EgressAddresses with which they do. */
import { resolve } from "node:path";
import { until } from "../../kit/until.js";
import { on, Program } from "../site/commands.js";
import { apply, kubectl, TIMEOUT } from "./cluster.js";
import { CLIENT } from "./network.js";

export const OUTSIDE_PORT = 8_000;
export const OUTSIDE = `${CLIENT}:${OUTSIDE_PORT}`;

/** Starts test/lab/programs/outside-server.ts on the client, until the end of the check. */
export async function outsideServer(ports: readonly number[] = [OUTSIDE_PORT]): Promise<Program> {
  const program = resolve("dist/test/lab/programs/outside-server.js");
  const server = new Program("client", `${process.execPath} ${program} ${ports.join(" ")}`);
  await until("the server outside", () => on("client", `ss -Hltn sport = ${ports.at(-1)} | grep -q .`));
  return server;
}

/** Selects pods of one namespace. Returns the first address once it is in force. */
export async function egressAddress(namespace: string, spec: object = {}): Promise<string> {
  const namespaceSelector = { matchLabels: { "kubernetes.io/metadata.name": namespace } };
  await apply({
    apiVersion: "ananta.dev/v1alpha1",
    kind: "EgressAddress",
    metadata: { name: namespace },
    spec: { namespaceSelector, ...spec },
  });
  return kubectl(`wait egressaddress ${namespace} --for condition=Ready ${TIMEOUT} -o jsonpath={.status.addresses[0]}`);
}
