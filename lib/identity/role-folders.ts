/**
 * Folders of a MUX and a Host Agent that have their own keys (decision 175). Each folder is next to the server's
 * folder, and is owned and updated by the role's process. Only root can access all folders, and calls these functions.
 *
 * (F1) A role adopts the CA that its server trusts.
 * (F2) A server with the role manager never adopts a CA from its roles. Any other server adopts one only if all its
 *      roles have it, so that no role can deceive another.
 * (F3) On a server without a Manager, no process updates the server's folder. It gets the Managers' addresses from all
 *      role folders. Addresses need no trust, because only a certificate from the CA makes a peer a Manager.
 */
import { createPrivateKey, X509Certificate } from "node:crypto";
import { existsSync } from "node:fs";
import { AnantaError } from "../core/errors.js";
import { isKeyedRole, KEYED_ROLES, type KeyedRole, roleKeyOf } from "../tls/role-keys.js";
import { mayPass } from "../runtime/node/file-errors.js";
import type { RenewalEnv } from "../tls/renewal-loop.js";
import { LocalCa } from "./local-ca.js";
import { askManagers, renewIfDue } from "./renewal.js";
import {
  amendServer,
  certificateFileOf,
  knownManagers,
  makeServerFolder,
  readServer,
  rememberedEpoch,
  requireServerFile,
  roleFolderOf,
  SERVER_FILES,
  type ServerRecord,
  writeCertificates,
  writeServerFile,
  writeServerJson,
} from "./server-folder.js";
import { followSuccessor, trust, trustedIn } from "./site-trust.js";

/** Maximum number of Manager addresses copied from one role's folder. */
const ADDRESSES_MAX = 16;

/** Returns the role folders that are complete, i.e. contain server.json. */
export const roleFolders = (folder: string): readonly string[] =>
  KEYED_ROLES.map((role) => roleFolderOf(folder, role)).filter((one) => existsSync(`${one}/${SERVER_FILES.server}`));

/** Creates or replaces the role folders. A server without the CA's key requests the certificates from a Manager. */
export async function writeRoleFolders(env: RenewalEnv, folder: string, server: ServerRecord): Promise<void> {
  for (const role of server.roles.filter(isKeyedRole)) await writeRoleFolder(env, folder, server, role);
}

async function writeRoleFolder(env: RenewalEnv, folder: string, server: ServerRecord, role: KeyedRole): Promise<void> {
  const { name, nodeId, certificateSeconds } = server;
  const ca = nodeId === 0 ? null : new LocalCa(folder, env.clock);
  const { key, publicKey, grant } = roleKeyOf(requireServerFile(folder, SERVER_FILES.key), role);
  const certificates =
    ca?.hasKey === true
      ? [{ role, pem: await ca.sign({ role, tenant: null, name, grant }, publicKey, certificateSeconds) }]
      : (await askManagers(env, folder, { key, role, grant })).certificates;
  const own = roleFolderOf(folder, role);
  await makeServerFolder(own);
  await writeServerFile(own, SERVER_FILES.key, key);
  await writeServerFile(own, SERVER_FILES.ca, trustedIn(folder).certificate); // (F1)
  await writeCertificates(own, certificates);
  const clusterEpoch = Math.max(server.clusterEpoch, rememberedEpoch(folder));
  await amendServer(own, { ...server, clusterEpoch }, knownManagers(folder));
}

function isIntact(own: string, role: KeyedRole): boolean {
  try {
    trustedIn(own);
    const certificate = new X509Certificate(requireServerFile(own, certificateFileOf(role)));
    return (
      readServer(own) !== null &&
      certificate.checkPrivateKey(createPrivateKey(requireServerFile(own, SERVER_FILES.key)))
    );
  } catch (caught) {
    if (mayPass(AnantaError.from(caught).cause)) throw caught; // the role may know a newer CA than its server
    return false;
  }
}

/** Repairs damaged role folders. Then copies CA and Manager addresses between the folders until nothing changes. */
export async function syncFolders(env: RenewalEnv, folder: string, server: ServerRecord): Promise<void> {
  const roles = server.roles.filter(isKeyedRole);
  for (const role of roles)
    if (!isIntact(roleFolderOf(folder, role), role)) await writeRoleFolder(env, folder, server, role);
  const others = roleFolders(folder);
  const learnt = (): string => [folder, ...others].map((one) => [trustedIn(one).pin, knownManagers(one)]).join();
  let before;
  do {
    before = learnt();
    if (server.nodeId === 0 && roles[0] !== undefined) {
      await learnFromRoles(env, folder, server);
      await renewIfDue(env, folder, roles[0]); // also tells the Managers that the server has followed a rotation
    }
    for (const other of others) await trust(other, trustedIn(folder).certificate); // (F1)
  } while (learnt() !== before);
}

async function learnFromRoles(env: RenewalEnv, folder: string, { roles }: ServerRecord): Promise<void> {
  const others = roleFolders(folder);
  const addresses = [...new Set(others.flatMap((one) => knownManagers(one).slice(0, ADDRESSES_MAX)))]; // (F3)
  await writeServerJson(folder, SERVER_FILES.managers, { addresses, clusterEpoch: rememberedEpoch(folder), index: 0 });
  const [trusted, ...differing] = new Set(others.map((one) => trustedIn(one).certificate));
  const isBelieved = trusted !== undefined && differing.length === 0 && !roles.includes("manager"); // (F2)
  await (isBelieved ? trust(folder, trusted) : followSuccessor(env, folder));
}
