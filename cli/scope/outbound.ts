/** Decides whether a backend can open connections to the outside, by its SNAT ports. */
import type { Client } from "../../lib/client/client.js";
import { operator } from "../../lib/client/methods.js";
import { AnantaError, type ErrorCode } from "../../lib/core/errors.js";
import type { ananta } from "../../proto/gen/wire.js";
import type { SiteFacts } from "./facts.js";
import { finding, diagnosis, type Diagnosis } from "./diagnosis.js";

type Share = ananta.v1.SnatShare;

/** Maximum number of records that the Managers return. */
const RECORDS_MAX = 1_000;
/** Age in ms of the oldest record that counts. */
const PERIOD_MS = 30_000;
/** Drop reasons that mean that a connection got no SNAT port. */
const WITHOUT_PORT: ReadonlySet<string> = new Set(["snat_hold_expired", "snat_hold_full"]);
/** Errors treated as no records: no host has the backend, or the Managers are too old for flow records. */
const NO_RECORDS: ReadonlySet<ErrorCode> = new Set(["NOT_FOUND", "UNIMPLEMENTED"]);

/** Returns how many connections of the backend got no SNAT port within the last PERIOD_MS. */
export async function connectionsWithoutPort(
  client: Client,
  backend: { readonly tenant: string; readonly dip: string },
): Promise<number> {
  const fromMs = client.clock.wallMs() - PERIOD_MS;
  try {
    const request = { ...backend, failed: true, fromMs, limit: RECORDS_MAX };
    const { response } = await client.read(operator.findFlows, request);
    return response.flows.filter(({ state }) => WITHOUT_PORT.has(state)).length;
  } catch (caught) {
    if (NO_RECORDS.has(AnantaError.from(caught).code)) return 0;
    throw caught;
  }
}

export interface OutboundFacts extends Pick<SiteFacts, "withoutPorts" | "hosts"> {
  readonly shares: readonly Share[];
  /** Number of the backend's connections that found no port. */
  readonly failed: number;
}

export function judgeOutbound(
  { tenant, dip }: { readonly tenant: string; readonly dip: string },
  { shares, withoutPorts, hosts, failed }: OutboundFacts,
): Diagnosis {
  const its = hosts.find(({ backends }) =>
    backends.some((one) => one.dip === dip && (one.tenant ?? tenant) === tenant),
  );
  if (its === undefined) return diagnosis(finding("no-host", "no host runs the backend", [dip]), []);
  if (its.silent !== "") return diagnosis(finding("host-silent", `${its.name}: ${its.silent}`, [dip]), []);
  const usable = shares.filter(({ limit }) => limit > 0);
  if (usable.length === 0)
    return diagnosis(finding("no-outbound-vip", "no VIP has `outbound` for a pool of the backend", [dip]), []);
  // Match the host too: two tenants may use the same DIP. A host lists only some shortages, so `failed` counts too.
  const listed = withoutPorts.find((one) => one.dip === dip && usable.some(({ host }) => host === one.host));
  if (listed === undefined && failed === 0) return { outcome: "L4 OK", cause: null, others: [] };
  const found = listed?.text ?? `gets no SNAT port: ${failed} connections failed lately`;
  const atLimit = usable.filter(({ owned, limit }) => owned >= limit);
  const why = atLimit.length === 0 ? "" : `; it owns ${atLimit[0]?.owned ?? 0} ports, the maximum of its VIP`;
  return diagnosis(finding("snat-ports-exhausted", `${found}${why}`, [dip]), []);
}
