/**
 * The record of what `init` or `join` has been asked to do on this server, and how far it has come. It is written
 * before anything else and removed after everything else, so the next command knows what an interrupted one has left.
 *
 *     none --init, join--> installing --it serves--> installed --leave--> removing --> none
 *                              '--failure--> leaving --the site has removed it-^
 */
import { z } from "zod";
import { AnantaError, orNull } from "../../lib/core/errors.js";
import { ipAddress, processName } from "../../lib/settings/setting-parts.js";
import { ROLES } from "../site/site-schema.js";
import type { LocalServer } from "./local-server.js";

export const SETTINGS_FOLDER = "/etc/ananta";
export const SETUP_FILE = `${SETTINGS_FOLDER}/setup.json`;

/** Choices of the first server, which the others inherit. */
const siteChoices = z.object({
  /** Null: the MUXes answer ARP and neighbour discovery. */
  bgp: z.object({ routers: z.array(ipAddress), routerAsn: z.number(), asn: z.number() }).nullable(),
  /** Prefixes that cover the `--addresses` of `init`, for the route filters of routers. */
  vipPrefixes: z.array(z.string()),
  /** Subnet that all MUXes must be in if the site has no BGP; null: not known. */
  muxSubnet: z.string().nullable(),
  /** True: the processes show their metrics to the network. */
  metrics: z.boolean().optional(),
});
export type SiteChoices = z.infer<typeof siteChoices>;

const setup = z.object({
  stage: z.enum(["installing", "installed", "leaving", "removing"]),
  command: z.enum(["init", "join"]),
  name: processName,
  interface: z.string(),
  address: ipAddress,
  roles: z.array(z.enum(ROLES)),
  choices: siteChoices,
  /** Ranges of the first AddressPool. */
  addresses: z.array(z.string()),
  /** Life of certificates; null: the default, or that of the site. */
  certificateSeconds: z.number().nullable(),
  /** Node id of the Manager whose first start is over; 0: none. */
  startedNodeId: z.number().int(),
  /** Progress of giving MUX and Host Agent their own keys and users (`sync-keys.ts`). Absent: not begun. */
  roleKeys: z.enum(["switching", "separate", "reverting", "failed"]).optional(),
  /** Checks of each role that failed before an unfinished restart. A repeated restart tolerates only these. */
  excused: z.partialRecord(z.enum(ROLES), z.array(z.string())).optional(),
  /** Present while `recover` is under way: its epoch, and the servers that it removes. */
  recovery: z.object({ clusterEpoch: z.number().int(), lost: z.array(z.string()).readonly() }).optional(),
});
export type Setup = z.infer<typeof setup>;

export const hasRoleKeys = ({ roleKeys }: Setup): boolean => roleKeys === "switching" || roleKeys === "separate";

/** Returns null on a server that neither `init` nor `join` has touched. */
export async function readSetup(server: LocalServer): Promise<Setup | null> {
  const text = await server.read(SETUP_FILE);
  if (text === null) return null;
  const found = parsed(setup, text);
  if (found !== null) return found;
  throw new AnantaError("FAILED_PRECONDITION", `${SETUP_FILE} is damaged; restore it, or run: ananta leave --force`);
}

export async function writeSetup(server: LocalServer, next: Setup): Promise<Setup> {
  await server.write(SETUP_FILE, `${JSON.stringify(next, null, 2)}\n`);
  return next;
}

/** Parses the choices that the first server has stored in the site. If they are missing, MUXes use no BGP. */
export const choicesIn = (text: string): SiteChoices =>
  parsed(siteChoices, text) ?? { bgp: null, vipPrefixes: [], muxSubnet: null };

const parsed = <Value>(schema: z.ZodType<Value>, text: string): Value | null =>
  orNull(() => schema.parse(JSON.parse(text)));
