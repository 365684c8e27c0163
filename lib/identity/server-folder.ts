/**
 * Folder with the identity of a server that has joined a site.
 *
 *     node.key        key of the server, the same for all its certificates. It never leaves the server
 *     ROLE.crt        certificate for each of the server's roles: manager, mux, host, operator
 *     ca.crt          certificate of the site's CA
 *     ca.key          key of the CA, after a rotation also its certificate; only where a Manager runs
 *     contact.json    pin of the site, and the Manager that was asked for the join
 *     server.json     the server's name, address and roles. It is written last: without it the join is not complete
 *     managers.json   newest list of the Managers that a process has received
 *     removed.txt     reason why the MUX does not start: the site has removed the server
 *     level.txt       feature level of the site, from 9 on, as a MUX or Host Agent last received it
 *
 * A MUX or Host Agent with a key of its own has such a folder for itself (`role-folders.ts`).
 */
import { closeSync, constants, fstatSync, openSync, readFileSync } from "node:fs";
import { mkdir, stat } from "node:fs/promises";
import { join, resolve } from "node:path";
import { z } from "zod";
import { AnantaError, orNull } from "../core/errors.js";
import { ALL_ROLES, type ServerRole } from "../core/join-token.js";
import type { ReportedManagers } from "../control/manager-list.js";
import type { KeyedRole } from "../tls/role-keys.js";
import { mayPass } from "../runtime/node/file-errors.js";
import { OWNER_ONLY, writeAtomically } from "../runtime/node/write-atomically.js";

export const SERVER_FOLDER = "/var/lib/ananta/server";

export const SERVER_FILES = {
  key: "node.key",
  ca: "ca.crt",
  caKey: "ca.key",
  contact: "contact.json",
  server: "server.json",
  managers: "managers.json",
  removed: "removed.txt",
  level: "level.txt",
} as const;

export const roleFolderOf = (folder: string, role: KeyedRole): string => `${resolve(folder)}-${role}`;

export const certificateFileOf = (role: ServerRole): string => `${role}.crt`;

/** Bounds in seconds of the life of certificates. */
export const CERTIFICATE_SECONDS = { min: 60, usual: 30 * 86_400, max: 365 * 86_400 } as const;

const serverRecord = z.object({
  name: z.string(),
  address: z.string(),
  roles: z.array(z.enum(ALL_ROLES)).readonly(),
  /** Raft node id of the server's Manager. 0: the server runs no Manager, even if it has that role. */
  nodeId: z.number(),
  isFounder: z.boolean(),
  clusterId: z.string(),
  clusterEpoch: z.number(),
  certificateSeconds: z.number().min(CERTIFICATE_SECONDS.min).max(CERTIFICATE_SECONDS.max),
  /** Feature level of the site at the time of the join. Absent: below 9. */
  featureLevel: z.number().optional(),
  /** Options of `ananta init`, which every joining server receives. */
  setup: z.string(),
  /** Managers at the time of the join, including this server's own. */
  replicas: z.array(z.object({ nodeId: z.number(), raftAddress: z.string(), apiAddress: z.string() })).readonly(),
});

export type ServerRecord = Readonly<z.infer<typeof serverRecord>>;

const contact = z.object({ pin: z.string(), endpoint: z.string() });
const managerList = z.object({ addresses: z.array(z.string()), clusterEpoch: z.number(), index: z.number() });

/** Settings with which a process or the command line uses one identity of the server. */
export const identitySettings = (folder: string, role: ServerRole) =>
  ({
    tls: "required",
    serverFolder: folder,
    certificateFile: join(folder, certificateFileOf(role)),
    keyFile: join(folder, SERVER_FILES.key),
    caFile: join(folder, SERVER_FILES.ca),
  }) as const;

/** Returns null for a file that does not exist. Throws FAILED_PRECONDITION if it cannot be read. */
export function readServerFile(folder: string, name: string): string | null {
  const path = join(folder, name);
  try {
    return readPlainFile(path);
  } catch (cause) {
    const { code, message } = cause as NodeJS.ErrnoException; // thrown by node:fs
    if (code === "ENOENT") return null;
    const reason = code === "EACCES" ? "run this as root" : message;
    throw new AnantaError("FAILED_PRECONDITION", `cannot read ${path}: ${reason}`, { path }, { cause });
  }
}

const FILE_BYTES_MAX = 64 * 1_024 * 1_024;

/** Root reads folders that other users own, so a FIFO or a device placed there must not block the read. */
function readPlainFile(path: string): string {
  const file = openSync(path, constants.O_RDONLY | constants.O_NONBLOCK);
  try {
    const status = fstatSync(file);
    if (!status.isFile() || status.size > FILE_BYTES_MAX) throw new Error("it is not a plain file of at most 64 MB");
    return readFileSync(file, "utf8");
  } finally {
    closeSync(file);
  }
}

export function requireServerFile(folder: string, name: string): string {
  const text = readServerFile(folder, name);
  if (text !== null) return text;
  throw new AnantaError(
    "FAILED_PRECONDITION",
    `${join(folder, name)} does not exist; ananta init or ananta join makes it`,
  );
}

