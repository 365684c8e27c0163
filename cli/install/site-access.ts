/** Everything that `init`, `join`, `leave` and `restart` ask of the site. They use this server's own identity. */
import { operator } from "../../lib/client/methods.js";
import { Client } from "../../lib/client/client.js";
import { FEATURE_LEVEL_MAX } from "../../lib/core/feature-level.js";
import {
  identitySettings,
  knownManagers,
  readServer,
  SERVER_FOLDER,
  type ServerRecord,
} from "../../lib/runtime/node/enrolment/server-folder.js";
import { foundSite, joinSite, leaveSite, registerFounder } from "../../lib/enrolment/enrol.js";
import { createToken } from "../../lib/enrolment/tokens.js";
import { statusOf } from "../../lib/client/message-parts.js";
import type { Shell } from "../terminal/shell.js";
import { type Outlook, outlookWithout } from "./outlook.js";

type Without<Call extends (options: never) => unknown> = Omit<Parameters<Call>[0], "folder">;

/** Each change may be repeated. */
export interface SiteAccess {
  /** Null: this server has neither founded nor joined a site. */
  record(): ServerRecord | null;
  found(options: Without<typeof foundSite>): Promise<ServerRecord>;
  /** Records the first server. Its Manager must run. */
  registerFounder(): Promise<void>;
  join(options: Without<typeof joinSite>): Promise<ServerRecord>;
  /** Rejects with `facts.isLast` on the last server of a site. */
  leave(options: Without<typeof leaveSite>): ReturnType<typeof leaveSite>;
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
}

/** Time limit in ms for the first Manager to elect itself and record the server. */
const FOUNDING_MS = 30_000;
const TIMEOUT_MS = 10_000;

/** Options and variables that name other Managers do not count: the commands concern this server's site. */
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
    outlookWithout: (server) => outlookWithout(client(), server),
    setAddresses: async (addresses) => {
      const objects = [{ metadata: { name: "default" }, addressPool: { addresses: [...addresses] } }];
      await client().change(operator.apply, { objects, featureLevel: FEATURE_LEVEL_MAX });
    },
    joinCommand: async () => (await createToken(client(), {})).joinCommand,
    vipCount: async () => (await status()).vips,
    drainOf: async (host) => (await status()).hosts.find(({ name }) => name === host)?.drain?.reason ?? null,
    canSpare: async (host) => {
      const { pages } = await client().readPages(operator.list, { kind: "BackendPool", tenant: "" });
      const served = pages
        .flatMap(({ objects }) => objects)
        .map((pool) => statusOf(pool).members.filter(({ health }) => health === "up"))
        .filter((members) => members.some((member) => member.host === host));
      return served.length > 0 && served.every((members) => members.some((member) => member.host !== host));
    },
    drain: (host, reason) => client().change(operator.drainHost, { host, reason }),
    undrain: (host) => client().change(operator.undrainHost, { host }),
  };
}
