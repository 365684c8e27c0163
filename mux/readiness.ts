/** Lists what prevents a MUX from doing its work. /readyz, metrics and `ananta get muxes` show this list. */
import type { IpAddress } from "../lib/core/brands.js";
import type { ManagerClientStatus } from "./control/mux-manager-client.js";
import type { RouterSessionStatus } from "./routing/route-announcer.js";

/** State of this MUX's routes at its routers. */
export interface RouteStatus {
  readonly announced: readonly IpAddress[];
  /** Reason why no router has the VIPs, or some of them. Null: at least one has them. */
  readonly routeProblem: string | null;
  /** Reason why packets to the VIPs may not arrive here. Null: none is known. */
  readonly pathProblem: string | null;
  /** True until the first path test has a result. Meanwhile the MUX is not ready, but reports no fault. */
  readonly isPathPending?: boolean;
  /** Reason why this MUX cannot forward packets. Null: it can. */
  readonly ioProblem: string | null;
  readonly routers: readonly RouterSessionStatus[];
}

export interface ReadinessCheck {
  readonly name: "interface" | "replica" | "tables" | "announcing" | "routes" | "path";
  readonly ok: boolean;
  /** Explanation to show if the check fails. */
  readonly reason: string;
}

export function readinessOf(status: ManagerClientStatus & RouteStatus): readonly ReadinessCheck[] {
  const { activeReplica, inForce, membership, routeProblem, pathProblem, ioProblem } = status;
  return [
    { name: "interface", ok: ioProblem === null, reason: ioProblem ?? "" },
    { name: "replica", ok: activeReplica !== null, reason: "no Manager replica can be reached" },
    { name: "tables", ok: inForce.index > 0, reason: "no view is in force yet" },
    { name: "announcing", ok: membership === "announcing", reason: `membership is ${membership}` },
    { name: "routes", ok: routeProblem === null, reason: routeProblem ?? "" },
    {
      name: "path",
      ok: pathProblem === null && status.isPathPending !== true,
      reason: pathProblem ?? "the first test packets are on their way",
    },
  ];
}

/** Faults that do not keep the MUX from forwarding. `ananta status` shows them. */
export const warningsOf = (routers: readonly RouterSessionStatus[]): string[] =>
  routers.flatMap(({ router, bfdProblem }) => (bfdProblem === null ? [] : `BFD with ${router} is down: ${bfdProblem}`));

/** Maximum number of VIPs that a warning names. */
const NAMED_MAX = 3;

/** The warning about the VIPs that are flooded (`dataplane/floods.ts`). */
export function floodWarnings(vips: readonly IpAddress[]): string[] {
  if (vips.length === 0) return [];
  const more = vips.length > NAMED_MAX ? ` and ${vips.length - NAMED_MAX} more` : "";
  const named = `${vips.slice(0, NAMED_MAX).join(", ")}${more} ${vips.length === 1 ? "is" : "are"} flooded`;
  return [`${named}: new flows follow the hash and are not remembered, and least connections rests`];
}

export const STICKY_WARNING =
  "a pool has used its share of the stick table: further clients may move when it changes; lower its affinitySeconds";
