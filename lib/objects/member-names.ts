/** Names of a pool's members: the address, plus the port if several members share the address. */
import { endpointText } from "../core/address.js";

interface Named {
  readonly dip?: string | null | undefined;
  readonly port?: number | null | undefined;
}

/** Returns "10.0.0.11:8080", "[2001:db8::11]:8080", or the address alone for port 0. */
export function memberName({ dip, port }: Named): string {
  return port ? endpointText(dip ?? "", port) : (dip ?? "");
}

/** Addresses that several of these members have. */
export function sharedAddresses(members: readonly Named[]): ReadonlySet<string> {
  const [seen, shared] = [new Set<string>(), new Set<string>()];
  for (const { dip } of members) (seen.has(dip ?? "") ? shared : seen).add(dip ?? "");
  return shared;
}

/**
 * Returns a function that names the members in these versions of a pool. A member has the same name in all versions, so
 * that they can be compared.
 */
export function namerOf(...versions: readonly (readonly Named[])[]): (member: Named) => string {
  const shared = new Set(versions.flatMap((members) => [...sharedAddresses(members)]));
  return (member) => (shared.has(member.dip ?? "") ? memberName(member) : (member.dip ?? ""));
}
