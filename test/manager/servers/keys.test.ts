/** Rotations and credentials as the Managers keep them. `e2e/keys.test.ts` has real certificates. */
import { createPublicKey } from "node:crypto";
import { beforeEach, describe, expect, test } from "vitest";
import { enrolment, operator, servers, snat } from "../../../lib/client/methods.js";
import { type Identity, parseIdentity } from "../../../lib/core/identity.js";
import type { Method } from "../../../lib/runtime/env.js";
import { keyText, proofOf } from "../../../lib/tls/key-proof.js";
import { JoinedSite, newKey, PIN, pinOfGeneration } from "./joined-site.js";

let site: JoinedSite;
let callerCount = 0;
beforeEach(async () => {
  site = await new JoinedSite("keys").found(3);
});

const stateOf = (n: number) => site.managers.get(n)!.state;

/** Connects to the second Manager with a certificate of the first CA. */
function channelWith(path: string, key: string, more: Partial<Identity> = {}) {
  const identity = {
    ...parseIdentity(`spiffe://site/${path}`)!,
    key: keyText(createPublicKey(key)),
    generation: 1,
    ...more,
  };
  return site.world.env(`caller-${callerCount++}`, { identity }).network.connect("10.0.0.2:7400");
}

function callerWith(...certificate: Parameters<typeof channelWith>) {
  const channel = channelWith(...certificate);
  return <Request, Response>(method: Method<Request, Response>, request: Request): Promise<Response> =>
    site.world.run(channel.call(method, request, { deadlineMs: 5_000 }));
}

async function credential(identity: string, maker: ReturnType<typeof callerWith> = site.call.bind(site)) {
  const key = newKey();
  await maker(servers.createCredential, { identity, lifeSeconds: 600, proof: proofOf(key, "credential", PIN) });
  return callerWith(identity, key, { isCredential: true });
}

describe("a rotation of the CA", () => {
  test("is completed by the next leader, and a repeated request changes nothing", async () => {
    const keysAt = (n: number) => [...stateOf(n).muxItems()].find(({ kind }) => kind === "site");
    const before = keysAt(1);
    await site.call(servers.rotateAuthority, { pin: PIN });
    site.kill(site.leader!);
    await site.world.advance(6_000);
    const { authority } = await site.call(servers.rotateAuthority, { pin: PIN });
    expect(authority).toMatchObject({ generation: 2, hasFormerMuxKey: false, needToken: [] });
    expect(keysAt(site.leader!)).not.toEqual(before);
    expect(await site.ananta("history")).toMatch(/rotated .* key\/muxes.*\n.*rotated .* ca\/generation-2/);
  });

  test("after a theft is not spared by a routine one at the same time, and ends the tokens", async () => {
    await site.world.run(
      Promise.all([false, true].map((stolen) => site.ask(servers.rotateAuthority, { pin: PIN, stolen }))),
    );
    expect((await site.call(enrolment.getAuthority, {})).successors).toEqual([]);
    expect(await site.ananta("token list")).toContain("revoked");
  });

  test("waits for a removal, seals no key for that server, and names the server that is off", async () => {
    await site.join(4, { roles: ["host"] });
    expect(await site.ananta("server remove web3")).toContain("run: ananta ca rotate --stolen");
    site.kill(3);
    const said = await site.ananta("ca rotate --stolen");
    expect(said).toMatch(
      /web2 has the new CA\n.*key of the MUXes rotated\nwarning: server web4 trusts only a stolen CA/s,
    );
    expect(stateOf(1).servers.rotation!.sealedKeys).toHaveLength(2);
    expect(await site.ananta("ca rotate")).toContain("server web4 trusts only a stolen CA");
    expect(await site.ananta("status")).toContain("server web4 trusts only a stolen CA");
  });

  test("spares only the connections whose key the state gives their identity", async () => {
    await site.join(4, { roles: ["host"] });
    const own = callerWith("operator/web3", site.keyOf(3));
    const others = [
      callerWith("operator/web3", newKey()),
      callerWith("operator/web4", site.keyOf(4)),
      callerWith("manager/0", site.keyOf(4)),
      await credential("operator/anna"),
    ];
    await own(servers.rotateAuthority, { pin: PIN });
    await own(servers.listTokens, {});
    for (const other of others) await expect(other(servers.listTokens, {})).rejects.toThrow("has replaced the CA");
  });

  test("outlives a recovery", async () => {
    await site.ananta("ca rotate");
    const { rotation } = stateOf(2).servers;
    for (const n of [1, 3]) site.kill(n);
    await site.recover(2);
    expect(stateOf(2).servers.rotation).toEqual(rotation);
  });

  test("must be repeated after the restore of an older state, which may list a stolen server", async () => {
    for (const n of [1, 2, 3]) site.generations.set(n, 2);
    const proof = (purpose: "join" | "renew", generation: number) =>
      proofOf(site.keyOf(3), purpose, pinOfGeneration(generation));
    await expect(site.join(3, { proof: proof("join", 2) })).rejects.toThrow("older than its CA");
    await expect(site.call(enrolment.renew, { proof: proof("renew", 2) })).rejects.toThrow("older than its CA");
    expect(await site.ananta("status")).toContain("older than its CA");
    await site.ananta("ca rotate");
    expect((await site.call(enrolment.renew, { proof: proof("renew", 3) })).certificates).not.toEqual([]);
  });
});

