/**
 * Folders of a MUX and a Host Agent with keys of their own (decision 175). Each lies beside the server's folder, belongs
 * to the user of its process, and is kept up to date by that. Only root can reach all, and calls these functions.
 *
 * (F1) A role takes the CA that its server trusts.
 * (F2) A server that runs a Manager takes nothing from its roles. On another one, no process uses the server's folder.
 *      That takes a CA only if all roles have it, so that no role can deceive another one.
 */
import { existsSync } from "node:fs";
import { isKeyedRole, KEYED_ROLES, roleKeyOf } from "../../role-keys.js";
import type { RenewalEnv } from "../tls/renewal-loop.js";
import { LocalAuthority } from "./local-authority.js";
import { askManagers, renewIfDue } from "./renewal.js";
import {
  amendServer,
  knownManagers,
  makeServerFolder,
  readManagers,
  rememberManagers,
  requireServerFile,
  roleFolderOf,
  SERVER_FILES,
  type ServerRecord,
  writeCertificates,
  writeServerFile,
} from "./server-folder.js";
import { followSuccessor, trust, trustedIn } from "./site-trust.js";

/** Returns the complete ones. */
export const roleFolders = (folder: string): readonly string[] =>
  KEYED_ROLES.map((role) => roleFolderOf(folder, role)).filter((one) => existsSync(`${one}/${SERVER_FILES.server}`));

/** Makes or mends the folders. A server without the key of the CA asks a Manager. */
export async function writeRoleFolders(env: RenewalEnv, folder: string, server: ServerRecord): Promise<void> {
  const { name, nodeId, certificateSeconds } = server;
  const authority = nodeId === 0 ? null : new LocalAuthority(folder, env.clock);
  for (const role of server.roles.filter(isKeyedRole)) {
    const { key, publicKey, grant } = roleKeyOf(requireServerFile(folder, SERVER_FILES.key), role);
    const certificates =
      authority?.hasKey === true
        ? [{ role, pem: await authority.sign({ role, tenant: null, name, grant }, publicKey, certificateSeconds) }]
        : (await askManagers(env, folder, { key, role, grant })).certificates;
    const own = roleFolderOf(folder, role);
    await makeServerFolder(own);
    await writeServerFile(own, SERVER_FILES.key, key);
    await writeServerFile(own, SERVER_FILES.authority, trustedIn(folder).certificate); // (F1)
    await writeCertificates(own, certificates);
    await amendServer(
      own,
      { ...server, clusterEpoch: readManagers(folder)?.clusterEpoch ?? server.clusterEpoch },
      knownManagers(folder),
    );
  }
}

/** Passes on what the processes have learnt, until that no longer changes. */
export async function syncFolders(env: RenewalEnv, folder: string, { nodeId, roles }: ServerRecord): Promise<void> {
  const others = roleFolders(folder);
  const learnt = (): string =>
    JSON.stringify([folder, ...others].map((one) => [trustedIn(one).pin, readManagers(one)]));
  const [role] = roles.filter(isKeyedRole);
  if (role === undefined || others.length === 0) return;
  let before;
  do {
    before = learnt();
    if (nodeId === 0) await learnFromRoles(env, folder, others); // (F2)
    for (const other of others) await trust(other, trustedIn(folder).certificate); // (F1)
    // This also tells the Managers that the whole server has followed a rotation.
    if (nodeId === 0) await renewIfDue(env, folder, role);
  } while (learnt() !== before);
}

/** Addresses of Managers need no trust, because the CA decides who is one. */
async function learnFromRoles(env: RenewalEnv, folder: string, others: readonly string[]): Promise<void> {
  for (const list of others.map(readManagers)) if (list !== null) await rememberManagers(folder, list);
  const [trusted, ...differing] = new Set(others.map((one) => trustedIn(one).certificate));
  await (trusted !== undefined && differing.length === 0 ? trust(folder, trusted) : followSuccessor(env, folder));
}
