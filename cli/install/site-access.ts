/** Everything that the commands in this folder ask of the site. They use this server's own identity. */
import { operator, servers } from "../../lib/client/methods.js";
import { Client, type Survey } from "../../lib/client/client.js";
import { FEATURE_LEVEL_MAX } from "../../lib/core/feature-level.js";
import { roleFolders, syncFolders, writeRoleFolders } from "../../lib/identity/role-folders.js";
import {
  amendServer,
  identitySettings,
  knownManagers,
  readServer,
  rememberedEpoch,
  rememberedLevel,
  SERVER_FOLDER,
  type ServerRecord,
} from "../../lib/identity/server-folder.js";
import { createNodeEnv } from "../../lib/runtime/node/env.js";
import { foundSite, joinSite, leaveSite, registerFounder, separateKeys } from "../../lib/enrolment/enrol.js";
import { createToken } from "../../lib/enrolment/tokens.js";
import { statusOf } from "../../lib/client/message-parts.js";
import type { SnapshotFileFacts } from "../../manager/raft/index.js";
import type { ManagerSettings } from "../../manager/settings.js";
import type { ananta } from "../../proto/gen/wire.js";
import { siteKeys } from "../certs/site-keys.js";
import { type Membership, membershipsOf } from "../objects/memberships.js";
import { readObjects } from "../objects/read-objects.js";
import { restoreReplica, snapshotFacts, succeedReplica } from "../snapshot/restore-replica.js";
import { moveMembers } from "./moved-members.js";
import type { Shell } from "../terminal/shell.js";
import { type Outlook, outlookWithout } from "./outlook.js";
import { workingHosts } from "../../lib/objects/member-cause.js";

/** Number of servers that may join as Managers with the printed token. With the first server, that makes five. */
const FURTHER_MANAGERS = 4;

type Without<Call extends (options: never) => unknown> = Omit<Parameters<Call>[0], "folder">;

/** Operations on the site, and on this server's record of it. All changes are idempotent. */
export interface SiteAccess {
  /** Null: this server has neither founded nor joined a site. */
  record(): ServerRecord | null;
  found(options: Without<typeof foundSite>): Promise<ServerRecord>;
  /** Adds the first server to the site's list of servers. Its Manager must be running. */
  registerFounder(): Promise<void>;
  join(options: Without<typeof joinSite>): Promise<ServerRecord>;
  /** Rejects with `facts.isLast` on the last server of a site. */
  leave(options: Without<typeof leaveSite>): ReturnType<typeof leaveSite>;
  /** The site's feature level, as stored by the processes in the server's shared folder; 0: below 9, or unknown. */
  heardLevel(): number;
  /** Newest cluster epoch that each process of this server has followed; 0: none. */
  heardEpochs(): readonly number[];
  writeRoleFolders(record: ServerRecord): Promise<void>;
  syncFolders(record: ServerRecord): Promise<void>;
  separateKeys(step: Parameters<typeof separateKeys>[1]): ReturnType<typeof separateKeys>;
  outlookWithout(server: string): Promise<Outlook>;
  /** Writes the AddressPool "default". */
  setAddresses(addresses: readonly string[]): Promise<void>;
  /** Creates a token, and returns the command that uses it. */
  joinCommand(): Promise<string>;
  vipCount(): Promise<number>;
  /** Returns the reason of a host's drain; null: it is not drained. */
  drainOf(host: string): Promise<string | null>;
  /** True if the host has members that are up, and all their pools have such members on other hosts, too. */
  canSpare(host: string): Promise<boolean>;
  drain(host: string, reason: string): Promise<unknown>;
  undrain(host: string): Promise<unknown>;
  /** API addresses of the Managers, as this server knows them. */
  managers(): readonly string[];
  /** Replaces this server's record, and its list of the Managers. */
  amend(record: ServerRecord, managers: readonly string[]): Promise<void>;
  survey(): Promise<readonly Survey[]>;
  /** Lists the site's servers. It needs no majority. */
  servers(): Promise<readonly Pick<ananta.v1.Server, "name" | "nodeId" | "roles">[]>;
  /** True if the site was restored from a backup that is older than the last CA rotation. */
  needsRotation(): Promise<boolean>;
  /** Removes a server from the site, and returns its pool memberships. */
  removeServer(name: string): Promise<readonly Membership[]>;
  /** Changes the address of a host's pool members. Returns the names of the changed pools. */
  moveMembers(move: Parameters<typeof moveMembers>[1]): Promise<readonly string[]>;
  backupFacts(path: string): Promise<SnapshotFileFacts>;
  /** Makes the data folder of `next` from a backup, or from the folder of a stopped Manager. */
  restore(from: string | ManagerSettings, next: ManagerSettings, warn: (line: string) => void): Promise<unknown>;
}

