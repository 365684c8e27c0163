/**
 * Schema of a site file: the servers of a site, their addresses and roles, and the routers of its MUXes.
 * `docs/reference/site-file.md` lists the fields for operators.
 */
import { z } from "zod";
import { CLUSTER_EPOCH_MAX } from "../../lib/core/cluster-epoch.js";
import {
  choice,
  error,
  integer,
  ipAddress,
  list,
  mapping,
  name,
  shortText,
} from "../../lib/documents/schema-values.js";
import { show } from "../../lib/objects/problems.js";
import { TLS_MODES } from "../../lib/tls/settings.js";

export const ROLES = ["manager", "mux", "host"] as const;
export type Role = (typeof ROLES)[number];

const CLUSTER_ID_RIGHT = "make one with: openssl rand -hex 16";
const clusterIdError = error((input) => {
  // YAML reads an id without letters, or with "e" as its only one, as a number.
  if (typeof input === "number") return `YAML reads it as a number; write "${input}" in quotes`;
  return `${show(input)} is not 32 hex digits; ${CLUSTER_ID_RIGHT}`;
}, CLUSTER_ID_RIGHT);

const interfaceName = shortText(
  "the name of a network interface",
  15,
  /^(?!\.{1,2}$)[!-.0-~]+$/,
  "use at most 15 characters without spaces, as in eth0",
);
const absolutePath = shortText("an absolute path", 255, /^\/[!-~]*$/, 'begin it with "/", without spaces');
const asn = integer("an AS number", "use 1 to 4294967294", 1, 4_294_967_294);

/** Settings of processes. Their own schemas check them, after the site's values have been added. */
const settings = z.record(z.string(), z.unknown(), mapping("a mapping of settings")).optional();

const router = z.strictObject(
  {
    name: name("name the router"),
    address: ipAddress("10.0.0.1"),
    asn,
    passwordFile: absolutePath.optional(),
    muxes: z.array(name("name a MUX"), list("MUXes")).optional(),
  },
  mapping("a mapping with name, address and asn"),
);

const server = z.strictObject(
  {
    name: name("name the server"),
    address: ipAddress("10.0.0.11"),
    roles: z
      .array(choice(ROLES, "a role"), list("roles"))
      .min(1, { error: "empty; name at least one of manager, mux and host" }),
    nodeId: integer("a node id", "use 1 to 65535", 1, 65_535).optional(),
    interface: interfaceName.optional(),
    manager: settings,
    mux: settings,
    host: settings,
  },
  mapping("a mapping with name, address and roles"),
);

const backups = z.strictObject(
  {
    schedule: shortText(
      "a schedule",
      6,
      /^(hourly|daily|weekly|([01][0-9]|2[0-3]):[0-5][0-9])$/,
      'use hourly, daily, weekly, or a time of day as in "02:00"',
    ).default("02:00"),
    keep: integer("a number of files", "use 1 to 10000", 1, 10_000).default(14),
    folder: absolutePath.default("/var/lib/ananta/backups"),
  },
  mapping("a mapping with schedule, keep and folder"),
);

export const siteSchema = z.strictObject(
  {
    clusterId: z.string(clusterIdError).regex(/^[0-9a-f]{32}$/, clusterIdError),
    clusterEpoch: integer("an epoch", "use 1, and one more after each restore", 1, CLUSTER_EPOCH_MAX).default(1),
    tls: choice(TLS_MODES, "a mode").default("required"),
    interface: interfaceName.optional(),
    users: choice(["shared", "separate"], "a kind of users").default("shared"),
    backups: backups.prefault({}),
    managers: settings,
    muxes: settings,
    hosts: settings,
    routers: z.array(router, list("routers")).default([]),
    servers: z.array(server, list("servers")).min(1, { error: "empty; list at least one server" }),
  },
  mapping("a mapping with clusterId and servers"),
);

export type Site = z.output<typeof siteSchema>;
export type Server = Site["servers"][number];
export type Router = Site["routers"][number];
export type Settings = Readonly<Record<string, unknown>>;
