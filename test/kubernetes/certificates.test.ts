/** Pods of the chart get their certificates from the site operator, and nobody else does. */
import { X509Certificate } from "node:crypto";
import { expect, test } from "vitest";
import { publicKeyOf, REQUESTS, type SigningRequest } from "../../kubernetes/pods/certificate-request.js";
import { identityOf, serverNameOf } from "../../kubernetes/pods/identities.js";
import { NODES } from "../../kubernetes/pods/resources.js";
import { SIGNED_BY } from "../../kubernetes/pods/trust.js";
import { identityPath } from "../../lib/core/identity.js";
import { newKey } from "../../lib/tls/key-proof.js";
import { author, siteOperatorScene } from "./site-operator-scene.js";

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

test("the site operator certifies the key of a pod, with the CA that a later site operator has, too", async () => {
  const { run, issuerOf, siteOperator, startSiteOperator, trust } = await siteOperatorScene();
  const key = newKey();
  const certificate = new X509Certificate(await run(issuerOf(author("ananta:ananta-agent"))(key)));
  expect(certificate.subjectAltName).toBe("URI:spiffe://kubernetes/host/node1");
  expect(certificate.publicKey.export({ type: "spki", format: "der" })).toEqual(publicKeyOf(key));
  siteOperator.abort();
  await startSiteOperator();
  expect(certificate.verify(new X509Certificate(trust().ca).publicKey)).toBe(true);
});

test("a node that is named like the hashed name of an older one gets no certificate", async () => {
  const { run, issuerOf, server } = await siteOperatorScene();
  const names = ["a.example.com", serverNameOf("a.example.com")];
  for (const [at, name] of names.entries())
    server.create(NODES, { metadata: { name, uid: `uid-${name}`, creationTimestamp: `202${at}` } });
  const issue = (node?: string) => run(issuerOf(author("ananta:ananta-agent", "some-pod", node))(newKey()));
  await issue(names[0]);
  await expect(issue(names[1])).rejects.toThrow(`node a.example.com has the name ${names[1]} in the site`);
});

test("a pod that cannot be annotated gets its certificate, and its annotation from a later keeper", async () => {
  const { server, namespace, advancing, startPod, siteOperator, startSiteOperator } = await siteOperatorScene();
  const marks = () => server.all(namespace.pathOf("pods")).map(({ metadata }) => metadata.annotations?.[SIGNED_BY]);
  server.breakDown((path) => path.includes("/pods/"));
  const { clusterId } = await startPod("node1");
  siteOperator.abort();
  expect(marks()).toEqual([undefined]);
  server.breakDown(() => false);
  await startSiteOperator();
  await advancing(() => expect(marks()).toEqual([clusterId]));
});

test("a request of a wrong account is denied", async () => {
  const { run, issuerOf, server } = await siteOperatorScene();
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
  const { advancing, server } = await siteOperatorScene();
  const approved = { type: "Approved" };
  const request = { metadata: {}, spec: { ...pod, request: btoa("no PEM") }, status: { conditions: [approved] } };
  server.create(REQUESTS, request);
  await advancing(() => expect(server.all<SigningRequest>(REQUESTS)[0]!.status?.conditions).toHaveLength(2));
  const { status } = server.all<SigningRequest>(REQUESTS)[0]!;
  expect(status).toMatchObject({ conditions: [approved, { type: "Failed", message }] });
  expect(status?.certificate).toBeUndefined();
});

test("a pod keeps its certificate over a restart, and renews it after half of its life", async () => {
  const { world, env, server, advancing, startPod } = await siteOperatorScene();
  const startMs = env.clock.wallMs();
  const pod = await startPod("node1");
  const validTo = (): string => pod.certificate().validTo;
  pod.stop();
  const firstValidTo = validTo();
  await pod.start();
  const issueMs = env.clock.wallMs() - startMs;
  // It is valid for 250 s before its issue and 1,000 s after it, so half of its life is over after 375 s.
  await world.advance(373_000 - issueMs);
  expect(server.all(REQUESTS)).toHaveLength(1);
  await world.advance(7_000 + issueMs); // the loop looks every 5 s
  await advancing(() => expect(validTo()).not.toBe(firstValidTo));
});