/** Time limit in ms for the first Manager to elect itself and record the server. */
const FOUNDING_MS = 30_000;
const TIMEOUT_MS = 10_000;
/** Time in ms after which a Manager counts as silent. It is longer than for `status`, because more depends on it. */
const SURVEY_MS = 5_000;

const quietEnv = () => createNodeEnv({ logLevel: "silent" });

/** Ignores options and variables that name other Managers: these commands always act on this server's site. */
export function siteAccess(shell: Pick<Shell, "env" | "secured">): SiteAccess {
  const folder = SERVER_FOLDER;
  let made: Client | null = null;
  const client = (): Client =>
    (made ??= new Client({
      env: { ...shell.env, network: shell.secured(identitySettings(folder, "operator")).network },
      endpoints: knownManagers(folder),
      timeoutMs: TIMEOUT_MS,
    }));
  const status = async () => (await client().read(operator.clusterStatus, {})).response;
  return {
    record: () => readServer(folder),
    found: (options) => foundSite({ ...options, folder }),
    registerFounder: () => registerFounder({ folder, timeoutMs: FOUNDING_MS }),
    join: (options) => joinSite({ ...options, folder }),
    leave: (options) => leaveSite({ ...options, folder }),
    heardLevel: () => rememberedLevel(folder),
    heardEpochs: () => [folder, ...roleFolders(folder)].map(rememberedEpoch),
    writeRoleFolders: (record) => writeRoleFolders(quietEnv(), folder, record),
    syncFolders: (record) => syncFolders(quietEnv(), folder, record),
    separateKeys: (step) => separateKeys(folder, step),
    outlookWithout: (server) => outlookWithout(client(), server),
    setAddresses: async (addresses) => {
      const objects = [{ metadata: { name: "default" }, addressPool: { addresses: [...addresses] } }];
      await client().change(operator.apply, { objects, featureLevel: FEATURE_LEVEL_MAX });
    },
    joinCommand: async () => (await createToken(client(), { managersMax: FURTHER_MANAGERS })).joinCommand,
    vipCount: async () => (await status()).vips,
    drainOf: async (host) => (await status()).hosts.find(({ name }) => name === host)?.drain?.reason ?? null,
    canSpare: async (host) => {
      const pools = await readObjects(client(), { kind: "BackendPool", tenant: "" });
      const served = pools
        .map((pool) =>
          statusOf(pool)
            .members.filter(({ health }) => health === "up")
            .flatMap(workingHosts),
        )
        .filter((hosts) => hosts.includes(host));
      return served.length > 0 && served.every((hosts) => hosts.some((other) => other !== host));
    },
    drain: (host, reason) => client().change(operator.drainHost, { host, reason }),
    undrain: (host) => client().change(operator.undrainHost, { host }),
    managers: () => knownManagers(folder),
    amend: async (record, managers) => {
      for (const one of [...roleFolders(folder), folder]) await amendServer(one, record, managers);
      made?.close();
      made = null;
    },
    survey: () => client().survey({ digest: false, deadlineMs: SURVEY_MS }),
    servers: async () => (await client().read(servers.listServers, { stale: true })).response.servers,
    needsRotation: async () => (await siteKeys(client(), { stale: true })).authority.isAheadOfState,
    removeServer: async (name) => {
      const memberships = await membershipsOf(client(), name);
      await client().changeAgain(servers.removeServer, { name });
      return memberships;
    },
    moveMembers: (move) => moveMembers(client(), move),
    backupFacts: (path) => snapshotFacts(shell.env.disk, path),
    restore: (from, next, warn) =>
      typeof from === "string"
        ? restoreReplica(shell.env.disk, from, next)
        : succeedReplica(shell.env, { former: from, next, warn }),
  };
}
