/** When `scope` runs on a pool member: counts the test connections that its own host dropped, by reason. */
import type { Client } from "../../lib/client/client.js";
import { operator } from "../../lib/client/methods.js";
import type { Trial } from "../../lib/runtime/service-client.js";
import type { ServiceFacts } from "./facts.js";
import type { Service } from "./test-connections.js";
import { finding, type Diagnosis, diagnosis } from "./diagnosis.js";

/** Maximum number of records that the Managers return. */
const RECORDS_MAX = 1_000;
/** Age in ms of the oldest record that counts: a test takes some seconds, and clocks may differ. */
const PERIOD_MS = 30_000;

export interface OwnDrops {
  /** Address of this machine. */
  readonly dip: string;
  /** Number of connections dropped because they were balanced back to this machine. */
  readonly hairpins: number;
  /** Number of connections dropped because this machine has no outbound VIP for SNAT. */
  readonly withoutVip: number;
}

/** Counts the test connections that this machine's host dropped. Null: it is no member of the pool, or none failed. */
export async function ownDrops(
  client: Client,
  { protocol }: Service,
  { members, vip }: ServiceFacts,
  trials: readonly Trial[],
): Promise<OwnDrops | null> {
  const failed = trials.filter(({ result }) => result !== "open");
  const own = members.find(({ dip }) => failed.some(({ source }) => source === dip));
  if (own === undefined) return null;
  const { dip } = own;
  const { response } = await client.read(operator.findFlows, {
    tenant: vip?.tenant ?? "",
    dip,
    protocol,
    failed: true,
    limit: RECORDS_MAX,
    fromMs: client.clock.wallMs() - PERIOD_MS,
  });
  const count = (reason: string): number => {
    const ports = new Set(response.flows.flatMap(({ state, flow }) => (state === reason ? [flow?.sourcePort] : [])));
    return failed.filter(({ sourcePort }) => ports.has(sourcePort)).length;
  };
  return { dip, hairpins: count("hairpin"), withoutVip: count("no_outbound_vip") };
}

/** Replaces the diagnosis if this machine's own host dropped the test connections for lack of an outbound VIP. */
export function withOwnDrops(before: Diagnosis, drops: OwnDrops | null): Diagnosis {
  if (drops === null || drops.withoutVip === 0 || drops.hairpins > 0) return before;
  const text = "this machine has no VIP for its own connections, so its host drops them";
  return diagnosis(finding("no-outbound-vip", text, [drops.dip]), before.others);
}
