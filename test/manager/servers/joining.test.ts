/** Servers join a site with tokens, and its voters follow. */
import { describe, expect, test } from "vitest";
import { cluster, enrolment, servers } from "../../../lib/client/methods.js";
import { AnantaError } from "../../../lib/core/errors.js";
import { parseToken } from "../../../lib/core/join-token.js";
import { proofOf } from "../../../lib/tls/key-proof.js";
import { createStateMachine } from "../../../manager/state/index.js";
import { JoinedSite, PIN } from "./joined-site.js";

test("the voters grow from one to three to five, and a sixth server runs no Manager", async () => {
  const site = await new JoinedSite("growth").found();
  const seen: string[] = [];
  for (let n = 2; n <= 6; n++) {
    await site.add(n);
    seen.push(site.members);
  }
  expect(seen).toEqual(["1 (2)", "1 2 3", "1 2 3 (4)", "1 2 3 4 5", "1 2 3 4 5"]);
  expect(await site.join(6)).toMatchObject({ server: { nodeId: 0 }, authorityKey: "" });
  expect(await site.join(5)).toMatchObject({ server: { nodeId: 5 }, authorityKey: "its key", setup: "choices" });
  expect(site.failures).toEqual([]);
});

test("a server that joined and never started gets no vote, and keeps no other from getting one", async () => {
  const site = await new JoinedSite("abandoned").found(2);
  await site.join(3);
  await site.world.advance(2_000);
  expect(site.members).toBe("1 (2) (3)");
  await site.add(4);
  expect(site.members).toBe("1 2 (3) 4");
});

test("a learner takes the vote of a voter that is silent for half a minute", async () => {
  const site = await new JoinedSite("silent").found(4);
  site.kill(3);
  await site.world.advance(25_000);
  expect(site.members).toBe("1 2 3 (4)");
  await site.world.advance(10_000);
  expect(site.members).toBe("1 2 (3) 4");
});

test("the founder, whose folder has no name, gets back a vote that it has lost", async () => {
  const site = await new JoinedSite("founder").found(4);
  site.kill(1);
  await site.world.advance(65_000);
  expect(site.members).toBe("(1) 2 3 4");
  await site.start(1);
  site.kill([2, 3, 4].find((n) => n !== site.leader)!);
  await site.world.advance(35_000);
  expect(site.members).toMatch(/^1 .*\(\d\)/);
});

test("joins at the same moment get different node ids, and share the uses of their token", async () => {
  const site = await new JoinedSite("at once").found();
  await site.token("000002", { usesMax: 2 });
  const asked = [2, 3, 4].map((n) => site.ask(enrolment.join, site.joinRequest(n, { tokenId: "000002" })));
  const outcomes = await site.world.run(Promise.allSettled(asked));
  const told = outcomes.map((one) =>
    one.status === "fulfilled" ? String(one.value.server!.nodeId) : AnantaError.from(one.reason).code,
  );
  expect(told.sort()).toEqual(["2", "3", "PERMISSION_DENIED"]);
});

test.each([0, 1, 2, 3, 4, 6, 9])("a join whose leader dies after %i ms is made once", async (ms) => {
  const site = await new JoinedSite(`dying ${ms}`).found(3);
  await site.token("000001", { usesMax: 1 });
  const asked = site.ask(enrolment.join, site.joinRequest(4, { tokenId: "000001" }));
  await site.world.advance(ms);
  site.kill(site.leader!);
  expect((await site.world.run(asked)).server).toMatchObject({ name: "web4", nodeId: 4 });
  await site.world.advance(2_000);
  expect(site.members).toBe("1 2 3 (4)");
  expect((await site.call(servers.listTokens, {})).tokens[1]).toMatchObject({ uses: 1, state: "used" });
});

test("an operator joins only with a token that names the role, and may share its address with a server", async () => {
  const site = await new JoinedSite("operator").found();
  await expect(site.join(2, { roles: ["operator"] })).rejects.toMatchObject({ code: "PERMISSION_DENIED" });
  await site.token("000001", { roles: ["operator"], usesMax: 1 });
  const joined = { server: { nodeId: 0 }, certificates: [{ role: "operator" }], authorityKey: "" };
  expect(await site.join(2, { tokenId: "000001" })).toMatchObject(joined);
  expect(await site.join(2, { tokenId: "000001" })).toMatchObject(joined); // a second replica with the same key
  await site.join(3, { roles: ["host"], address: "10.0.0.2" });
  await expect(site.join(4, { address: "10.0.0.2" })).rejects.toMatchObject({ code: "ALREADY_EXISTS" });
});

