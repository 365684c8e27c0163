/** [pure] The last words of `ananta expose`: who serves an address, and which loss it survives. */
import { listed } from "../../lib/core/listed.js";
import type { Machine } from "./facts.js";

/** Maximum number of machines that get a line of their own. */
const MACHINES_NAMED_MAX = 10;

export interface Service {
  /** URL of a port, or the address for outbound flows. */
  readonly url: string;
  readonly isOutbound: boolean;
  /** Reason why no packet arrives; null: they do. */
  readonly unreachable: string | null;
  readonly machines: readonly Machine[];
  /** Servers with the only MUX that announces. */
  readonly onlyMuxes: readonly string[];
}

const works = ({ state }: Machine): boolean => state === "serving" || state === "unchecked";

/** True if it works on every machine that should get new flows. */
export const isWhole = ({ unreachable, machines }: Service): boolean =>
  unreachable === null &&
  machines.some(works) &&
  machines.every((one) => works(one) || one.state === "draining" || one.state === "standby");

/** True if waiting will not change the report. */
export const isSettled = ({ unreachable, machines }: Service): boolean =>
  unreachable === null && machines.every(({ state }) => state !== "unsettled");

export function serviceLines(service: Service): readonly string[] {
  const { url, unreachable, machines } = service;
  if (unreachable !== null) return [`${url} is not reachable: ${unreachable}`];
  const others = machines.filter((one) => !works(one));
  const details = others.slice(0, MACHINES_NAMED_MAX).map(({ dip, host, reason }) => {
    return `${dip}${host === "" ? "" : ` on ${host}`}: ${reason}`;
  });
  if (others.length > details.length) details.push(`and ${others.length - details.length} more`);
  const unchecked = machines.filter(({ state }) => state === "unchecked").map(({ dip }) => dip);
  if (unchecked.length > 0) details.push(`not checked whether the service runs: ${listed(unchecked)}`);
  const verb = service.isOutbound ? "is the outbound address of" : unchecked.length > 0 ? "leads to" : "is served by";
  const count = `${machines.length - others.length} of ${machines.length} machine${machines.length === 1 ? "" : "s"}`;
  return [`${url} ${verb} ${count}${survivalText(service)}`, ...details.map((line) => `  ${line}`)];
}

function survivalText({ machines, onlyMuxes }: Service): string {
  const hosts = [...new Set(machines.filter(works).map(({ host }) => host))];
  if (hosts.length === 0) return "";
  const onlyHosts = hosts.length === 1 ? hosts : [];
  const weak = [...new Set([...onlyHosts, ...onlyMuxes])].map((server) => {
    const has = [
      ...(onlyHosts.includes(server) ? ["all machines that work"] : []),
      ...(onlyMuxes.includes(server) ? ["the only MUX"] : []),
    ];
    return `${server}, which has ${has.join(" and ")}`;
  });
  if (weak.length === 0) return ", and survives the loss of any one server";
  return `, but does not survive the loss of ${weak.join(", or of ")}`;
}
