/** The CA of the chart is replaced after the theft of a node. */
import { mkdirSync, writeFileSync } from "node:fs";
import { resolve } from "node:path";
import { until } from "../../../kit/until.js";
import { callsIn, countOf, whenFailed } from "../../checks/calls.js";
import { expect, type Check } from "../../checks/check.js";
import { labProgram, on, Program, shell } from "../../site/commands.js";
import { inFolder } from "../../site/plan.js";
import { inKeeper, NAMESPACE, podsOf, untilHealthy } from "../chart.js";
import { deleteNode, kubectl, startNode, switchOff, TIMEOUT } from "../cluster.js";
import { figures } from "../figures.js";
import { calls, viaPods } from "../workloads.js";
import { addThirdNode, kill, podOf } from "./changes.js";

const STOLEN = inFolder("stolen");
const PARTS = ["manager", "mux", "agent"];

/** Copies the keys of a node's pods, and forges an operator with the key of the CA. */
async function steal(node: string): Promise<void> {
  for (const part of PARTS) {
    mkdirSync(`${STOLEN}/${part}`, { recursive: true });
    const cat = `exec -n ${NAMESPACE} ${await podOf(part, node)} -- cat /run/ananta`;
    for (const file of ["node.crt", "node.key"])
      writeFileSync(`${STOLEN}/${part}/${file}`, await kubectl(`${cat}/${file}`));
  }
  for (const [file, key] of Object.entries({ "ca.crt": "certificate", "ca.key": "key" })) {
    const text = await kubectl(`get secret -n ${NAMESPACE} ananta-authority -o jsonpath={.data.${key}}`);
    writeFileSync(`${STOLEN}/${file}`, atob(text), { mode: 0o600 });
  }
  const cli = `${process.execPath} ${resolve("dist/cli/main.js")}`;
  await shell(`${cli} certs create operator/thief --ca '${STOLEN}' --out '${STOLEN}/forged'`);
}

const managerAddresses = async (): Promise<readonly string[]> =>
  (await podsOf("manager")).flatMap(({ status }) => status.podIP ?? []);

/** Tries all keys at the API and at Raft of each Manager. Returns those that one has not refused. */
async function acceptedKeys(): Promise<string> {
  const script = `for at in ${(await managerAddresses()).join(" ")}; do for port in 7400 7100; do
    for name in ${PARTS.join(" ")} forged; do
      answer=$(curl -sik -m 5 --cert '${STOLEN}'/$name/node.crt --key '${STOLEN}'/$name/node.key \
        https://$at:$port/v1/vips) || continue
      echo "$answer" | grep -q refuses || echo $name
    done; done; done | sort -u | xargs`;
  return (await on("node1", script)).trim();
}

async function expectAccepted(names: string): Promise<void> {
  const accepted = await acceptedKeys();
  expect(accepted === names, `the Managers accept "${accepted}" instead of "${names}"`);
}

export const ROTATION_CHECK: Check = {
  title: "the CA is rotated under load after a theft: the stolen keys open nothing, and a node that was off returns",
  usesUpSite: true,
  run: async () => {
    await kubectl("delete pod web-2a caller-2a");
    const [address] = await Promise.all([viaPods.expose("rotation", "web"), addThirdNode()]);
    await steal("node2");
    await expectAccepted("agent forged manager mux");
    await kubectl("cordon node3");
    await deleteNode(2);
    await until("the revocation", async () => (await acceptedKeys()) === "forged");
    await until("all Managers on node1", async () =>
      (await podsOf("manager")).every(({ spec }) => spec.nodeName === "node1"),
    );
    await untilHealthy();
    await switchOff(3);
    await kubectl(`wait node node3 --for condition=Ready=Unknown ${TIMEOUT}`);
    await until("100 connections in a row", () => calls(address, 100));

    const load = new Program("client", `${labProgram("arrivals")} ${address} 80 100 3600 1`);
    const forged = `--cert '${STOLEN}/forged/node.crt' --key '${STOLEN}/forged/node.key'`;
    const [manager] = await managerAddresses();
    const watch = new Program("node1", `curl -sNk ${forged} 'https://${manager}:7400/v1/vips?watch=true'`);
    await until("the load and the thief's watch", () => load.output !== "" && watch.output.includes("rotation"));
    expect(!watch.hasEnded, watch.output);
    const startMs = performance.now();
    const output = await inKeeper("ananta-kubernetes ca rotate 2>&1 || true");
    const seconds = Math.round((performance.now() - startMs) / 1_000);
    for (const line of ["node/node1 has the new CA", "key of the MUXes rotated", "node node3 is off", "exit code 3"])
      expect(output.includes(line), output);
    expect(watch.hasEnded, "the thief's watch goes on");
    await expectAccepted("");

    await startNode(3);
    await until("the return of node3", () => inKeeper("ananta-kubernetes ca show"));
    let isRestarting = true;
    const restart = kill(await podOf("manager", "node1")).finally(() => (isRestarting = false));
    while (isRestarting) await expectAccepted("");
    await restart;
    await expectAccepted("");
    await untilHealthy();
    await calls(await viaPods.expose("later", "web"), 20);
    const made = callsIn(await load.stop());
    const failed = (figures.rotationFailedRequests = made.length - countOf(made, "answered"));
    expect(failed === 0, `${failed} of ${made.length} failed: ${whenFailed(made)}`);
    return expect(made.length > 1_000, `all ${made.length} were answered; it took ${seconds} s`);
  },
};