describe("a credential", () => {
  const ENDED = "is no longer valid";

  test("takes along what was made with it, and nothing else", async () => {
    const [anna, other] = [await credential("operator/anna"), await credential("viewer/grafana")];
    const second = await credential("operator/spare", anna);
    await second(servers.createToken, { id: "00c0de", secretHash: "0".repeat(64), lifeSeconds: 600 });
    const planned = await site.ananta("credential revoke operator/anna --dry-run");
    await second(servers.listTokens, {});
    const said = await site.ananta("credential revoke operator/anna");
    expect(said.replaceAll(/\/\w{8} /g, "/ID ").split("\n")).toEqual([
      "credential/ID of operator/anna revoked",
      "credential/ID of operator/spare revoked, because operator/anna has made it",
      "token/00c0de revoked, because operator/spare has made it",
      "",
    ]);
    expect(planned).toBe(said.replaceAll("revoked", "revoked (dry run)"));
    for (const caller of [anna, second]) await expect(caller(servers.listTokens, {})).rejects.toThrow(ENDED);
    expect((await other(servers.listTokens, {})).tokens.map(({ state }) => state)).toEqual(["valid", "revoked"]);
  });

  test("is refused by a restored replica that has no majority, because it may have been revoked since", async () => {
    const anna = await credential("operator/anna");
    for (const n of [1, 3]) site.kill(n);
    await site.recover(2, { keepsVoters: true });
    await site.world.advance(5_000);
    await expect(anna(operator.list, { kind: "Vip", stale: true })).rejects.toThrow("takes no credential");
  });

  test("spares what was made with another credential of the same name", async () => {
    const byDora = await credential("operator/erik", await credential("operator/dora"));
    const erik = await credential("operator/erik");
    const [ended, kept] = [await credential("viewer/a", byDora), await credential("viewer/b", erik)];
    await erik(servers.createToken, { id: "00c0de", secretHash: "0".repeat(64), lifeSeconds: 600 });
    expect(await site.ananta("credential revoke operator/dora")).not.toMatch(/viewer\/b|token/);
    await expect(ended(servers.listCredentials, {})).rejects.toThrow(ENDED);
    await kept(servers.listCredentials, {});
    expect(await site.ananta("token list")).not.toContain("revoked");
  });

  test("that is revoked by its id spares its successor, and a routine rotation spares its tokens", async () => {
    const next = await credential("operator/anna", await credential("operator/anna"));
    await site.ananta(`credential revoke ${stateOf(2).servers.credentials()[0]!.id}`);
    await next(servers.createToken, { id: "00c0de", secretHash: "0".repeat(64), lifeSeconds: 600 });
    await site.ananta("ca rotate");
    expect(await site.ananta("token list")).not.toContain("revoked");
  });

  test.each(["credential revoke operator/anna", "ca rotate --stolen"])("gets no token past %s", async (command) => {
    const key = newKey();
    await site.call(servers.createCredential, {
      identity: "operator/anna",
      lifeSeconds: 600,
      proof: proofOf(key, "credential", PIN),
    });
    const channel = channelWith("operator/anna", key, { isCredential: true });
    for (let n = 0; n < 200; n++) {
      const request = { id: String(n).padStart(6, "0"), secretHash: "0".repeat(64), lifeSeconds: 600 };
      site.world
        .env("desk")
        .clock.setTimer(
          n / 4,
          () => void channel.call(servers.createToken, request, { deadlineMs: 5_000 }).catch(String),
        );
    }
    await site.world.advance(5);
    await site.ananta(command);
    await site.world.advance(1_000);
    const made = stateOf(1).servers.tokens().slice(1);
    expect(new Set(made.map(({ isRevoked }) => isRevoked))).toEqual(new Set([true]));
  });

  test("of a tenant makes no others, and ends with its life also on an open connection", async () => {
    const shop = await credential("tenant/shop/tofu");
    await shop(operator.list, { kind: "Vip", tenant: "shop" });
    await expect(credential("tenant/shop/more", shop)).rejects.toThrow("may not create credentials");
    site.world.jumpClock("web2", { wallMs: 600_000 });
    await expect(shop(operator.list, { kind: "Vip", tenant: "shop" })).rejects.toThrow(ENDED);
  });

  test("ends with a restore, whether the backup has it or not", async () => {
    const callers = [await credential("viewer/grafana"), callerWith("viewer/later", newKey(), { isCredential: true })];
    await site.world.advance(1_000);
    for (const n of [1, 3]) site.kill(n);
    await site.recover(2);
    for (const caller of callers) await expect(caller(servers.listTokens, {})).rejects.toThrow(ENDED);
    expect(await site.ananta("credential list")).toMatch(/viewer\/grafana .* revoked/);
  });
});

