/**
 * Health of regional endpoints, as this site's checks see it. Replicas report only results that change a record.
 *
 *     up ----- failed more often than tolerated ------> down
 *     down --- checks pass for `recoverySeconds` -----> up
 *
 * (E1) An endpoint changes at most once per check interval, so a flapping region does not make the answer flap faster.
 * (E2) The first result counts at once. An endpoint without a record has not been checked yet.
 */
import * as field from "../commands/command-fields.js";
import { byText } from "../order.js";
import type { GlobalEndpointSpec } from "../../../lib/objects/global-endpoint.js";

export interface EndpointHealth {
  readonly isUp: boolean;
  /** Reason of the newest failure that was reported; "" when the checks pass. */
  readonly reason: string;
  /** Cluster time in ms of the last change of `isUp`. */
  readonly changedMs: number;
  /** Time of that change on the wall clock of the leader, for display. */
  readonly changedWallMs: number;
  /** Cluster time in ms since which the checks of an endpoint that is down pass; null: they fail, or it is up. */
  readonly passingSinceMs: number | null;
  /** Round trip in ms when it was last reported; 0: unknown. */
  readonly roundTripMs: number;
}

/** Result of the checks of one endpoint. */
export const ENDPOINT_RESULT = field.record({
  tenant: field.label,
  /** Name of the GlobalEndpoint. */
  name: field.label,
  endpoint: field.label,
  /** False if more checks in a row have failed than are tolerated. */
  passes: field.flag,
  /** At most 200 characters; "" when the checks pass. */
  reason: field.text,
  /** Time in ms to open a connection, rounded up; 0: none was opened. */
  roundTripMs: field.count,
});

export type EndpointResult = field.ValueOf<typeof ENDPOINT_RESULT>;

type Rules = Pick<GlobalEndpointSpec, "intervalSeconds" | "recoverySeconds">;

/** Returns the record after a result; `known` itself if nothing changes that has to be stored. */
export function afterResult(
  known: EndpointHealth | null,
  { passes, reason, roundTripMs: measured }: Pick<EndpointResult, "passes" | "reason" | "roundTripMs">,
  { intervalSeconds, recoverySeconds }: Rules,
  { nowMs, wallMs }: { readonly nowMs: number; readonly wallMs: number },
): EndpointHealth {
  const change = { changedMs: nowMs, changedWallMs: wallMs, passingSinceMs: null };
  if (known === null) return { isUp: passes, reason, ...change, roundTripMs: measured }; // (E2)
  const roundTripMs = hasMoved(known.roundTripMs, measured) ? measured : known.roundTripMs;
  const mayChange = nowMs - known.changedMs >= intervalSeconds * 1_000; // (E1)
  if (!passes) {
    if (known.isUp) return mayChange ? { isUp: false, reason, ...change, roundTripMs } : known;
    return known.passingSinceMs === null && known.reason === reason
      ? known
      : { ...known, reason, passingSinceMs: null, roundTripMs };
  }
  if (known.isUp) return roundTripMs === known.roundTripMs ? known : { ...known, roundTripMs };
  const passingSinceMs = known.passingSinceMs ?? nowMs;
  if (mayChange && nowMs - passingSinceMs >= recoverySeconds * 1_000)
    return { isUp: true, reason: "", ...change, roundTripMs };
  return known.passingSinceMs === null ? { ...known, reason: "", passingSinceMs, roundTripMs } : known;
}

/** True if a new round-trip time is worth storing: it differs by more than 5 ms and more than 25 %. */
const hasMoved = (known: number, measured: number): boolean =>
  measured > 0 && (known === 0 || Math.abs(measured - known) > Math.max(5, known / 4));

export class EndpointHealthTable {
  /** Number that changes with every record, and with every GlobalEndpoint. It is not part of a snapshot. */
  revision = 0;
  /** By "tenant/name", then by endpoint. */
  readonly #records = new Map<string, Map<string, EndpointHealth>>();

  get(tenant: string, name: string, endpoint: string): EndpointHealth | null {
    return this.#records.get(`${tenant}/${name}`)?.get(endpoint) ?? null;
  }

  put(tenant: string, name: string, endpoint: string, health: EndpointHealth): void {
    this.#records.getOrInsertComputed(`${tenant}/${name}`, () => new Map()).set(endpoint, health);
    this.revision += 1;
  }

  /** Removes all records of a GlobalEndpoint, except those of the endpoints in `kept`. */
  keepOnly(tenant: string, name: string, kept: ReadonlySet<string>): void {
    const key = `${tenant}/${name}`;
    const endpoints = this.#records.get(key);
    if (endpoints === undefined) return;
    for (const endpoint of endpoints.keys()) if (!kept.has(endpoint)) endpoints.delete(endpoint);
    if (endpoints.size === 0) this.#records.delete(key);
  }

  /** All records in order of GlobalEndpoint and endpoint. */
  all(): readonly (readonly [tenant: string, name: string, endpoint: string, health: EndpointHealth])[] {
    return [...this.#records]
      .sort(([a], [b]) => byText(a, b))
      .flatMap(([key, endpoints]) => {
        const [tenant = "", name = ""] = key.split("/");
        return [...endpoints]
          .sort(([a], [b]) => byText(a, b))
          .map(([endpoint, health]) => [tenant, name, endpoint, health] as const);
      });
  }
}
