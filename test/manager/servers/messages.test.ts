/** Provokes each message of docs/reference/messages.md about tokens and servers. */
import { siteKeys } from "../../../cli/certs/site-keys.js";
import type { Client } from "../../../lib/client/client.js";
import { enrolment, servers, snat } from "../../../lib/client/methods.js";
import { AnantaError } from "../../../lib/core/errors.js";
import { parseToken } from "../../../lib/core/join-token.js";
import { createToken } from "../../../lib/enrolment/tokens.js";
import { proofOf } from "../../../lib/tls/key-proof.js";
import { VirtualWorld } from "../../kit/virtual-world.js";
import { VirtualManagers } from "../../site/virtual-managers.js";
import { provokeAll } from "../messages/document.js";
import { JoinedSite, newKey, PIN, pinOfGeneration } from "./joined-site.js";

const NEW_TOKEN = "make a new one on a server of the site: ananta token create";
const ID = "00c0de";

const credentialFor = (identity: string) => (site: JoinedSite) =>
  site.call(servers.createCredential, { identity, lifeSeconds: 600, proof: proofOf(newKey(), "credential", PIN) });

const PROVOCATIONS: Readonly<Record<string, (site: JoinedSite) => Promise<unknown>>> = {
  "the token is cut off or mistyped; copy all its 72 characters, or make a new one with: ananta token create":
    async () => parseToken("3fa91c.5e5e"),
  [`the site does not know this token; copy it again, or ${NEW_TOKEN}`]: (site) => site.join(2, { tokenSecret: "0" }),
  [`token 3fa91c has expired; ${NEW_TOKEN}`]: (site) => {
    site.world.jumpClock("web1", { wallMs: 3_600_000 });
    return site.join(2);
  },
  [`token ${ID} is used up; ${NEW_TOKEN}`]: async (site) => {
    await site.token(ID, { usesMax: 1 });
    await site.join(2, { tokenId: ID });
    return site.join(3, { tokenId: ID });
  },
  [`token 3fa91c was revoked; ${NEW_TOKEN}`]: async (site) => {
    await site.call(servers.revokeToken, { id: "3fa91c" });
    return site.join(2);
  },
  [`token ${ID} grants only the roles mux,host; join with these, or ${NEW_TOKEN}`]: async (site) => {
    await site.token(ID, { roles: ["mux", "host"] });
    return site.join(2, { tokenId: ID, roles: ["manager", "mux"] });
  },
  "roles: a token of a tenant grants only operator and host": (site) =>
    site.token(ID, { tenant: "shop", roles: ["mux", "host"] }),
  "host web2 has joined for tenant shop, and may not run DIP default/10.1.0.4": async (site) => {
    await site.token(ID, { tenant: "shop", roles: ["host"] });
    await site.join(2, { tokenId: ID });
    const register = (tenant: string, sequence: number) =>
      site.call(snat.register, {
        origin: { session: "5".repeat(32), sequence },
        host: "web2",
        bootId: "b".repeat(32),
        dips: [{ tenant, address: "10.1.0.4" }],
      });
    await register("shop", 1);
    return register("default", 2);
  },
  "the Manager knows no tokens of tenants; upgrade the site": () => {
    const older = { changeAgain: async () => ({ response: { token: { tenant: "" } } }) };
    return createToken(older as unknown as Client, { tenant: "shop" });
  },
  "the clock of this server is 24 hours ahead of that of the site; set the wrong one, for example with: timedatectl set-ntp true":
    (site) => {
      site.world.jumpClock("desk", { wallMs: 86_400_000 });
      return site.join(2);
    },
  "the server at 10.0.0.1 is named web1; choose another --name, or if that server is gone: ananta server remove web1": (
    site,
  ) => site.join(2, { name: "web1" }),
  "a MUX or host of the site is named web2; choose another name with --name": async (site) => {
    const dips = [{ tenant: "default", address: "10.1.0.4" }];
    await site.call(snat.register, {
      origin: { session: "5".repeat(32), sequence: 1 },
      host: "web2",
      bootId: "b".repeat(32),
      dips,
    });
    return site.join(2);
  },
  "server web1 has the address 10.0.0.1; if that server is gone: ananta server remove web1": (site) =>
    site.join(2, { address: "10.0.0.1" }),
  "this server has joined as web1 at 10.0.0.1 with the roles manager,mux,host; to change that, first: ananta leave": (
    site,
  ) => site.join(1, { name: "web9" }),
  "the site has its 5 Managers; join with the role mux or host": async (site) => {
    for (const n of [2, 3, 4, 5]) await site.join(n);
    return site.join(6, { roles: ["manager"] });
  },
  'roles: "admin" is no role; use manager, mux, host or operator': (site) => site.join(2, { roles: ["admin"] }),
  'address: "127.0.0.1" is no address of a server': (site) => site.join(2, { address: "127.0.0.1" }),
  "server web2 was removed from the site; run ananta leave there, and join again": async (site) => {
    await site.join(2);
    await site.call(servers.removeServer, { name: "web2" });
    return site.call(enrolment.renew, { proof: proofOf(site.keyOf(2), "renew", PIN) });
  },
  "the site does not know the key of this server; join again with a new token": (site) =>
    site.call(enrolment.renew, { proof: proofOf(site.keyOf(2), "renew", PIN) }),
  "no server is named web9; ananta server list shows them": (site) => site.call(servers.removeServer, { name: "web9" }),
  "web1 runs the only Manager of the site; first let another server join with the role manager": (site) =>
    site.call(servers.removeServer, { name: "web1" }),
  "without web1 no Manager would work; first start web2, or let another server join with the role manager": async (
    site,
  ) => {
    await site.join(2);
    return site.call(servers.removeServer, { name: "web1" });
  },
  "the Managers have no majority; start most of 10.0.0.1:7400 again, or if they are gone for good: ananta recover":
    async (site) => {
      await site.add(2);
      site.kill(1);
      return site.call(servers.removeServer, { name: "web1" });
    },
  [`no token has the id ${ID}; ananta token list shows them`]: (site) => site.call(servers.revokeToken, { id: ID }),
  "256 tokens are valid; first: ananta token revoke ID": async (site) => {
    for (let count = 0; count < 256; count++) await site.token(String(count).padStart(6, "0"));
  },
  "--tenant: is empty; name a tenant": async (site) => {
    throw new Error((await site.ananta("token create --tenant=")).replace("error: ", "").trim());
  },
  '--uses: "0" is not a number from 1 to 999999': async (site) => {
    throw new Error((await site.ananta("token create --uses 0")).replace("error: ", "").trim());
  },
  "the pin is cut off or mistyped; copy its 32 digits from: ananta ca show": async (site) => {
    throw new Error((await site.ananta("ca trust 5d1f")).replace("error: ", "").trim());
  },
  "the Managers are of an older release; upgrade all servers, and run: ananta cluster upgrade": () =>
    siteKeys({ read: async () => ({ response: { servers: [{}] } }) } as unknown as Client),
  'identity: "mux/anna" is none of operator/NAME, viewer/NAME and tenant/TENANT/NAME': credentialFor("mux/anna"),
  "operator/web1 is the identity of a server; choose another name": credentialFor("operator/web1"),
  'no credential is named "anna"; ananta credential list shows them': (site) =>
    site.call(servers.revokeCredential, { name: "anna" }),
  "a new CA would lock this program out; run this on a server with the role manager": (site) =>
    site.world.run(site.connectAs(9, "operator", 1).call(servers.rotateAuthority, { pin: PIN }, { deadlineMs: 5_000 })),
  "the site's state is older than its CA; check ananta server list, and then run: ananta ca rotate": (site) => {
    site.generations.set(1, 2);
    return site.call(enrolment.renew, { proof: proofOf(site.keyOf(1), "renew", pinOfGeneration(2)) });
  },
  "this site was not created by ananta init; its servers get their certificates from ananta certs": async () => {
    const managers = new VirtualManagers(new VirtualWorld({ seed: 1 }), { count: 1 });
    await managers.startAll();
    return managers.call(1, servers.createToken, {});
  },
};

provokeAll("Tokens and servers", PROVOCATIONS, async (provoke) =>
  provoke(await new JoinedSite("messages").found()).then(
    () => [],
    (caught: unknown) => [AnantaError.from(caught).message],
  ),
);
