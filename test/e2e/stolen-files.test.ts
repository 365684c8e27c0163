/**
 * Tries every method of a real Manager with each key in the table "What a stolen file gives" of
 * docs/reference/security.md.
 */
import { createPublicKey, X509Certificate } from "node:crypto";
import { cpSync, readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { beforeAll, describe, expect, test } from "vitest";
import { enrolment } from "../../lib/client/methods.js";
import { AnantaError } from "../../lib/core/errors.js";
import { ALL_ROLES, type ServerRole } from "../../lib/core/join-token.js";
import { foundSite, joinSite, registerFounder } from "../../lib/enrolment/enrol.js";
import type { Channel, Method } from "../../lib/runtime/env.js";
import { keyText, newKey, type ProofPurpose, proofOf } from "../../lib/tls/key-proof.js";
import { callsOf } from "../../lib/rpc/method.js";
import { LocalCa } from "../../lib/identity/local-ca.js";
import { syncFolders, writeRoleFolders } from "../../lib/identity/role-folders.js";
import { identitySettings, readServer, roleFolderOf } from "../../lib/identity/server-folder.js";
import { callPinned, trustedIn } from "../../lib/identity/site-trust.js";
import { createNodeEnv } from "../../lib/runtime/node/env.js";
import { generationOf, grantIn, makeCa } from "../../lib/tls/ca.js";
import { KEYED_ROLES, type KeyedRole, roleKeyOf } from "../../lib/tls/role-keys.js";
import { methodName } from "../../manager/api/access/rights.js";
import { ananta as wire } from "../../proto/gen/wire.js";
import { DEADLINE_MS, eventually } from "../kit/until.js";
import { joinedServers } from "./joined-servers.js";

const { top, endpointOf, folderOf, serverOf, start, ananta, untilListed } = joinedServers(19_350);
const env = createNodeEnv({ logLevel: "silent" });

type AnyMethod = Method<unknown, unknown>;
const methodsIn = (space: Readonly<Record<string, unknown>>): readonly AnyMethod[] =>
  Object.entries(space).flatMap(([name, service]) =>
    /(Service|Transport)$/.test(name) ? Object.values(callsOf(service as { readonly prototype: object }, space)) : [],
  );
/** Those of enrolment ignore certificates. */
const METHODS = [wire.v1, wire.raft.v1].flatMap(methodsIn).filter(({ path }) => !path.includes("Enrolment"));
const OWN = {
  mux: ["MuxService.Follow"],
  host: ["AgentService.Follow", "SnatService.Allocate", "SnatService.Register", "SnatService.Release"],
};

const own = (n: number, role: KeyedRole): string => roleFolderOf(folderOf(n), role);
const read = (folder: string, name: string): string => readFileSync(join(folder, name), "utf8");
const certificateIn = (folder: string, role: string) => new X509Certificate(read(folder, `${role}.crt`));
const sync = (n: number): Promise<void> => syncFolders(env, folderOf(n), readServer(folderOf(n))!);

function connectAs(folder: string, role: ServerRole, port = serverOf(1).ports.api): Channel {
  const { network, tls } = createNodeEnv({ logLevel: "silent", tls: identitySettings(folder, role) });
  tls?.store.stop();
  return network.connect(`${serverOf(1).address}:${port}`);
}

/** True if an empty request gets past the checks of certificate and role. */
async function isLetIn(channel: Channel, method: AnyMethod): Promise<boolean> {
  const error = await new Promise<AnantaError | null>((resolve) => {
    if (method.kind === "unary") {
      resolve(channel.call(method, {}, { deadlineMs: DEADLINE_MS }).then(() => null, AnantaError.from));
      return;
    }
    const stream = method.kind === "bidi" ? channel.open(method) : channel.subscribe(method, {});
    stream.listen({ message: () => resolve(null), closed: resolve });
    if (method.kind === "bidi") stream.send({});
  });
  if (error?.facts["lost"] === true) return false; // a refused connection is closed after a second
  return error?.code !== "UNAUTHENTICATED" && !String(error?.facts["needed"]).includes("/<");
}

async function openMethods(folder: string, role: ServerRole): Promise<readonly string[]> {
  const [api, raft] = [connectAs(folder, role), connectAs(folder, role, serverOf(1).ports.raft)];
  const open: string[] = [];
  for (const method of METHODS)
    if (await isLetIn(method.path.includes("raft") ? raft : api, method)) open.push(methodName(method.path));
  for (const channel of [api, raft]) channel.close();
  return open.sort();
}

/** Calls of enrolment with the key in a folder, in the name of server `n`. */
function thief(folder: string, n: number) {
  const { pin } = trustedIn(folderOf(1));
  const proof = (purpose: ProofPurpose) => proofOf(read(folder, "node.key"), purpose, pin);
  const at = { pin, address: endpointOf(1), deadlineMs: DEADLINE_MS };
  const { name, address, ports } = serverOf(n);
  const server = { name, address, raftPort: ports.raft, apiPort: ports.api, nowMs: Math.floor(env.clock.wallMs()) };
  return {
    join: (more = {}) => callPinned(env, at, enrolment.join, { proof: proof("join"), ...server, ...more }),
    renew: (more = {}) => callPinned(env, at, enrolment.renew, { proof: proof("renew"), ...more }),
    leave: () => callPinned(env, at, enrolment.leave, { proof: proof("leave") }),
    separate: () => callPinned(env, at, enrolment.separateKeys, { proof: proof("separate") }),
  };
}

beforeAll(async () => {
  await writeRoleFolders(env, folderOf(1), await foundSite({ ...serverOf(1), roles: KEYED_ROLES }));
  start(1, "manager");
  await registerFounder({ folder: folderOf(1), timeoutMs: DEADLINE_MS });
  const token = /^ananta join \S+ (\S+)$/m.exec(await ananta(1, "token create"))![1]!;
  for (const [n, roles] of [
    [2, KEYED_ROLES],
    [3, ["host"]],
  ] as const) {
    const joining = { ...serverOf(n), endpoint: endpointOf(1), token, roles, timeoutMs: DEADLINE_MS };
    await writeRoleFolders(env, folderOf(n), await joinSite(joining));
  }
  start(3, "agent");
  await untilListed(1, /web3 .* {2}connected/);
});

describe.each(KEYED_ROLES)("the folder of the role %s, beside a Manager,", (role) => {
  test("opens only the methods of that role", async () => {
    expect(await openMethods(own(1, role), role)).toEqual(OWN[role]);
  });

  test("renews its certificate, and gets nothing else", async () => {
    const stolen = thief(own(1, role), 1);
    const grant = grantIn(certificateIn(own(1, role), role));
    expect(await stolen.renew({ role, grant })).toMatchObject({
      certificates: [{ role }],
      authorityKey: "",
      sealedAuthorityKey: "",
    });
    for (const other of ["", ...ALL_ROLES.filter((one) => one !== role)])
      await expect(stolen.renew({ role: other, grant })).rejects.toThrow("does not give this role to this key");
    const ofOther = grantIn(certificateIn(own(2, role), role));
    await expect(stolen.renew({ role, grant: ofOther })).rejects.toThrow("does not give this role to this key");
    await expect(stolen.join()).rejects.toThrow("does not know this token");
    for (const attempt of [stolen.renew, stolen.separate, () => stolen.join({ moved: true })])
      await expect(attempt()).rejects.toThrow("does not know the key");
    expect((await stolen.leave()).server).toBeNull();
  });
});

test("the key of a server without a Manager gives only the roles with which it has joined", async () => {
  const stolen = thief(folderOf(3), 3);
  expect(await openMethods(folderOf(3), "host")).toEqual(OWN.host);
  for (const answer of [await stolen.join(), await stolen.renew()])
    expect(answer).toMatchObject({ certificates: [{ role: "host" }], authorityKey: "" });
  await expect(stolen.join({ roles: ["manager", "host"] })).rejects.toThrow("has joined as web3");
  const { key, grant } = roleKeyOf(read(folderOf(3), "node.key"), "mux");
  writeFileSync(join(top, "node.key"), key);
  await expect(thief(top, 3).renew({ role: "mux", grant })).rejects.toThrow("has not joined as mux");
});

test("the key of a server with a Manager gives that of the CA, and leaves a record", async () => {
  expect((await thief(folderOf(1), 1).join()).authorityKey).toBe(read(folderOf(1), "ca.key"));
  expect(await ananta(1, "history")).toContain("given the CA key");
});

test("a credential opens the methods of its role, and none of enrolment", async () => {
  const folder = join(top, "laptop");
  cpSync(own(1, "mux"), folder, { recursive: true });
  await ananta(1, `credential create viewer/anna --out ${folder}/operator.crt`);
  cpSync(join(folder, "operator.crt"), join(folder, "node.key"));
  const rows = readFileSync("docs/reference/security.md", "utf8").matchAll(
    /^\|[^|]+\| `(\w+\.\w+)` \|[^|]+\| all \|/gm,
  );
  const documented = [...rows].map(([, name]) => name!).filter((name) => !name.startsWith("Enrolment"));
  expect(await openMethods(folder, "operator")).toEqual(documented.sort());
  await expect(thief(folder, 1).renew()).rejects.toThrow("does not know the key");
});

test("a role cannot bring its server or the other role to trust another CA", async () => {
  const [real, { certificate }] = [trustedIn(folderOf(1)), await makeCa("thief", env.clock.wallMs(), 9)];
  const taken = [own(1, "mux"), own(1, "host"), own(2, "mux")];
  for (const folder of taken) writeFileSync(join(folder, "ca.crt"), certificate);
  await Promise.all([1, 2].map(sync));
  expect([folderOf(1), folderOf(2), own(2, "host")].map(trustedIn)).toEqual([real, real, real]);
  writeFileSync(join(own(2, "host"), "ca.crt"), certificate);
  await syncFolders(env, folderOf(2), { ...readServer(folderOf(2))!, roles: ["manager", ...KEYED_ROLES] });
  expect(trustedIn(folderOf(2)), "a spare for a Manager").toEqual(real);
  for (const folder of [...taken, own(2, "host")]) writeFileSync(join(folder, "ca.crt"), real.certificate);
});

test("a role cannot hide the Managers from its server", async () => {
  writeFileSync(join(own(2, "mux"), "managers.json"), JSON.stringify({ addresses: [], clusterEpoch: 1e6, index: 1 }));
  await sync(2);
  expect(JSON.parse(read(folderOf(2), "managers.json"))).toMatchObject({ addresses: [endpointOf(1)], clusterEpoch: 0 });
});

test.each([1, 2])("lost and damaged folders of roles are made again on server %i", async (n) => {
  rmSync(own(n, "mux"), { recursive: true });
  writeFileSync(join(own(n, "host"), "ca.crt"), "");
  await sync(n);
  for (const role of KEYED_ROLES) expect(await openMethods(own(n, role), role)).toEqual(OWN[role]);
});

test("the keys of its roles end with a server", async () => {
  await ananta(1, "server remove web2");
  for (const role of KEYED_ROLES) {
    expect(await openMethods(own(2, role), role)).toEqual([]);
    const grant = grantIn(certificateIn(own(2, role), role));
    await expect(thief(own(2, role), 2).renew({ role, grant })).rejects.toThrow("was removed");
  }
});

test("a rotation keeps the connections of roles, and ends one that the stolen CA has forged with a copied grant", async () => {
  const [forged, key, grant] = [join(top, "forged"), newKey(), grantIn(certificateIn(own(1, "mux"), "mux"))];
  const identity = { role: "mux", tenant: null, name: "web1", grant } as const;
  cpSync(own(1, "mux"), forged, { recursive: true });
  writeFileSync(join(forged, "node.key"), key);
  writeFileSync(
    join(forged, "mux.crt"),
    await new LocalCa(folderOf(1), env.clock).sign(identity, keyText(createPublicKey(key)), 600),
  );
  const channels = [own(1, "mux"), forged].map((folder) => connectAs(folder, "mux"));
  const follow = METHODS.find(({ path }) => path.endsWith("MuxService/Follow"))!;
  const areLetIn = () => Promise.all(channels.map((channel) => isLetIn(channel, follow)));
  expect(await areLetIn()).toEqual([true, true]);
  await ananta(1, "ca rotate --stolen --wait 1s");
  await eventually(async () => expect(await areLetIn()).toEqual([true, false]));
  for (const channel of channels) channel.close();
});

test("the new CA reaches the roles of a Manager's server, and the folder of a server without one", async () => {
  await eventually(() => expect(generationOf(certificateIn(own(3, "host"), "host"))).toBe(2));
  await Promise.all([1, 3].map(sync));
  expect([own(1, "mux"), own(1, "host"), folderOf(3)].map((folder) => trustedIn(folder).generation)).toEqual([2, 2, 2]);
  await eventually(async () => expect(await ananta(1, "ca show")).not.toContain("warning"));
});

test("no other file has a private key", async () => {
  await ananta(1, `cluster snapshot save ${top}/backup.snap`);
  const keys = [read(folderOf(1), "ca.key"), read(folderOf(1), "node.key")].map((pem) => pem.split("\n")[2]!);
  const files = readdirSync(top, { recursive: true, withFileTypes: true }).filter((entry) => entry.isFile());
  const having = files.filter(({ parentPath, name }) => keys.some((key) => read(parentPath, name).includes(key)));
  expect(files.map(({ name }) => name)).toContain("backup.snap");
  expect(having.map(({ parentPath }) => parentPath)).toEqual([folderOf(1), folderOf(1)]);
});
