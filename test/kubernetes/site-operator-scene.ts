/** A site operator that signs, and pods that ask it, on virtual time. */
import { X509Certificate } from "node:crypto";
import { setMaxListeners } from "node:events";
import { mkdtempSync, readFileSync } from "node:fs";
import { rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { expect, onTestFinished, vi } from "vitest";
import type { KubernetesApi } from "../../kubernetes/api/api.js";
import { Reflector } from "../../kubernetes/api/reflector.js";
import { ClusterCa } from "../../kubernetes/pods/cluster-ca.js";
import { siteOperatorAsIssuer, REQUESTS, type SigningRequest } from "../../kubernetes/pods/certificate-request.js";
import { type Author, signerOf } from "../../kubernetes/pods/identities.js";
import { labelsOf, Namespace, type WithData } from "../../kubernetes/pods/namespace.js";
import { keepCertificate } from "../../kubernetes/pods/pod-certificate.js";
import { NODES, readNode } from "../../kubernetes/pods/resources.js";
import { signRequests } from "../../kubernetes/pods/signer.js";
import { readTrust } from "../../kubernetes/pods/trust.js";
import type { PeerRule } from "../../lib/tls/peer-rule.js";
import { eventually } from "../kit/until.js";
import { testSeed, VirtualWorld } from "../kit/virtual-world.js";
import { FakeApi } from "./fake-api.js";

export const author = (account: string, pod = "some-pod", node = "node1"): Author => ({
  username: `system:serviceaccount:${account}`,
  extra: {
    "authentication.kubernetes.io/pod-name": [pod],
    "authentication.kubernetes.io/node-name": [node],
    "authentication.kubernetes.io/node-uid": [`uid-${node}`],
  },
});

function lifetime(): AbortController {
  const end = new AbortController();
  setMaxListeners(0, end.signal);
  onTestFinished(() => end.abort());
  return end;
}

export async function siteOperatorScene(server = new FakeApi()) {
  const world = new VirtualWorld({ seed: testSeed("keeper") });
  const env = world.env("keeper");
  const client = server.client(env.clock);
  /** Keys and files are made outside virtual time, which therefore passes in small steps. */
  const advancing = <Result>(read: () => Result, stepMs = 50): Promise<Result> =>
    eventually(() => world.advance(stepMs).then(read));
  const run = <Result>(work: Promise<Result>, stepMs?: number): Promise<Result> => {
    const ended = vi.fn();
    work.then(ended, ended);
    return advancing(() => expect(ended).toHaveBeenCalled(), stepMs).then(() => work);
  };
  /** As the real server does, it writes the author into each request. */
  const apiOf = (pod: Author): KubernetesApi => ({
    ...client,
    request: (method, path, body) => {
      const { spec } = (body ?? {}) as Partial<SigningRequest>;
      const signed = method === "POST" && path === REQUESTS ? { ...body, spec: { ...spec, ...pod } } : body;
      return client.request(method, path.replace(/\/approval$/, "/status"), signed);
    },
  });
  const namespace = new Namespace(apiOf({}), "ananta");
  const issuerOf = (pod: Author) => siteOperatorAsIssuer(env, apiOf(pod), signerOf("ananta"), "pod", lifetime().signal);

  let latest: ClusterCa;
  const startSiteOperator = async (): Promise<AbortController> => {
    const end = lifetime();
    const changed = (): void => clusterCa.nodesChanged();
    const nodes = new Reflector(env, client, { path: NODES, read: readNode, changed });
    const clusterCa = new ClusterCa(env, { namespace, certificateSeconds: 1_000, nodes: nodes.items });
    latest = clusterCa;
    await run(new Promise<void>((listed) => void nodes.run(end.signal, listed)));
    await run(new Promise<void>((published) => void clusterCa.run(end.signal, published)));
    void signRequests({ env, namespace, clusterCa, nodes: nodes.items }, end.signal, () => undefined);
    return end;
  };

  const startPod = async (nodeName: string) => {
    const name = `agent-${nodeName}`;
    server.create(namespace.pathOf("pods"), { metadata: { name, labels: labelsOf("agent") }, spec: { nodeName } });
    const folder = mkdtempSync(join(tmpdir(), "ananta-pod-"));
    onTestFinished(() => rm(folder, { recursive: true, maxRetries: 5 }));
    const issue = issuerOf(author("ananta:ananta-agent", name, nodeName));
    let end = lifetime();
    /** All rules since the container's start. */
    const rules: PeerRule[] = [];
    const fail = vi.fn();
    const start = (stepMs?: number): Promise<string> => {
      end = lifetime();
      rules.length = 0;
      const enforce = (rule: PeerRule): void => void rules.push(rule);
      return run(keepCertificate(env, { namespace, folder, issue, enforce, fail }, end.signal), stepMs);
    };
    return {
      clusterId: await start(),
      start,
      stop: () => end.abort(),
      rules,
      fail,
      refusal: (peer: X509Certificate) => rules.at(-1)!(peer),
      certificate: () => new X509Certificate(readFileSync(join(folder, "node.crt"))),
    };
  };

  const status = { conditions: [{ type: "Ready", status: "True" }] };
  for (const name of ["node1", "node2"]) server.create(NODES, { metadata: { name, uid: `uid-${name}` }, status });
  const trust = () => readTrust(server.all<WithData>(namespace.pathOf("configmaps"))[0]?.data)!;
  const siteOperator = await startSiteOperator();
  const clusterCa = (): ClusterCa => latest;
  return {
    world,
    env,
    server,
    namespace,
    advancing,
    run,
    issuerOf,
    siteOperator,
    startSiteOperator,
    startPod,
    trust,
    clusterCa,
  };
}
