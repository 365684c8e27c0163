/** Settings of a Host Agent as operators write them in file, environment and flags (docs/reference/settings.md). */
import { z } from "zod";
import type { IpAddress } from "../lib/core/brands.js";
import { AnantaError } from "../lib/core/errors.js";
import { IDENTITY_LENGTH_MAX, BACKEND_NAME_LENGTH_MAX, BACKEND_TEXT } from "../lib/core/backend.js";
import { isPrefix } from "../lib/core/prefix.js";
import { given } from "../lib/core/present.js";
import type { Uplink } from "../lib/linux/network/uplink.js";
import {
  captureMegabytes,
  clusterId,
  folderPath,
  ipAddress,
  managerAddresses,
  processFields,
  processName,
  timingSettings,
  uplinkFields,
} from "../lib/runtime/setting-parts.js";
import { derived, ipPort } from "../lib/runtime/settings.js";
import { AGENT_TIMINGS, DIPS_MAX, FLOW_RECORDS, agentConfig, type AgentConfig, type AgentOptions } from "./config.js";

const backendText = (lengthMax: number) =>
  z.string().min(1).max(lengthMax).regex(BACKEND_TEXT, "is not ASCII without spaces").optional();

const dip = z.strictObject({
  tenant: z.string().min(1).default("default"),
  address: ipAddress,
  locator: ipAddress.optional(),
  nic: z.string().min(1).nullable().default(null),
  routed: z.boolean().optional(),
  identity: backendText(IDENTITY_LENGTH_MAX),
  name: backendText(BACKEND_NAME_LENGTH_MAX),
  mac: z
    .string()
    .regex(/^[0-9a-f]{2}(:[0-9a-f]{2}){5}$/, "is not a hardware address like 02:42:ac:11:00:02")
    .optional(),
});

const discovery = z.strictObject({
  tenant: processName.default("default"),
  networks: z.array(z.string().refine(isPrefix, "is not a prefix like 10.244.0.0/16")).default([]),
  roster: z.string().min(1).nullable().default(null),
});

const commandSettings = z.strictObject({
  argv: z
    .array(z.string().refine((word) => !word.includes("\0"), "has a null character"))
    .refine(
      ([program]) => program?.startsWith("/"),
      'does not begin with the full path of a program, as in ["/usr/bin/pg_isready", "-q"]',
    ),
  user: z
    .string()
    .regex(/^\w[\w.@-]*$/, "is not the name of a user")
    .exactOptional(),
  tenants: z.array(processName).min(1).exactOptional(),
});

const loginSettings = z.strictObject({
  user: z
    .string()
    .regex(/^[^\0]{1,128}$/, "is not a name of 1 to 128 characters")
    .exactOptional(),
  passwordFile: z.string().startsWith("/", "is not a full path, as in /etc/ananta/redis-password").exactOptional(),
  tenants: commandSettings.shape.tenants,
});

export const agentSettings = z.object({
  name: processName,
  clusterId,
  managers: managerAddresses,
  captureMegabytes,
  dataFolder: folderPath,
  dips: derived(z.array(dip).max(DIPS_MAX), "the server itself"),
  discovery: discovery.optional(),
  probeCommands: z.record(processName, commandSettings).default({}),
  memberCommands: z.record(processName, commandSettings).default({}),
  probeLogins: z.record(processName, loginSettings).default({}),
  carrierAddresses: z.array(ipAddress).max(64).default([]),
  io: z.discriminatedUnion("kind", [
    z.strictObject({ kind: z.literal("fabric"), listen: ipPort, router: ipPort, vmListen: ipPort }),
    z.strictObject({
      kind: z.literal("linux"),
      ...uplinkFields,
      gateways: z.array(ipAddress).default([]),
    }),
  ]),
  flowRecords: z.number().int().min(0).max(4_194_304).default(FLOW_RECORDS.flowRecords),
  flowRecordHours: z.number().min(0.1).max(720).default(FLOW_RECORDS.flowRecordHours),
  timings: timingSettings(AGENT_TIMINGS, 86_400_000),
  ...processFields,
});

export type AgentSettings = z.infer<typeof agentSettings>;

/** Source of the values that the settings omit. */
export interface AgentSystem {
  /** Throws FAILED_PRECONDITION if the interface does not exist or lacks an address. */
  uplink(io: Exclude<AgentSettings["io"], { kind: "fabric" }>): Uplink;
}

/** Throws INVALID_ARGUMENT if a setting is missing that cannot be read from the system. */
export function configOf(settings: AgentSettings, system: AgentSystem): AgentConfig {
  const { io, dips, timings } = settings;
  const common = {
    name: settings.name,
    clusterId: settings.clusterId,
    managers: settings.managers,
    dataFolder: settings.dataFolder,
    flowRecords: settings.flowRecords,
    flowRecordHours: settings.flowRecordHours,
    captureMegabytes: settings.captureMegabytes,
    probeCommands: settings.probeCommands,
    memberCommands: settings.memberCommands,
    probeLogins: settings.probeLogins,
    carrierAddresses: settings.carrierAddresses,
    opsAddress: settings.opsAddress,
    timings: { ...AGENT_TIMINGS, ...given(timings) },
  };
  const misrouted = dips?.findIndex(({ routed, nic }) => routed === true && nic !== null) ?? -1;
  if (misrouted >= 0)
    throw new AnantaError(
      "INVALID_ARGUMENT",
      `dips.${misrouted}.nic: a routed backend has none; leave out one of them`,
    );
  if (io.kind === "fabric") {
    if (settings.discovery !== undefined) throw new AnantaError("INVALID_ARGUMENT", "discovery: needs io.kind linux");
    if (dips === undefined) throw new AnantaError("INVALID_ARGUMENT", "dips: missing; list the backends of this host");
    const without = dips.findIndex(({ nic }) => nic === null);
    if (without >= 0)
      throw new AnantaError("INVALID_ARGUMENT", `dips.${without}.nic: missing; io.kind fabric needs host:port here`);
    return agentConfig({ ...common, dips: dips.map((one) => optionsOf(one, one.address)), io });
  }
  const uplink = system.uplink(io);
  const { router, routerIpv6, mtu } = io;
  return agentConfig({
    ...common,
    dips: dips?.map((one) => optionsOf(one, uplink.ownAddress)) ?? [{ address: uplink.ownAddress }],
    followsAddress: dips === undefined,
    ...given({ discovery: settings.discovery }),
    io: { ...uplink, kind: "linux", given: { router, routerIpv6, mtu }, gateways: io.gateways, fast: io.fast },
  });
}

function optionsOf(listed: z.infer<typeof dip>, serverAddress: IpAddress): AgentOptions["dips"][number] {
  const { tenant, address, nic, routed, identity, name, mac } = listed;
  const locator = listed.locator ?? (routed === true ? serverAddress : address);
  return { tenant, address, locator, nic, ...given({ routed, identity, name, mac }) };
}
