/**
 * [pure] Checks for callers with the right "own", used by the rows of `../tables/`. Each throws
 * PERMISSION_DENIED.
 *
 *   manager, MUX, host   the name in the message must be that of the certificate
 *   tenant               the objects, DIPs and VIPs must be the tenant's; a request for all tenants becomes one for it
 */
import { parseIpAddress } from "../../../lib/core/address.js";
import { isKind, type ObjectKind } from "../../../lib/objects/kinds.js";
import { behaviourOf } from "../../state/kinds/index.js";
import type { AnyStoredObject } from "../../state/objects.js";
import { isVip } from "../../state/vip-map.js";
import { type Caller, refused } from "./rights.js";

/** Restricts a request to the caller's tenant. Use it where an empty `tenant` means all tenants. */
export function ofTenant<Request extends { readonly tenant?: string | null }>(
  request: Request,
  caller: Caller,
): Request {
  if (request.tenant) checkTenant(caller, request.tenant, "read what belongs to");
  // A decoded message has its default values in its prototype, which a spread would lose.
  return Object.assign(Object.create(Object.getPrototypeOf(request) as object) as Request, request, {
    tenant: caller.identity.tenant,
  });
}

/** For requests that need no check, because the handler or `ownAnswer` limits the answer to the caller's tenant. */
export const anyRequest = (): void => undefined;

export function checkOwnName({ identity, method }: Caller, name: string, does: string): void {
  if (name !== identity.name) throw refused(identity, method, `${does} "${name}"`, `${identity.role}/${name}`);
}

/** Refuses a tenant `name` other than the caller's. An empty name means the tenant "default". */
export function checkTenant({ identity, method }: Caller, name: string | null | undefined, does: string): void {
  const tenant = name || "default";
  if (tenant === identity.tenant) return;
  throw refused(identity, method, `${does} tenant "${tenant}"`, `tenant/${tenant}/<name> or operator/<name>`);
}

/** Refuses kinds that only operators of the site may write. */
export function checkKind({ identity, method }: Caller, kind: ObjectKind, name: string | null | undefined): void {
  const does = behaviourOf(kind).reservedAction?.(name ?? "");
  if (does !== undefined) throw refused(identity, method, does, "operator/<name>");
}

/** True for site-wide kinds. They are stored in the tenant "default", whose operators have no right to them. */
export const isOfSite = (kind: string | null | undefined): boolean =>
  isKind(kind) && behaviourOf(kind).isSiteWide === true;

/** Refuses site-wide kinds to the tenant "default", in methods that cannot limit their answer to what it may use. */
export function checkNotOfSite({ identity, method }: Caller, kind: string | null | undefined, does: string): void {
  if (identity.tenant === "default" && isOfSite(kind))
    throw refused(identity, method, `${does} kind ${kind ?? ""}`, "viewer/<name> or operator/<name>");
}

/** Refuses a VIP of another tenant. An address that is no VIP passes, because the handler reports that error. */
export function checkVip({ identity, method, state }: Caller, text: string, does: string): void {
  const address = parseIpAddress(text);
  const isThis = (object: AnyStoredObject): boolean => isVip(object) && object.spec.address === address;
  const vip = address === null ? undefined : state.objects("Vip", null).find(isThis);
  if (vip === undefined || vip.ref.tenant === identity.tenant) return;
  const needed = `tenant/${vip.ref.tenant}/<name> or operator/<name>`;
  throw refused(identity, method, `${does} VIP ${text}`, needed);
}
