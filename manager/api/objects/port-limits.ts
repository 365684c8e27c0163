/**
 * [pure] Fills in `outbound.maxPorts` where a request leaves it out (lib/objects/port-limit.ts). For an older client
 * the omitted field means 1,024, so a Vip that has this limit keeps it.
 */
import { LEVEL_OF } from "../../../lib/core/feature-level.js";
import { PORTS_PER_SPACE } from "../../../lib/core/ports.js";
import type { WireObject } from "../../../lib/documents/wire.js";
import type { ApplyObject } from "../../../lib/objects/kinds.js";
import { defaultMaxPorts, withMaxPorts } from "../../../lib/objects/port-limit.js";
import { MAX_PORTS_DEFAULT } from "../../../lib/objects/vip.js";
import { displayName } from "../../state/apply/object-request.js";
import type { StateMachine } from "../../state/state-machine.js";
import { isVip } from "../../state/vip-map.js";

/** Maximum number of warnings about new limits. */
const WARNINGS_MAX = 5;

export const leavesOutMaxPorts = ({ vip }: WireObject): boolean => Boolean(vip?.outbound) && !vip?.outbound?.maxPorts;

/** Fills in `maxPorts` of `objects`, which were made from `messages`. `clientLevel`: the client's feature level. */
export function withPortLimits(
  objects: readonly ApplyObject[],
  messages: readonly WireObject[],
  clientLevel: number,
  state: Pick<StateMachine, "object" | "featureLevel" | "has">,
): { readonly objects: readonly ApplyObject[]; readonly warnings: readonly string[] } {
  if (!state.has("portReserve")) return { objects, warnings: [] };
  const isOlder = clientLevel < LEVEL_OF.portReserve;
  const warnings: string[] = [];
  const completed = objects.map((wanted, at) => {
    const message = messages[at] ?? {};
    const stored = state.object(wanted.ref);
    const before = stored !== null && isVip(stored) ? stored.spec.outbound?.maxPorts : undefined;
    if (leavesOutMaxPorts(message))
      return isOlder && before === MAX_PORTS_DEFAULT
        ? wanted
        : withMaxPorts(wanted, defaultMaxPorts(state.featureLevel));
    // An older `ananta` sends its own default for a file without the field.
    if (isOlder && before === PORTS_PER_SPACE && message.vip?.outbound?.maxPorts === MAX_PORTS_DEFAULT)
      warnings.push(
        `${displayName(wanted.ref)} gets a limit of ${MAX_PORTS_DEFAULT} SNAT ports for each DIP, which may be this client's default; outbound.maxPorts: ${PORTS_PER_SPACE} takes it off`,
      );
    return wanted;
  });
  return { objects: completed, warnings: warnings.slice(0, WARNINGS_MAX) };
}
