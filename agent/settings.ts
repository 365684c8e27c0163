/** Turns the settings that an operator has written for an agent into its configuration. `config.ts` defines both. */
import { AnantaError } from "../lib/core/errors.js";
import { given } from "../lib/core/present.js";
import type { Uplink } from "../lib/linux/network/uplink.js";
import { type AgentConfig, agentConfig, type AgentSettings } from "./config.js";

export { type AgentSettings, agentSettings } from "./config.js";

/** Source of the values that the settings omit. */
export interface AgentSystem {
  /** Throws FAILED_PRECONDITION if the interface does not exist or lacks an address. */
  uplink(io: Exclude<AgentSettings["io"], { kind: "fabric" }>): Uplink;
}

/** Throws INVALID_ARGUMENT if a setting is missing that cannot be read from the system. */
export function configOf(settings: AgentSettings, system: AgentSystem): AgentConfig {
  const { io, dips } = settings;
  const common = { ...settings, timings: given(settings.timings) };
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
    return agentConfig({ ...common, dips, io });
  }
  const uplink = system.uplink(io);
  const { router, routerIpv6, mtu } = io;
  const located = dips?.map((dip) =>
    dip.routed === true ? { ...dip, locator: dip.locator ?? uplink.ownAddress } : dip,
  );
  return agentConfig({
    ...common,
    dips: located ?? [{ address: uplink.ownAddress }],
    followsAddress: dips === undefined,
    io: { ...uplink, kind: "linux", given: { router, routerIpv6, mtu }, gateways: io.gateways, fast: io.fast },
  });
}
