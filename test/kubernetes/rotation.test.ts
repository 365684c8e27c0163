/** The CA of the chart is replaced, and the certificates of deleted nodes are revoked. */
import { Socket } from "node:net";
import { expect, onTestFinished, test, vi } from "vitest";
import { caCommand } from "../../kubernetes/pods/ca-command.js";
import { saveBackup } from "../../kubernetes/pods/managers/backups.js";
import { labelsOf } from "../../kubernetes/pods/namespace.js";
import { NODES } from "../../kubernetes/pods/resources.js";
import { MuxKeyRotation } from "../../kubernetes/pods/rotation.js";
import { ruleOf } from "../../kubernetes/pods/trust.js";
import { newKey } from "../../lib/tls/key-proof.js";
import { factsOf, generationOf, makeCa } from "../../lib/tls/ca.js";
import { applyPeerRule, setPeerRule } from "../../lib/tls/peer-rule.js";
import { FakeApi } from "./fake-api.js";
import { author, siteOperatorScene } from "./site-operator-scene.js";

const SECRETS = "/api/v1/namespaces/ananta/secrets";
const SECRET = `${SECRETS}/ananta-authority`;
const MAP = "/api/v1/namespaces/ananta/configmaps/ananta-trust";

async function twoPods(server?: FakeApi) {
  const scene = await siteOperatorScene(server);
  const [one, two] = [await scene.startPod("node1"), await scene.startPod("node2")];
  const follows = (generation: number) =>
    scene.advancing(() => expect(generationOf(one.certificate())).toBe(generation));
  const lines: string[] = [];
  const print = (line: string): void => void lines.push(line);
  const context = { clock: scene.env.clock, namespace: scene.namespace, print, warn: print };
  const ca = (verb: string, level = 9) => caCommand({ ...context, featureLevel: () => Promise.resolve(level) }, [verb]);
  return { ...scene, one, two, follows, lines, ca };
}

test("a site of release 0.3.0 keeps its id over rotations, and pods get new keys", async () => {
  const server = new FakeApi();
  const { certificate, key } = await makeCa("kubernetes", 1_600_000_000_000);
  const data = { certificate: btoa(certificate), key: btoa(key) };
  server.create(SECRETS, { metadata: { name: "ananta-authority" }, data });
  const { one, follows, trust } = await twoPods(server);
  for (const generation of [2, 3]) {
    const former = one.certificate();
    server.delete(SECRET);
    await follows(generation);
    expect(one.refusal(former)).toBe("the site has replaced the CA of host/node1");
    expect(one.refusal(one.certificate())).toBeNull();
    expect(one.certificate().publicKey.equals(former.publicKey)).toBe(false);
  }
  expect([one.clusterId, trust().clusterId]).toEqual([factsOf(certificate).pin, factsOf(certificate).pin]);
});

test("a container that has missed a rotation never accepts the former CA", async () => {
  const { server, two, follows } = await twoPods();
  const former = two.certificate();
  two.stop();
  server.delete(SECRET);
  await follows(2);
  await two.start();
  expect(two.rules.map((rule) => rule(former))).toEqual(["the site has replaced the CA of host/node2"]);
  expect(generationOf(two.certificate())).toBe(2);
});

test("a container that restarts without the API server still refuses the former CA", async () => {
  const { server, one, follows } = await twoPods();
  const former = one.certificate();
  server.delete(SECRET);
  await follows(2);
  one.stop();
  server.breakDown();
  expect(await one.start(1_000)).toBe(one.clusterId);
  expect(one.refusal(former)).toMatch("has replaced the CA");
});

test("a former Secret that comes back is replaced", async () => {
  const { server, follows, siteOperator, startSiteOperator, trust } = await twoPods();
  const [former] = server.all(SECRETS);
  server.delete(SECRET);
  await follows(2);
  siteOperator.abort();
  server.delete(SECRET);
  server.create(SECRETS, former!);
  await startSiteOperator();
  expect(factsOf(trust().ca).generation).toBe(3);
});

test.each([
  ["deleted", (server: FakeApi) => server.delete(MAP)],
  ["damaged", (server: FakeApi) => server.patch(MAP, { data: { ca: "x" } })],
])("the next site operator writes a %s ConfigMap again, with the site's id", async (_, harm) => {
  const { server, follows, siteOperator, startSiteOperator, trust } = await twoPods();
  server.delete(SECRET);
  await follows(2);
  const before = trust();
  siteOperator.abort();
  harm(server);
  await startSiteOperator();
  expect(trust()).toEqual(before);
});

test.each([
  ["the backup has the site's id", true],
  ["else pods start again in a new site", false],
])("without Secret, ConfigMap and site operator: %s", async (_, hasBackup) => {
  const { server, namespace, run, advancing, one, siteOperator, startSiteOperator, trust } = await twoPods();
  const facts = { clusterId: one.clusterId, epoch: 1, index: 9, nextId: 4, savedAt: "" };
  if (hasBackup) await run(saveBackup(namespace, facts, Buffer.from("state")));
  const former = one.certificate();
  siteOperator.abort();
  for (const path of [SECRET, MAP]) server.delete(path);
  await startSiteOperator();
  await advancing(() => expect(one.refusal(former)).not.toBeNull());
  expect([trust().clusterId === one.clusterId, one.fail.mock.calls.length]).toEqual([hasBackup, hasBackup ? 0 : 1]);
});