function readJson<Value>(folder: string, name: string, schema: z.ZodType<Value>): Value | null {
  const text = readServerFile(folder, name);
  try {
    return text === null ? null : schema.parse(JSON.parse(text));
  } catch (cause) {
    throw new AnantaError(
      "FAILED_PRECONDITION",
      `${join(folder, name)} is damaged; delete it, and join again`,
      {},
      { cause },
    );
  }
}

/** Returns null if the server has not joined a site. */
export const readServer = (folder: string): ServerRecord | null => readJson(folder, SERVER_FILES.server, serverRecord);

export const readContact = (folder: string): z.infer<typeof contact> | null =>
  readJson(folder, SERVER_FILES.contact, contact);

/** Reads managers.json; null: missing or damaged. I/O errors throw: its epoch is needed to refuse outdated Managers. */
function readManagers(folder: string): z.infer<typeof managerList> | null {
  try {
    return readJson(folder, SERVER_FILES.managers, managerList);
  } catch (caught) {
    if (mayPass(AnantaError.from(caught).cause)) throw caught;
    return null; // a damaged list is overwritten by the next one
  }
}

/** Returns the addresses in managers.json, or null after any error: the caller can then try older addresses. */
const listedManagers = (folder: string): readonly string[] | null =>
  orNull(() => readManagers(folder))?.addresses ?? null;

/** Returns the newest known API addresses of the Managers, this server's own Manager first. */
export function knownManagers(folder: string): readonly string[] {
  const server = readServer(folder);
  const own = server?.replicas.find(({ nodeId }) => nodeId === server.nodeId)?.apiAddress;
  const all = listedManagers(folder) ?? server?.replicas.map(({ apiAddress }) => apiAddress) ?? [];
  return [...all.filter((address) => address === own), ...all.filter((address) => address !== own)];
}

/** Newest cluster epoch that a process of this server has received; 0: none. */
export const rememberedEpoch = (folder: string): number => readManagers(folder)?.clusterEpoch ?? 0;

/** Overwrites server.json and the list of Managers. The list has index 0, so a Manager's next list replaces it. */
export async function amendServer(folder: string, server: ServerRecord, addresses: readonly string[]): Promise<void> {
  const clusterEpoch = Math.max(server.clusterEpoch, rememberedEpoch(folder));
  await writeServerJson(folder, SERVER_FILES.managers, { addresses, clusterEpoch, index: 0 });
  await writeServerJson(folder, SERVER_FILES.server, server);
}

/** Stores the list unless the folder has it or a newer one. A longer list wins a tie: old releases omit learners. */
export async function rememberManagers(folder: string, told: ReportedManagers): Promise<void> {
  const list = { addresses: told.addresses ?? [], clusterEpoch: told.clusterEpoch ?? 0, index: told.index ?? 0 };
  const known = readManagers(folder);
  const lead =
    known &&
    (list.clusterEpoch - known.clusterEpoch ||
      list.index - known.index ||
      list.addresses.length - known.addresses.length);
  if (lead !== null && lead <= 0) return;
  await writeServerJson(folder, SERVER_FILES.managers, list);
}

/** Returns the stored feature level of the site; 0: below level 9, or not known. */
export const rememberedLevel = (folder: string): number => Number(readServerFile(folder, SERVER_FILES.level)) || 0;

export async function rememberLevel(folder: string, level: number): Promise<void> {
  if (rememberedLevel(folder) !== level) await writeServerFile(folder, SERVER_FILES.level, `${level}\n`);
}

export const writeServerJson = (folder: string, name: string, value: object): Promise<void> =>
  writeServerFile(folder, name, `${JSON.stringify(value, null, 2)}\n`);

export async function writeCertificates(
  folder: string,
  certificates: readonly { readonly role: string; readonly pem: string }[],
): Promise<void> {
  // The operator's certificate is written first: no process watches it, so none would renew it after a crash.
  for (const role of ALL_ROLES.toReversed()) {
    const pem = certificates.find((one) => one.role === role)?.pem;
    if (pem !== undefined) await writeServerFile(folder, certificateFileOf(role), pem);
  }
}

/** Creates the folder with mode 0700. Its parents get 0755, because they also contain the processes' data folders. */
export async function makeServerFolder(folder: string): Promise<void> {
  await attempt(folder, async () => {
    await mkdir(join(folder, ".."), { recursive: true, mode: 0o755 });
    await mkdir(folder, { recursive: true, mode: 0o700 });
  });
}

/** Replaces a file atomically and durably. Only the folder's owner can read the file, even if root wrote it. */
export async function writeServerFile(folder: string, name: string, text: string): Promise<void> {
  const path = join(folder, name);
  await attempt(path, async () => writeAtomically(path, text, { mode: OWNER_ONLY, owner: await stat(folder) }));
}

async function attempt(path: string, write: () => Promise<void>): Promise<void> {
  try {
    await write();
  } catch (cause) {
    const message = `cannot write ${path}: ${(cause as Error).message}`; // thrown by node:fs
    throw new AnantaError("FAILED_PRECONDITION", message, { path }, { cause });
  }
}