test("a dry run and a refused join write nothing to the log", async () => {
  const site = await new JoinedSite("nothing").found();
  const before = site.managers.get(1)!.raftStatus().lastIndex;
  expect(await site.join(2, { dryRun: true })).toMatchObject({
    server: { nodeId: 2 },
    certificates: [],
    authorityKey: "",
  });
  await expect(site.join(2, { tokenSecret: "wrong" })).rejects.toMatchObject({ code: "PERMISSION_DENIED" });
  expect(site.managers.get(1)!.raftStatus().lastIndex).toBe(before);
});

test("a token without the role manager gives no Manager and no key of the CA", async () => {
  const site = await new JoinedSite("roles").found();
  await site.token("000003", { roles: ["host", "mux"] });
  const answer = await site.join(2, { tokenId: "000003" });
  expect(answer).toMatchObject({ server: { roles: ["mux", "host"], nodeId: 0 }, authorityKey: "" });
  await expect(site.join(2, { roles: ["manager"] })).rejects.toMatchObject({ code: "FAILED_PRECONDITION" });
});

describe("a renewal", () => {
  test("needs no majority, and never returns the key of the CA", async () => {
    const site = await new JoinedSite("renew").found(2);
    site.kill(1);
    await site.world.advance(10_000);
    const answer = await site.call(enrolment.renew, { proof: proofOf(site.keyOf(2), "renew", PIN) });
    expect(answer.certificates.map(({ pem }) => pem)).toContain("mux/web2");
    expect(answer.authorityKey).toBe("");
  });

  test("needs a proof by the registered key, for this purpose and this site", async () => {
    const site = await new JoinedSite("proofs").found();
    const { publicKey } = proofOf(site.keyOf(1), "renew", PIN);
    for (const proof of [
      { ...proofOf(site.keyOf(2), "renew", PIN), publicKey },
      proofOf(site.keyOf(1), "join", PIN),
      proofOf(site.keyOf(1), "renew", "cd".repeat(16)),
    ])
      await expect(site.call(enrolment.renew, { proof })).rejects.toMatchObject({ code: "UNAUTHENTICATED" });
  });
});

test("a server whose replica an operator has removed gets a new node id when it joins again", async () => {
  const site = await new JoinedSite("retired").found(3);
  site.kill(3);
  await site.call(cluster.removeReplica, { nodeId: 3 });
  await site.world.advance(2_000);
  expect(site.members).toBe("1 (2)");
  expect((await site.join(3, { tokenSecret: "none" })).server!.nodeId).toBe(4);
});

test("a snapshot has servers and tokens, and neither a secret nor the key of the CA", async () => {
  const site = await new JoinedSite("snapshot").found(2);
  const { secret } = parseToken(/ananta join 10\.0\.0\.1 (\S+)/.exec(await site.ananta("token create"))![1]!);
  const { state } = site.managers.get(1)!;
  const chunks = [...state.snapshot()];
  const restored = createStateMachine();
  restored.restore(chunks, state.appliedIndex);
  expect(restored.servers.all()).toEqual(state.servers.all());
  expect(restored.servers.tokens()).toHaveLength(2);
  expect(restored.digest()).toBe(state.digest());
  expect(Buffer.concat(chunks).toString()).not.toMatch(new RegExp(`${secret}|its key`));
});

test("ananta token makes, lists and revokes tokens, and the history has it", async () => {
  const site = await new JoinedSite("tokens").found();
  const made = JSON.parse(await site.ananta("token create --roles host --uses 2 --life 1h -o json")) as {
    token: string;
  };
  const { id, secret, pin } = parseToken(made.token);
  expect(pin).toBe(PIN);
  await site.join(2, { tokenId: id, tokenSecret: secret });
  expect(await site.ananta("token list")).toMatch(new RegExp(`${id} +host +1 of 2 +2030-01-01T01:00:\\S+ +valid`));
  expect(await site.ananta(`token revoke ${made.token}`)).toBe(`token/${id} revoked\n`);
  expect(await site.ananta("token list")).toMatch(new RegExp(`${id} .* revoked`));
  expect(await site.ananta("history")).toMatch(
    new RegExp(`revoked .*token/${id}.*\n.*server/web2 +joined .*server/web2`),
  );
});
