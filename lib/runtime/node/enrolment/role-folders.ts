/**
 * Folders of a MUX and a Host Agent with keys of their own (decision 175). Each lies beside the server's folder,
 * belongs to the user of its process, and is kept up to date by that. Only root can reach all, and calls these
 * functions.
 *
 * (F1) A role takes the CA that its server trusts.
 * (F2) A server with the role manager takes no CA from its roles. Another one does if all of them have it, so that no
 *      role can deceive the other.
 * (F3) Without a Manager no process uses the server's folder. It takes the addresses of Managers from all roles: those
 *      need no trust, because the CA decides who is one.
 */
import { createPrivateKey, X509Certificate } from "node:crypto";
import { existsSync } from "node:fs";
import { AnantaError } from "../../../core/errors.js";
import { isKeyedRole, KEYED_ROLES, type KeyedRole, roleKeyOf } from "../../role-keys.js";
import { mayPass } from "../file-errors.js";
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

/** Maximum number of Managers that are taken from one role. */
const ADDRESSES_MAX = 16;

/** Returns the complete ones. */
export const roleFolders = (folder: string): readonly string[] =>
  KEYED_ROLES.map((role) => roleFolderOf(folder, role)).filter((one) => existsSync(`${one}/${SERVER_FILES.server}`));

/** Makes or replaces the folders. A server without the key of the CA asks a Manager. */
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

/** Mends damaged folders. Then passes on what the processes have learnt, until that no longer changes. */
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
