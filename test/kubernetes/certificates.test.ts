/** Pods of the chart get their certificates from the keeper, and nobody else does. */
import { X509Certificate } from "node:crypto";
import { mkdtempSync, readFileSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { expect, onTestFinished, test, vi } from "vitest";
import type { KubernetesApi } from "../../kubernetes/api/api.js";
import { Authority } from "../../kubernetes/pods/authority.js";
import { keepCertificate, keeperAsIssuer, newKey, publicKeyOf } from "../../kubernetes/pods/certificate-request.js";
import { REQUESTS, type SigningRequest } from "../../kubernetes/pods/certificate-request.js";
import { type Author, identityOf, serverNameOf, signerOf } from "../../kubernetes/pods/identities.js";
import { identityPath } from "../../lib/core/identity.js";
import { eventually } from "../kit/until.js";
import { testSeed, VirtualWorld } from "../kit/virtual-world.js";
import { FakeApi } from "./fake-api.js";

const OPTIONS = { namespace: "ananta", certificateSeconds: 1_000 };

const author = (account: string, pod = "some-pod", node = "node1"): Author => ({
  username: `system:serviceaccount:${account}`,
  extra: { "authentication.kubernetes.io/pod-name": [pod], "authentication.kubernetes.io/node-name": [node] },
});

test.each([
  ["host/node1", author("ananta:ananta-agent")],
  ["mux/node2", author("ananta:ananta-mux", "ananta-manager-0", "node2")],
  ["manager/3", author("ananta:ananta-manager", "ananta-manager-2")],
  ["operator/controller", author("ananta:ananta-controller")],
])("a pod gets the identity %s from its account, its name and its node", (path, pod) => {
  expect(identityPath(identityOf(pod, "ananta")!)).toBe(path);
});

test.each([
  ["another account of the namespace", author("ananta:default")],
  ["the same account of another namespace", author("shop:ananta-agent")],
  ["an account whose name only begins like ours", author("ananta:ananta-agent-2")],
  ["a pod with the Managers' account and another name", author("ananta:ananta-manager", "ananta-manager-0-x")],
  ["a token that is bound to no node", { username: "system:serviceaccount:ananta:ananta-controller" }],
  ["a person", { ...author(""), username: "admin" }],
])("%s gets no identity", (_, stranger) => {
  expect(identityOf(stranger, "ananta")).toBeNull();
});

test("nodes with dots or long names get valid names that differ", () => {
  const names = ["a.b", "a-b", `${"x".repeat(70)}1`, `${"x".repeat(70)}2`].map(serverNameOf);
  expect(new Set(names).size).toBe(4);
  for (const name of names) expect(name).toMatch(/^[a-z0-9-]{1,63}$/);
});

/** A keeper that signs, on virtual time. */
async function startKeeper() {
  const world = new VirtualWorld({ seed: testSeed("keeper") });
  const env = world.env("keeper");
  const server = new FakeApi();
  const client = server.client(env.clock);
  const end = new AbortController();
  onTestFinished(() => end.abort());
  /** Keys and files are made outside virtual time, which therefore passes in small steps. */
  const advancing = <Result>(read: () => Result): Promise<Result> => eventually(() => world.advance(10).then(read));
  const run = <Result>(work: Promise<Result>): Promise<Result> => {
    const ended = vi.fn();
    work.then(ended, ended);
    return advancing(() => expect(ended).toHaveBeenCalled()).then(() => work);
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
  const open = (): Promise<Authority> => run(Authority.open(env, apiOf({}), OPTIONS));
  const authority = await open();
  void authority.sign(end.signal, () => undefined);
  const issuerOf = (pod: Author) => keeperAsIssuer(env, apiOf(pod), signerOf("ananta"), "pod", end.signal);
  return { world, env, server, signal: end.signal, advancing, run, open, issuerOf };
}

const certificatesIn = (pem: string): readonly X509Certificate[] =>
  pem.split(/(?=-----BEGIN)/).map((one) => new X509Certificate(one));

test("the keeper certifies the key of a pod, with the authority that a later keeper has, too", async () => {
  const { run, open, issuerOf } = await startKeeper();
  const key = newKey();
  const [certificate] = certificatesIn(await run(issuerOf(author("ananta:ananta-agent"))(key)));
  expect(certificate!.subjectAltName).toBe("URI:spiffe://kubernetes/host/node1");
  expect(certificate!.publicKey.export({ type: "spki", format: "der" })).toEqual(publicKeyOf(key));
  const identity = identityOf(author("ananta:ananta-mux"), "ananta")!;
  const [, authority] = certificatesIn(await (await open()).issue(identity, publicKeyOf(key)));
  expect(certificate!.verify(authority!.publicKey)).toBe(true);
});

test("a request of a wrong account is denied", async () => {
  const { run, issuerOf, server } = await startKeeper();
  await expect(run(issuerOf(author("shop:ananta-agent"))(newKey()))).rejects.toMatchObject({
    code: "PERMISSION_DENIED",
    message: "system:serviceaccount:shop:ananta-agent is not a pod of this site",
  });
  expect(server.all<SigningRequest>(REQUESTS).map(({ status }) => status)).toEqual([
    { conditions: [expect.objectContaining({ type: "Denied" })] },
  ]);
});

test.each([
  ["of a wrong account", author("ananta:default"), "system:serviceaccount:ananta:default is not a pod of this site"],
  ["without a usable key", author("ananta:ananta-agent"), "the key is not one of ECDSA on P-256"],
])("a request %s fails, also if somebody has approved it", async (_, pod, message) => {
  const { advancing, server } = await startKeeper();
  const approved = { type: "Approved" };
  const request = { metadata: {}, spec: { ...pod, request: btoa("no PEM") }, status: { conditions: [approved] } };
  server.create(REQUESTS, request);
  await advancing(() => expect(server.all<SigningRequest>(REQUESTS)[0]!.status?.conditions).toHaveLength(2));
  const { status } = server.all<SigningRequest>(REQUESTS)[0]!;
  expect(status).toMatchObject({ conditions: [approved, { type: "Failed", message }] });
  expect(status?.certificate).toBeUndefined();
});

test("a pod keeps its certificate over a restart, and renews it after half of its life", async () => {
  const { world, env, server, signal, advancing, run, issuerOf } = await startKeeper();
  const folder = mkdtempSync(join(tmpdir(), "ananta-pod-"));
  onTestFinished(() => rmSync(folder, { recursive: true }));
  const issuer = issuerOf(author("ananta:ananta-agent"));
  const validTo = (): string => new X509Certificate(readFileSync(join(folder, "node.crt"))).validTo;
  const startMs = env.clock.wallMs();
  const first = new AbortController();
  await run(keepCertificate(env, folder, issuer, first.signal));
  first.abort();
  const firstValidTo = validTo();
  await run(keepCertificate(env, folder, issuer, signal));
  const issueMs = env.clock.wallMs() - startMs;
  // It is valid for 250 s before its issue and 1,000 s after it, so half of its life is over after 375 s.
  await world.advance(373_000 - issueMs);
  expect(server.all(REQUESTS)).toHaveLength(1);
  await world.advance(2_000 + issueMs);
  await advancing(() => expect(validTo()).not.toBe(firstValidTo));
});