test.each([
  ["is deleted", false, false],
  ["is deleted while no keeper runs", true, false],
  ["leaves its name to a new one", true, true],
])("a node that %s loses its certificates and connections, and gets no new ones", async (_, isAway, isReplaced) => {
  const { server, one, two, siteOperator, startSiteOperator, advancing, run, issuerOf, trust } = await twoPods();
  setPeerRule(ruleOf(trust()));
  onTestFinished(() => setPeerRule(() => null));
  const sockets = [one, two].map((pod) => {
    const socket = new Socket();
    expect(applyPeerRule(socket, pod.certificate())).toBeNull();
    return socket;
  });
  if (isAway) siteOperator.abort();
  server.delete(`${NODES}/node2`);
  if (isReplaced) server.create(NODES, { metadata: { name: "node2" } });
  if (isAway) await startSiteOperator();
  await advancing(() => expect(one.refusal(two.certificate())).toBe("the node of host/node2 was deleted"));
  setPeerRule(one.refusal);
  expect(sockets.map(({ destroyed }) => destroyed)).toEqual([false, true]);
  const issue = issuerOf(author("ananta:ananta-mux", "mux", "node2"));
  await expect(run(issue(newKey()))).rejects.toThrow("the pod's node was deleted");
});

test("the command shows its progress and names a node that is off; the key of the MUXes changes once", async () => {
  const { env, world, namespace, server, two, run, follows, trust, ca, lines } = await twoPods();
  two.stop();
  server.patch(`${NODES}/node2`, { status: { conditions: [] } });
  const rotation = ca("rotate");
  await follows(2);
  const changeAgain = vi.fn().mockRejectedValueOnce(new Error("no leader"));
  const muxKey = new MuxKeyRotation(env, namespace);
  const complete = () => run(muxKey.step(trust(), { client: { changeAgain }, epoch: 1, backUp: () => () => true }));
  await complete();
  await world.advance(10_000);
  await expect(complete()).rejects.toThrow("no leader");
  await complete();
  await complete();
  expect(changeAgain).toHaveBeenCalledTimes(2);
  expect(await run(rotation, 500)).toBe(3);
  expect(lines).toEqual([
    `CA rotated; its pin is ${factsOf(trust().ca).pin}`,
    "node/node1 has the new CA",
    "key of the MUXes rotated",
    "warning: node node2 is off, and follows by itself when it returns",
  ]);
  await two.start();
  expect(await run(ca("show"))).toBe(0);
});

test("the key of the MUXes changes again if the site is rebuilt before its backup", async () => {
  const { env, world, namespace, run, follows, trust, ca } = await twoPods();
  const rotation = ca("rotate");
  await follows(2);
  const changeAgain = vi.fn();
  const muxKey = new MuxKeyRotation(env, namespace);
  let isSaved = false;
  const after = async (epoch: number) => {
    await run(muxKey.step(trust(), { client: { changeAgain }, epoch, backUp: () => () => isSaved }));
    return { keys: changeAgain.mock.calls.length, isDone: trust().muxKeyOf === factsOf(trust().ca).pin };
  };
  await after(1);
  await world.advance(10_000);
  await after(1);
  expect(await after(1)).toEqual({ keys: 1, isDone: false });
  isSaved = true;
  expect(await after(2)).toEqual({ keys: 2, isDone: false });
  expect(await after(2)).toEqual({ keys: 2, isDone: true });
  expect(await after(3)).toEqual({ keys: 2, isDone: true });
  expect(await run(rotation, 500)).toBe(0);
});

test("the command changes nothing below level 9, beside the keeper pod of a deleted node, or with a typo", async () => {
  const { server, namespace, run, ca } = await twoPods();
  const before = server.all(SECRETS);
  expect(await ca("rotat")).toBe(2);
  await expect(run(ca("rotate", 8))).rejects.toThrow("run: ananta cluster upgrade");
  server.create(namespace.pathOf("pods"), { metadata: { labels: labelsOf("keeper") }, spec: { nodeName: "stolen" } });
  await expect(run(ca("rotate"))).rejects.toThrow("could read the new key");
  expect(server.all(SECRETS)).toEqual(before);
});

test("a keeper that cannot make the next CA says so until it has", async () => {
  const { server, advancing, follows, clusterCa } = await twoPods();
  server.forbiddenKinds.add("secrets");
  server.delete(SECRET);
  await advancing(() => expect(clusterCa().problem).toBe("cannot publish the CA: forbidden"));
  server.forbiddenKinds.clear();
  await follows(2);
  expect(clusterCa().problem).toBeNull();
});

test("a rotation that finds no keeper is completed by the next one", async () => {
  const { siteOperator, startSiteOperator, follows, run, ca, lines } = await twoPods();
  siteOperator.abort();
  await expect(run(ca("rotate"), 10_000)).rejects.toThrow("has not made the next CA yet");
  expect([await run(ca("show")), lines.at(-1)]).toEqual([3, expect.stringContaining("ananta-authority is missing")]);
  await startSiteOperator();
  await follows(2);
});
