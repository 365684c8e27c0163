/** Warnings about the objects of a change that the Managers accept. */
import { listed } from "../../../lib/core/listed.js";
import { agentlessMembers } from "../../../lib/objects/backend-pool.js";
import type { ApplyObject } from "../../../lib/objects/kinds.js";
import { unmetNeeds } from "../../../lib/objects/needs.js";
import { displayName } from "../../state/apply/object-request.js";
import { isForMuxes } from "../../state/kinds/index.js";
import { isMeant } from "../../state/pool-members.js";
import type { StateMachine } from "../../state/state-machine.js";
import { waitingText } from "./status.js";
import { limitWarnings } from "./limit-problems.js";
import { networkWarnings } from "./network-problems.js";

/** Maximum number of warnings, so that answers stay small. */
const WARNINGS_MAX = 20;

const BLIND_HEALTH_CHECK =
  "udpPort takes silence for success, so an agentless member that is off stays up; use a check with an answer: dns, udp or tcp";

/** Warnings about objects that are valid: sentences, at most `WARNINGS_MAX`. */
export function warningsOf(objects: readonly ApplyObject[], state: StateMachine): readonly string[] {
  let unlisted = 0;
  const ofFields = objects.flatMap(({ ref, object }) =>
    unmetNeeds(object, state.featureLevel).map((text) => `${displayName(ref)}: ${text}`),
  );
  const ofSite = objects.flatMap(({ ref, object }) => {
    if (object.kind === "Vip") {
      const { first, count } = state.lentPorts(object.spec, WARNINGS_MAX);
      unlisted += count - first.length;
      return first.map((port) => `${displayName(ref)}: ${waitingText(object.spec.address, port, state.clusterTimeMs)}`);
    }
    if (object.kind !== "BackendPool") return [];
    const withoutHost = object.spec.members.filter((member) => {
      const dip = state.dipAt(ref.tenant, member.dip);
      return !member.agentless && (dip === null || dip.hostId === null || !isMeant(member, dip));
    });
    const isBlind = object.spec.probe?.protocol === "udpPort" && agentlessMembers(object.spec).length > 0;
    const ofHealthCheck = isBlind ? [`${displayName(ref)}: ${BLIND_HEALTH_CHECK}`] : [];
    if (withoutHost.length === 0) return ofHealthCheck;
    const dips = listed(withoutHost.map(({ dip }) => dip));
    return [`${displayName(ref)}: no host runs ${dips}: no traffic until one registers with it`, ...ofHealthCheck];
  });
  const ofNetworks = objects.flatMap((one) =>
    networkWarnings(one, state).map((text) => `${displayName(one.ref)}: ${text}`),
  );
  const warnings = [...ofFields, ...limitWarnings(objects, state), ...ofNetworks, ...ofSite];
  const concernsMuxes = objects.length === 0 || objects.some(({ object }) => isForMuxes(object.kind));
  if (concernsMuxes && !state.muxes().some((mux) => mux.state === "live"))
    warnings.push("no MUX is live: nothing is in force until one joins");
  const more = warnings.length + unlisted - WARNINGS_MAX;
  return more > 0 ? [...warnings.slice(0, WARNINGS_MAX), `and ${more} more warnings`] : warnings;
}
