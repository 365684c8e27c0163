/** Turns the settings that an operator has written for a Manager into its configuration. `config.ts` defines both. */
import { nodeId } from "../lib/core/brands.js";
import { type ManagerConfig, managerConfig, type ManagerSettings } from "./config.js";
import { dnsConfigOf } from "./dns/settings.js";

export { type ManagerSettings, managerSettings } from "./config.js";

export const configOf = (settings: ManagerSettings): ManagerConfig =>
  managerConfig({
    ...settings,
    nodeId: nodeId(settings.nodeId),
    replicas: settings.replicas.map((replica) => ({ ...replica, nodeId: nodeId(replica.nodeId) })),
    dns: settings.dns === null ? null : dnsConfigOf(settings.dns),
  });
