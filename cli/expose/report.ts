/** [pure] The final report of `ananta expose`: which backends serve an address, and which failures it survives. */
import { listed } from "../../lib/core/listed.js";
import { AGENTLESS_OFFER } from "./agentless.js";
import type { Backend } from "./facts.js";

/** Maximum number of backends that get a line of their own. */
const BACKENDS_NAMED_MAX = 10;

const WITHOUT_AGENT =
  "A backend is served only if it runs the Host Agent, or its hypervisor does: ananta join --roles host ADDRESS TOKEN";

export interface Service {
  /** URL of a port, or the address for outbound flows. */
  readonly url: string;
  readonly isOutbound: boolean;
  /** Reason why packets for the VIP reach no MUX; null: they do. */
  readonly unreachable: string | null;
  readonly backends: readonly Backend[];
  /** Sentence that says why its pool fails open; null: it does not. */
  readonly failingOpen: string | null;
  /** Name of the server whose MUX is the only one that announces the VIP; empty if there are several. */
  readonly onlyMuxes: readonly string[];
}

const works = ({ state }: Backend): boolean => state === "serving" || state === "unchecked";

const standsBy = ({ state }: Backend): boolean => state === "standby";

/** True if the service is reachable, and works on every backend that should get new flows. */
export const isWhole = ({ unreachable, backends }: Service): boolean =>
  unreachable === null &&
  backends.some(works) &&
  backends.every((one) => works(one) || standsBy(one) || one.state === "draining");

/** True if waiting will not change the report. If backends only stand by, one of them is about to take over. */
export const isSettled = ({ unreachable, backends }: Service): boolean =>
  unreachable === null &&
  backends.every(({ state }) => state !== "unsettled") &&
  (backends.some(works) || !backends.some(standsBy));

const nameOf = ({ dip, host, carriers }: Backend): string =>
  host === "" ? dip : `${dip} ${carriers ? "" : "on "}${host}`;

export function serviceLines(service: Service): readonly string[] {
  const { url, unreachable, backends, failingOpen } = service;
  if (unreachable !== null) return [`${url} is not reachable: ${unreachable}`];
  const others = backends.filter((one) => !works(one));
  const details = others.slice(0, BACKENDS_NAMED_MAX).map((one) => `${nameOf(one)}: ${one.reason}`);
  if (others.length > details.length) details.push(`and ${others.length - details.length} more`);
  const [first, second] = backends.filter(works);
  if (first && !second && backends.some(standsBy)) details.unshift(`${nameOf(first)}: serves`);
  const unchecked = backends.filter(({ state }) => state === "unchecked").map(({ dip }) => dip);
  if (unchecked.length > 0) details.push(`not checked whether the service runs: ${listed(unchecked)}`);
  details.push(...new Set(others.flatMap(({ remedy }) => (remedy === undefined ? [] : `Remedy: ${remedy}`))));
  if (backends.some(({ host, carriers }) => host === "" && !carriers))
    details.push(WITHOUT_AGENT, ...(service.isOutbound ? [] : [AGENTLESS_OFFER]));
  if (failingOpen !== null) details.unshift(failingOpen);
  const anyway = others.filter(({ servesAnyway }) => servesAnyway === true).length;
  const verb = service.isOutbound ? "is the outbound address of" : unchecked.length > 0 ? "leads to" : "is served by";
  const count = `${backends.length - others.length + anyway} of ${backends.length} backend${backends.length === 1 ? "" : "s"}`;
  const end = anyway > 0 ? ", but only because its pool fails open" : survivalText(service);
  return [`${url} ${verb} ${count}${end}`, ...details.map((line) => `  ${line}`)];
}

function survivalText({ backends, onlyMuxes }: Service): string {
  const hostsOf = (some: readonly Backend[]): readonly string[] => [
    ...new Set(some.flatMap(({ host, carriers }) => carriers ?? host)),
  ];
  const serving = hostsOf(backends.filter(works));
  if (serving.length === 0) return "";
  const hosts = hostsOf(backends.filter((one) => works(one) || standsBy(one)));
  const onlyHosts = hosts.length === 1 ? hosts : [];
  const weak = [...new Set([...onlyHosts, ...onlyMuxes])].map((server) => {
    const has = [
      ...(onlyHosts.includes(server)
        ? [backends.some(({ carriers }) => carriers) ? "the only way to the backends" : "all backends that work"]
        : []),
      ...(onlyMuxes.includes(server) ? ["the only MUX"] : []),
    ];
    return `${server}, which has ${has.join(" and ")}`;
  });
  if (weak.length === 0)
    return `, and survives the loss of any one server${serving.length === 1 ? " if a standby takes over" : ""}`;
  return `, but does not survive the loss of ${weak.join(", or of ")}`;
}
