/** Settings of a Host Agent as operators write them in file, environment and flags (docs/settings.md). */
import { z } from "zod";
import { AnantaError } from "../lib/core/errors.js";
import { given } from "../lib/core/present.js";
import type { Uplink } from "../lib/linux/network/uplink.js";
import {
  captureMegabytes,
  clusterId,
  ipAddress,
  managerAddresses,
  processFields,
  processName,
  timingSettings,
  uplinkFields,
} from "../lib/runtime/setting-parts.js";
import { ipPort } from "../lib/runtime/settings.js";
import { AGENT_TIMINGS, FLOW_RECORDS, agentConfig, type AgentConfig, type AgentOptions } from "./config.js";

/** Maximum number of DIPs in one hello. */
const DIPS_MAX = 1_024;

const dip = z.strictObject({
  tenant: z.string().min(1).default("default"),
  address: ipAddress,
  locator: ipAddress.optional(),
  nic: z.string().min(1).nullable().default(null),
});

export const agentSettings = z.object({
  name: processName,
  clusterId,
  managers: managerAddresses,
  captureMegabytes,
  dataFolder: z.string().min(1),
  dips: z.array(dip).max(DIPS_MAX).optional(),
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
export interface AgentSurroundings {
  /** Throws FAILED_PRECONDITION if the interface does not exist or lacks an address. */
  uplink(io: Exclude<AgentSettings["io"], { kind: "fabric" }>): Uplink;
}

/** Throws INVALID_ARGUMENT if a setting is missing that cannot be read from the system. */
export function configOf(settings: AgentSettings, system: AgentSurroundings): AgentConfig {
  const { io, dips, timings } = settings;
  const common = {
    name: settings.name,
    clusterId: settings.clusterId,
    managers: settings.managers,
    dataFolder: settings.dataFolder,
    flowRecords: settings.flowRecords,
    flowRecordHours: settings.flowRecordHours,
    captureMegabytes: settings.captureMegabytes,
    opsAddress: settings.opsAddress,
    timings: { ...AGENT_TIMINGS, ...given(timings) },
  };
  if (io.kind === "fabric") {
    if (dips === undefined) throw new AnantaError("INVALID_ARGUMENT", "dips: missing; list the machines of this host");
    const without = dips.findIndex(({ nic }) => nic === null);
    if (without >= 0)
      throw new AnantaError("INVALID_ARGUMENT", `dips.${without}.nic: missing; io.kind fabric needs host:port here`);
    return agentConfig({ ...common, dips: dips.map(optionsOf), io });
  }
  const uplink = system.uplink(io);
  const { router, routerIpv6, mtu } = io;
  return agentConfig({
    ...common,
    dips: dips?.map(optionsOf) ?? [{ address: uplink.ownAddress }],
    followsAddress: dips === undefined,
    io: { ...uplink, kind: "linux", given: { router, routerIpv6, mtu }, gateways: io.gateways, fast: io.fast },
  });
}

const optionsOf = ({ tenant, address, locator, nic }: z.infer<typeof dip>): AgentOptions["dips"][number] => ({
  tenant,
  address,
  locator: locator ?? address,
  nic,
});
