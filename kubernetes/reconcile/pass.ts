/**
 * One pass over some groups of Services, in three steps. Each returns a new value:
 *
 *     plan       what the Services ask for -> frontends, each with the places to try (`plan.ts`)
 *     allocate   frontends -> the Managers' answers (`allocation.ts`)
 *     report     both -> the status that each Service should have (`reports.ts`)
 *
 * The EgressAddresses are in the same requests, so that a pod with several rules gets them together.
 */
import type { AddressPools } from "../translate/address-pools.js";
import { allocate, type Allocations, type Claim } from "./allocation.js";
import { type PassInput, plan } from "./plan.js";
import { type GroupResult, report } from "./reports.js";

export interface PassResult {
  /** Also has the other claims. */
  readonly allocationOf: Allocations;
  readonly groups: ReadonlyMap<string, GroupResult>;
}

/** `groups` must have all groups of a sharing key or an address, or none. */
export async function reconcile(
  input: PassInput,
  groups: readonly string[],
  pools: AddressPools,
  otherClaims: readonly Claim[],
): Promise<PassResult> {
  const planned = await plan(input, groups, pools, otherClaims);
  const allocationOf = await allocate(input.site, [...otherClaims, ...planned.frontends]);
  return { allocationOf, groups: report(input, planned, allocationOf) };
}
