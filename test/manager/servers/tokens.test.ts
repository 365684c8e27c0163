/** A token gives no more than it must, and ends with those who know it. */
import { describe, expect, test } from "vitest";
import { enrolment, servers } from "../../../lib/client/methods.js";
import { proofOf } from "../../../lib/tls/key-proof.js";
import { JoinedSite, PIN } from "./joined-site.js";

const statesOf = async (site: JoinedSite): Promise<Record<string, string>> =>
  Object.fromEntries((await site.call(servers.listTokens, {})).tokens.map(({ id, state }) => [id, state]));

const leave = (site: JoinedSite, n: number) =>
  site.call(enrolment.leave, { proof: proofOf(site.keyOf(n), "leave", PIN) });

describe("a limit of the role manager", () => {
  test("leaves the other roles, and a removal frees no place", async () => {
    const site = await new JoinedSite("managers").found();
    const tokenId = "000001";
    await site.token(tokenId, { managersMax: 1 });
    await site.join(2, { tokenId, roles: ["host"] });
    expect(await site.join(3, { tokenId })).toMatchObject({ authorityKey: "its key" });
    await leave(site, 3);
    expect(await site.join(4, { tokenId })).toMatchObject({ server: { roles: ["mux", "host"] }, authorityKey: "" });
    await expect(site.join(5, { tokenId, roles: ["manager"] })).rejects.toThrow("grants only the roles mux,host");
    expect(await site.ananta("token list")).toMatch(/^000001 .* valid .* 0$/m);
  });

  test("uses up a token that has no other role", async () => {
    const site = await new JoinedSite("only managers").found();
    await site.token("000001", { roles: ["manager"], managersMax: 1 });
    await site.join(2, { tokenId: "000001" });
    await expect(site.join(3, { tokenId: "000001" })).rejects.toThrow("is used up");
  });
});

describe("a server has joined with 3fa91c, and has made 00000b", () => {
  test.each([
    { steps: ["server remove web2"], own: "revoked", made: "revoked", says: "token/3fa91c revoked" },
    { steps: ["server remove web2 --dry-run"], own: "valid", made: "valid", says: "token/00000b would be revoked" },
    { steps: ["server remove web2 --keep-token"], own: "valid", made: "revoked", says: "ananta token revoke 3fa91c" },
    { steps: ["leave", "token list"], own: "valid", made: "revoked", says: "operator/web2" },
    { steps: ["leave", "server remove web2"], own: "revoked", made: "revoked", says: "token/3fa91c revoked" },
  ])("after $steps they are $own and $made", async ({ steps, own, made, says }) => {
    const site = await new JoinedSite("removal").found(2);
    await site.token("00000a");
    const request = { id: "00000b", secretHash: "0".repeat(64), lifeSeconds: 3_600 };
    await site.world.run(site.connectAs(2, "operator", 1).call(servers.createToken, request, { deadlineMs: 5_000 }));
    site.kill(2);
    let said = "";
    for (const step of steps) {
      if (step === "leave") await leave(site, 2);
      else said = await site.ananta(step);
    }
    expect(said).toContain(says);
    expect(await statesOf(site)).toEqual({ "3fa91c": own, "00000a": "valid", "00000b": made });
  });
});

test("a recovery revives no token that was revoked after the survivor's state", async () => {
  const site = await new JoinedSite("recovery").found(2);
  site.kill(2);
  await site.ananta("token revoke 3fa91c");
  site.kill(1);
  await site.recover(2);
  await expect(site.join(3)).rejects.toThrow("was revoked");
});

test("the audit log has a repeated join that gets the key of the CA", async () => {
  const site = await new JoinedSite("audit").found(2);
  await site.join(2, { dryRun: true });
  expect(await site.ananta("history")).not.toContain("given the CA key");
  await site.join(2);
  expect(await site.ananta("history")).toMatch(/given the CA key .*web2/);
});

test.each([
  ["token create", true],
  ["token create --roles operator", true],
  ["token create --uses 1", false],
  ["token create --roles mux,host", false],
])("%s warns: %s", async (words, warns) => {
  const site = await new JoinedSite("warning").found();
  expect((await site.ananta(words)).includes("warning: this token gives all rights")).toBe(warns);
});

test("a tenant's server that has the name of an operator ends none of that operator's tokens", async () => {
  const site = await new JoinedSite("namesake").found();
  const request = { id: "00000b", secretHash: "0".repeat(64), lifeSeconds: 3_600 };
  await site.world.run(site.connectAs(2, "operator", 1).call(servers.createToken, request, { deadlineMs: 5_000 }));
  await site.token("000001", { roles: ["operator"], tenant: "shop" });
  expect((await site.join(3, { tokenId: "000001", name: "web2" })).server?.tenant).toBe("shop");
  await leave(site, 3);
  expect(await statesOf(site)).toMatchObject({ "00000b": "valid" });
  await site.ananta("token create --roles host --tenant bank");
  expect(await site.ananta("token list")).toContain("host of bank");
});
