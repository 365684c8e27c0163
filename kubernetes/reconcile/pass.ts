/**
 * One pass over some groups of Services, in three steps. Each returns a new value:
 *
 *     plan       what the Services ask for -> frontends, each with the addresses to try (`plan.ts`)
 *     allocate   frontends -> the Managers' answers (`allocation.ts`)
 *     report     both -> the status that each Service should have (`reports.ts`)
 *
 * Data flow: a Service's `Request` -> a `Placement`, which lists `Candidate` addresses -> an `Attempt` with the objects
 * for each -> a `Claim` of all attempts -> the Managers' `Allocation` -> an `Outcome` per family -> a `Report`.
 *
 * EgressAddresses are sent in the same requests, so that all egress rules of a pod take effect together.
 */
import type { AddressPools } from "../translate/address-pools.js";
import { allocate, type Allocations, type Claim } from "./allocation.js";
import { type PassInput, plan } from "./plan.js";
import { type GroupResult, report } from "./reports.js";

export interface PassResult {
  /** Returns the Managers' answer to a claim of this pass, including one of the `otherClaims` given to `reconcile`. */
  readonly allocationOf: Allocations;
  readonly groups: ReadonlyMap<string, GroupResult>;
}

/** Groups with the same sharing key or address, also that of a Vip, must be in `groups` together. */
export async function reconcile(
  input: PassInput,
  groups: readonly string[],
  pools: AddressPools,
  otherClaims: readonly Claim[],
): Promise<PassResult> {
  const planned = plan(input, groups, pools);
  const allocationOf = await allocate(input.site, [...otherClaims, ...planned.frontends]);
  return { allocationOf, groups: report(input, planned, allocationOf) };
}