describe("the turn to separate a server's keys", () => {
  const request = (n: number, done = false) => ({ proof: proofOf(site.keyOf(n), "separate", PIN), done });
  const waitFor = async (n: number, done = false) =>
    (await site.call(enrolment.separateKeys, request(n, done))).waitFor;

  test("goes to one of those that ask together", async () => {
    const answers = await site.world.run(
      Promise.all([1, 2, 3].map((n) => site.ask(enrolment.separateKeys, request(n)))),
    );
    expect(answers.filter((one) => one.waitFor === "")).toHaveLength(1);
  });

  test("is withheld while the host of a server that has had it is silent", async () => {
    const origin = { session: "5".repeat(32), sequence: 1 };
    await site.call(snat.register, { origin, host: "web1", bootId: "b".repeat(32), dips: [{ address: "10.1.0.4" }] });
    await waitFor(1);
    await waitFor(1, true);
    const { pipeline, state } = site.managers.get(site.leader!)!;
    const { hostId, incarnation } = state.hostByName("web1")!;
    const command = { kind: "expire-hosts", hosts: [{ hostId, incarnation }] } as const;
    pipeline.submit({ submitted: { origin: null, command }, deadlineAtMs: Infinity, reply: () => undefined });
    await site.world.advance(500);
    expect(await waitFor(2)).toBe("web1");
  });

  test("is given only by the leader after the first, because no other knows whether an agent runs", async () => {
    await waitFor(1);
    await waitFor(1, true);
    const follower = [1, 2, 3].find((n) => n !== site.leader)!;
    const channel = site.world.env("desk").network.connect(`10.0.0.${follower}:7400`);
    const asked = site.world.run(channel.call(enrolment.separateKeys, request(2), { deadlineMs: 5_000 }));
    await expect(asked).rejects.toThrow("does not lead");
    channel.close();
    expect(await waitFor(2)).toBe("");
  });

  test("outlives the leader, and ends when its server is done or silent", async () => {
    expect(await waitFor(1)).toBe("");
    site.kill(site.leader!);
    expect([await waitFor(2), await waitFor(1), await waitFor(1, true), await waitFor(2)]).toEqual([
      "web1",
      "",
      "",
      "",
    ]);
    expect(await waitFor(3)).toBe("web2");
    await site.world.advance(300_000);
    expect(await waitFor(3)).toBe("");
    expect((await site.call(servers.listServers, {})).servers.map(({ sharesKey }) => sharesKey)).toEqual([
      false,
      true,
      true,
    ]);
  });
});
