/** Credentials, and rotations of the CA, with real processes and certificates. The tests are one story. */
import { execFileSync } from "node:child_process";
import { X509Certificate } from "node:crypto";
import { cpSync, readFileSync, statSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { expect, test } from "vitest";
import { connect, operator, readCredential } from "../../lib/client/index.js";
import { foundSite, joinSite, leaveSite, registerFounder } from "../../lib/enrolment/enrol.js";
import { epochAt } from "../../lib/identity/renewal.js";
import { createNodeEnv } from "../../lib/runtime/node/env.js";
import { generationOf } from "../../lib/tls/ca.js";
import { DEADLINE_MS, eventually } from "../kit/until.js";
import { joinedServers } from "./joined-servers.js";

const { top, running, endpointOf, folderOf, serverOf, certificateOf, start, kill, ananta, untilListed } =
  joinedServers(19_330);
const LAPTOP = 20;
const STOLEN = 21;
const anna = join(top, "anna.pem");
let token = "";

const newToken = async (n: number): Promise<string> =>
  /^ananta join \S+ (\S+)$/m.exec(await ananta(n, "token create"))![1]!;
const joining = (n: number) => ({ ...serverOf(n), endpoint: endpointOf(1), token, timeoutMs: DEADLINE_MS });
const generationAt = (n: number): number => generationOf(certificateOf(n, "host"));
const untilComplete = (): Promise<void> =>
  eventually(async () => expect(await ananta(1, "ca show")).toMatch(/^Pin:.*\nGeneration:.*\nRotated:.*\n$/));
const untilAllServe = (): Promise<void> => untilListed(1, /^(?!.*(unreachable|not connected)).*web4 .* {2}connected/s);

test("the only Manager of a site tells a connected host of a new CA", async () => {
  await foundSite({ ...serverOf(1), roles: ["host"] });
  start(1, "manager");
  await registerFounder({ folder: folderOf(1), timeoutMs: DEADLINE_MS });
  token = await newToken(1);
  await joinSite({ ...joining(4), roles: ["host"] });
  start(4, "agent");
  await untilAllServe();
  expect(await ananta(1, "ca rotate --stolen --wait 100s")).toContain("server/web4 has the new CA");
});

test("two more Managers join", async () => {
  token = await newToken(1);
  for (const n of [2, 3]) {
    await joinSite(joining(n));
    start(n, "manager");
  }
  await untilListed(1, /web3 .* voter /);
});

test("one file serves ananta, curl and the library until it is revoked", async () => {
  expect(await ananta(1, `credential create viewer/anna --out ${anna}`)).toContain("created for viewer/anna");
  expect(statSync(anna).mode & 0o777).toBe(0o600);
  const words = [
    "-fsS",
    "--noproxy",
    "*",
    "--cacert",
    anna,
    "--cert",
    anna,
    `https://${endpointOf(2)}/v1/server/listCredentials`,
  ];
  expect(execFileSync("curl", words).toString()).toContain("viewer/anna");
  writeFileSync(anna, `\uFEFF${readFileSync(anna, "utf8").replaceAll("\n", "\r\n")}`);
  expect(await ananta(LAPTOP, `token create --credential ${anna}`)).toContain("viewer/anna may not create tokens");
  const client = connect(readCredential(anna));
  await client.read(operator.list, { kind: "Vip" });
  await ananta(1, "credential revoke viewer/anna");
  await expect(client.read(operator.list, { kind: "Vip" })).rejects.toThrow("viewer/anna is no longer valid");
  client.close();
});

test("a credential has the life that was asked for, and a dry run of a rotation names it", async () => {
  const { validTo } = new X509Certificate(await ananta(1, "credential create viewer/brief --life 1h --out -"));
  expect(Date.parse(validTo) - createNodeEnv().clock.wallMs()).toBeLessThanOrEqual(3_600_000);
  expect(await ananta(1, "ca rotate --dry-run")).toContain("viewer/brief");
  expect(await ananta(1, "credential list -o yaml")).toMatch(/identity: viewer\/brief\n.*\n +state: valid/);
});

test("servers that were off during two rotations return by themselves, and older tokens still work", async () => {
  await kill("manager-3", "agent-4");
  await ananta(1, "ca rotate --wait 1s");
  expect(await ananta(1, "ca rotate --wait 1s")).toContain("server web4 has the former CA, and follows by itself");
  // A Manager asks this before it starts, in case that the site was recovered without it.
  expect(await epochAt(createNodeEnv({ logLevel: "silent" }), folderOf(3), endpointOf(1), DEADLINE_MS)).toBe(1);
  start(3, "manager");
  start(4, "agent");
  await untilComplete();
  await untilAllServe();
  await eventually(async () => expect(await ananta(3, `token list --endpoints ${endpointOf(3)}`)).toContain("valid"));
  await joinSite({ ...joining(5), endpoint: endpointOf(3), roles: ["host"] });
  expect([1, 2, 3, 4, 5].map(generationAt)).toEqual([4, 4, 4, 4, 4]);
});

test("after a theft, connected servers follow, and nothing of the former CA counts", async () => {
  cpSync(folderOf(1), folderOf(STOLEN), { recursive: true });
  const forged = join(top, "forged");
  await ananta(STOLEN, `certs create operator/web2 --ca ${folderOf(STOLEN)} --out ${forged}`);
  const thief = connect({ endpoints: [endpointOf(2)], certificates: forged });
  await thief.read(operator.list, { kind: "Vip" });
  await kill("manager-3");
  expect(await ananta(1, "ca rotate --stolen --wait 1s")).toContain("server web3 trusts only a stolen CA");
  await expect(thief.read(operator.list, { kind: "Vip" })).rejects.toMatchObject({ code: "UNAUTHENTICATED" });
  thief.close();
  const caFile = join(folderOf(1), "ca.crt");
  await eventually(() => expect([1, 2, 4].map(generationAt)).toEqual([5, 5, 5]));
  expect(await ananta(1, `get vips --certificates ${forged} --ca-file ${caFile}`)).toContain("does not know");
  await expect(joinSite(joining(6))).rejects.toThrow("is not a Manager of the site that made the token");
});

test("a server that was off returns with a new token", async () => {
  token = await newToken(1);
  await joinSite(joining(5));
  expect(generationAt(5)).toBe(5);
  await leaveSite({ folder: folderOf(5) });
});

test("a Manager that was off returns by the pin, when there is no majority for a token", async () => {
  await kill("manager-2");
  start(3, "manager");
  const shown = await ananta(1, "ca show -o json");
  expect(shown).toContain('"pin"');
  const { pin } = JSON.parse(/{.*}/s.exec(shown)![0]) as { pin: string };
  expect(await ananta(3, `ca trust ${"0".repeat(32)}`)).toContain("no Manager of this site answers with that pin");
  expect(generationAt(3)).toBe(4);
  expect(await ananta(3, `ca trust ${pin}`)).toContain("This server trusts the CA");
  await untilComplete();
});

test("the site starts although each Manager was switched off between two files of the rotation", async () => {
  await kill(...running.keys());
  const former = (name: string): string => join(folderOf(STOLEN), name);
  for (const name of ["ca.crt", "manager.crt", "operator.crt"]) cpSync(former(name), join(folderOf(1), name));
  cpSync(former("ca.key"), join(folderOf(2), "ca.key"));
  cpSync(former("ca.crt"), join(folderOf(3), "ca.crt"));
  for (const n of [1, 2, 3]) start(n, "manager");
  start(4, "agent");
  await untilAllServe();
  expect(await ananta(2, "ca rotate --wait 100s")).not.toMatch(/warning|error/);
  expect([1, 2, 3, 4].map(generationAt)).toEqual([6, 6, 6, 6]);
});
