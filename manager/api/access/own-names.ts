/**
 * [pure] DNS names that the operator of a tenant may give to its objects. Operators of the site may use any name.
 *
 *   the site's zone    only TENANT.ZONE and the names below it
 *   the global zone    any name that is not the apex, not in another's TENANT.ZONE, and neither above nor below a
 *                      name of another tenant: whoever answers _acme-challenge.NAME gets certificates for NAME
 */
import { isWithin } from "../../../lib/documents/dns-name.js";
import type { RequestProblem } from "../../../lib/objects/problems.js";
import type { Zone } from "../../dns/zone.js";
import { type ApplyObject, DEFAULT_TENANT } from "../../../lib/objects/kinds.js";
import type { StateMachine } from "../../state/state-machine.js";

type Facts = Pick<StateMachine, "globalEndpointNamed" | "globalEndpoints" | "object" | "objects">;

/** Checks the objects' DNS names in `zones`: the site's zone, then the global one, if any. Stored names may stay. */
export function nameProblems(objects: readonly ApplyObject[], zones: readonly Zone[], state: Facts): RequestProblem[] {
  const [own, global] = zones;
  if (own === undefined) return [];
  let tenants: ReadonlySet<string> | undefined;
  const isTenant = (name: string): boolean =>
    (tenants ??= new Set(
      (["Tenant", "Vip"] as const).flatMap((kind) => state.objects(kind, null).map(({ ref }) => ref.tenant)),
    )).has(name);
  return objects.flatMap(({ ref, object }, at): RequestProblem[] => {
    const { tenant } = ref;
    const refused = (path: string, name: string, advice: string): RequestProblem[] => {
      const message = `${name} is not a name of tenant ${tenant}; ${advice}`;
      return [{ object: at, path, message, code: "PERMISSION_DENIED" }];
    };
    if (object.kind === "Vip" && state.object(ref) === null) {
      // In DNS, a VIP's name would shadow another tenant's global endpoint of the same name.
      const short = tenant === DEFAULT_TENANT ? [`${ref.name}.${own.name}`] : [];
      const taken = [`${ref.name}.${tenant}.${own.name}`, ...short].find(
        (name) => (state.globalEndpointNamed(name)?.ref.tenant ?? tenant) !== tenant,
      );
      return taken === undefined ? [] : refused("metadata.name", taken, "give the Vip another name");
    }
    if (object.kind !== "GlobalEndpoint") return [];
    const name = object.spec.dnsName;
    if (state.globalEndpointNamed(name)?.ref.tenant === tenant) return [];
    const zone = zones.find((one) => isWithin(name, one.name));
    if (zone === undefined) return [];
    const isOwnBranch = isWithin(name, `${tenant}.${zone.name}`);
    const label =
      name
        .slice(0, -zone.name.length - 1)
        .split(".")
        .at(-1) ?? "";
    const isFree = zone === global && name !== zone.name && !label.startsWith("_") && !isTenant(label);
    if ((isOwnBranch || isFree) && !overlapsOthers(name, tenant, zone, state)) return [];
    return refused("spec.dnsName", name, isOwnBranch ? "use another one" : `use one below ${tenant}.${zone.name}`);
  });
}

function overlapsOthers(name: string, tenant: string, zone: Zone, state: Facts): boolean {
  const overlaps = (other: string): boolean =>
    other !== zone.name && isWithin(other, zone.name) && (isWithin(name, other) || isWithin(other, name));
  if (zone.nameServers.some((server) => overlaps(server.name))) return true;
  return Iterator.from(state.globalEndpoints()).some(
    ({ ref, spec }) => ref.tenant !== tenant && overlaps(spec.dnsName),
  );
}
