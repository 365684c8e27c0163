/** Problems of the interfaces of a host, in words for operators. */
import type { DipId } from "../../lib/core/brands.js";
import { shellWord } from "../../lib/core/quoting.js";
import { backendsIn, type HostItem } from "../../lib/dataplane/host-items.js";
import type { HostNetwork } from "../../lib/linux/network/host-network.js";
import type { Link } from "../../lib/linux/network/netlink-messages.js";
import type { NetworkView } from "../../lib/linux/network/network-view.js";
import type { TapDevice } from "../../lib/linux/ports/tap-device.js";
import type { Log } from "../../lib/runtime/env.js";
import type { DipConfig } from "../config.js";

/** Returns why no backend can be served through the uplink, or why the server's own DIP cannot. Null: all is well. */
export function uplinkProblem(
  name: string,
  link: Link | null,
  view: NetworkView,
  dips: readonly DipConfig[],
): string | null {
  if (link === null) return `there is no interface ${name}`;
  if (!link.isUp) return `${name} is down; run: ip link set ${shellWord(name)} up`;
  if (!link.hasCarrier) return `${name} has no carrier`;
  if (link.kind !== "bridge" && dips.some(({ nic }) => nic === name))
    return `${name} is the uplink and no bridge, so it cannot be the nic of a backend`;
  const own = new Set(view.addresses.map(({ address }) => address));
  const missing = dips.find(({ nic, routed, address }) => nic === null && routed !== true && !own.has(address));
  return missing === undefined ? null : `this server does not have the address of its DIP ${missing.address}`;
}

/** Returns why the programs cannot pass packets to the agent, or null. Call it after the devices were restored. */
export function tapProblem(
  taps: readonly (Pick<TapDevice, "staysDown"> | undefined)[],
  network: HostNetwork,
): string | null {
  const [name] = taps.flatMap((tap) => tap?.staysDown(network) ?? []);
  return name === undefined ? null : `the agent's device ${name} stays down; try: ip link set ${shellWord(name)} up`;
}

/** Returns what is wrong with an interface that the settings name. The other interfaces are served nevertheless. */
export function backendProblem(name: string, link: Link | null, mtuBytes: number): string | null {
  if (link === null) return `there is no interface ${name}: its backends get no packets until there is`;
  if (link.name !== name)
    return `${name} was renamed to ${link.name}: change the settings before the agent's next start`;
  if (!link.isUp || !link.hasCarrier) return `${name} is down`;
  if (link.mtuBytes <= mtuBytes) return null;
  return (
    `${name} takes packets of ${link.mtuBytes} bytes, the uplink only ${mtuBytes}: its backends must ` +
    `learn that for each destination; ip link set ${shellWord(name)} mtu ${mtuBytes}`
  );
}

/** Returns the DIPs that a VIP leads to and that have no health check. */
export function uncheckedMembers(items: readonly HostItem[]): ReadonlySet<DipId> {
  const backendOf = backendsIn(items);
  const dipIds = new Set(
    items.flatMap((item) => (item.kind === "endpoint" && !item.ended ? backendOf(item.dipId) : [])),
  );
  for (const item of items) if (item.kind === "probe") dipIds.delete(backendOf(item.dipId));
  return dipIds;
}

/** Returns why a backend is unreachable, or null. `dips` have no health check that would report it to the Managers. */
export function uncheckedProblem(dips: readonly DipConfig[], linkOf: (name: string) => Link | null): string | null {
  for (const { nic, address } of dips) {
    if (nic === null) continue;
    const link = linkOf(nic);
    if (link?.isUp !== true || !link.hasCarrier)
      return `${nic}, the interface of ${address}, is ${link ? "down" : "missing"}`;
  }
  return null;
}

/** Logs each problem once when it begins, and once when it ends. */
export class InterfaceProblems {
  readonly #log: Log;
  #before: ReadonlyMap<string, string | null> = new Map();

  constructor(log: Log) {
    this.#log = log;
  }

  /** `problems`: by the name of the interface. */
  report(problems: ReadonlyMap<string, string | null>): void {
    for (const [name, problem] of problems) {
      if (problem === (this.#before.get(name) ?? null)) continue;
      if (problem === null) this.#log.info("interface works again", { interface: name });
      else this.#log.warn(problem, { interface: name });
    }
    this.#before = problems;
  }
}
