/**
 * The record of what `init` or `join` has been asked to do on this server, and how far it has come. It is written
 * before anything else and removed after everything else, so the next command knows what an interrupted one has left.
 *
 *     none --init, join--> installing --it serves--> installed --leave--> removing --> none
 *                              '--failure--> leaving --the site has let it go--^
 */
import { z } from "zod";
import { AnantaError } from "../../lib/core/errors.js";
import { ipAddress, processName } from "../../lib/runtime/setting-parts.js";
import { ROLES } from "../site/site-schema.js";
import type { LocalServer } from "./local-server.js";

export const SETTINGS_FOLDER = "/etc/ananta";
export const SETUP_FILE = `${SETTINGS_FOLDER}/setup.json`;

/** Choices of the first server, which the others inherit. */
const siteChoices = z.object({
  /** Null: the MUXes answer ARP and neighbour discovery. */
  bgp: z.object({ routers: z.array(ipAddress), routerAsn: z.number(), asn: z.number() }).nullable(),
  /** Prefixes that contain the first addresses for VIPs, for the filters of routers. */
  vipPrefixes: z.array(z.string()),
  /** Subnet of all MUXes without BGP; null: not known. */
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
  /** Keys and users of MUX and Host Agent (`sync-keys.ts`). Absent: they share those of the server. */
  roleKeys: z.enum(["switching", "separate", "reverting", "failed"]).optional(),
  /** Failed checks of each role before a restart that has not succeeded yet. Its repetition excuses only these. */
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

/** `text` is what the first server has stored in the site. Without it, MUXes use no router. */
export const choicesIn = (text: string): SiteChoices =>
  parsed(siteChoices, text) ?? { bgp: null, vipPrefixes: [], muxSubnet: null };

function parsed<Value>(schema: z.ZodType<Value>, text: string): Value | null {
  try {
    return schema.parse(JSON.parse(text));
  } catch {
    return null;
  }
}
