/**
 * [pure] Limits requests to what belongs to the caller, for the methods that an identity may call only for its "own"
 * (`rights.ts`):
 *
 *   manager, MUX, host   the name in the message must be that of the certificate
 *   tenant               the objects, DIPs and VIPs must be the tenant's; a request for all tenants becomes one for it
 *
 * Answers that have parts of several tenants are limited in `own-answers.ts`.
 */
import { parseIpAddress } from "../../../lib/core/address.js";
import type { Identity } from "../../../lib/core/identity.js";
import type { ananta } from "../../../proto/gen/wire.js";
import type { AnyStoredObject } from "../../state/objects.js";
import type { StateMachine } from "../../state/state-machine.js";
import { isVip } from "../../state/vip-map.js";
import { refused } from "./rights.js";

export interface Caller {
  readonly identity: Identity;
  /** Name of the method in `RIGHTS`. */
  readonly method: string;
  readonly state: Pick<StateMachine, "objects">;
}

/** Returns the request, limited to the caller's own. Throws PERMISSION_DENIED. */
type Limit<Request> = (request: Request, caller: Caller) => Request;

/** Part of a hello in which the sender names itself. */
interface Hello {
  readonly hello?: { readonly identity?: { readonly node?: string | null } | null } | null;
}
interface RaftFrame {
  readonly kind: string;
  readonly frame?: { readonly hello?: { readonly from?: number | null } | null };
}

const helloOf = (follows: string): Limit<Hello> => {
  return (message, caller) => {
    if (message.hello) checkName(caller, message.hello.identity?.node ?? "", follows);
    return message;
  };
};

const raftHello: Limit<RaftFrame> = (message, caller) => {
  const hello = message.frame?.hello;
  if (hello) checkName(caller, String(hello.from ?? 0), "speak as replica");
  return message;
};

const namedHost: Limit<{ readonly host?: string | null }> = (request, caller) => {
  checkName(caller, request.host ?? "", "act as host");
  return request;
};

/** For requests in which an empty tenant means all of them. */
const ofTenant = <Request extends { readonly tenant?: string | null }>(request: Request, caller: Caller): Request => {
  const tenant = request.tenant ?? "";
  if (tenant !== "") checkTenant(caller, tenant, "read what belongs to");
  return { ...request, tenant: caller.identity.tenant };
};

const deletion: Limit<ananta.v1.DeleteRequest.$Properties> = (request, caller) => {
  for (const { kind, tenant, name } of request.refs ?? []) {
    if (kind === "MirrorSession") refuseMirrors(caller);
    if (kind === "Tenant") checkNotTenant(caller, name ?? "");
    checkTenant(caller, tenant || "default", "delete objects of");
  }
  return request;
};

/** Limits by method. A method is here if and only if a role has the right "own" to it. */
export const OWN_REQUESTS = {
  "OperatorService.Apply": (request: ananta.v1.ApplyRequest.$Properties, caller) => {
    for (const { metadata, tenant, mirrorSession } of request.objects ?? []) {
      if (mirrorSession) refuseMirrors(caller);
      if (tenant) checkNotTenant(caller, metadata?.name ?? "");
      checkTenant(caller, metadata?.tenant || "default", "change objects of");
    }
    return request;
  },
  "OperatorService.Delete": deletion,
  "OperatorService.CheckDelete": deletion,
  "OperatorService.Get": (request: ananta.v1.GetRequest.$Properties, caller) => {
    const { kind, tenant, name } = request.ref ?? {};
    checkTenant(caller, (kind === "Tenant" ? name : tenant) || "default", "read objects of");
    return request;
  },
  "OperatorService.List": ofTenant<ananta.v1.ListRequest.$Properties>,
  "OperatorService.Watch": ofTenant<ananta.v1.WatchRequest.$Properties>,
  "OperatorService.History": ofTenant<ananta.v1.HistoryRequest.$Properties>,
  "OperatorService.ClusterStatus": (request: ananta.v1.ClusterStatusRequest.$Properties) => request,
  "OperatorService.ExplainFlow": (request: ananta.v1.ExplainFlowRequest.$Properties, caller) => {
    checkVip(caller, request.flow?.destination ?? "", "explain flows to");
    return request;
  },
  "OperatorService.CheckMembers": (request: ananta.v1.CheckMembersRequest.$Properties, caller) => {
    checkVip(caller, request.flow?.destination ?? "", "check members of");
    return request;
  },
  "OperatorService.DipSockets": (request: ananta.v1.DipSocketsRequest.$Properties, caller) => {
    checkTenant(caller, request.tenant || "default", "list sockets of");
    return request;
  },
  "OperatorService.FindFlows": ofTenant<ananta.v1.FindFlowsRequest.$Properties>,
  "OperatorService.ResetFlows": (request: ananta.v1.ResetFlowsRequest.$Properties, caller) => {
    if (request.dip) checkTenant(caller, request.tenant || "default", "end flows of");
    checkVip(caller, request.vip ?? "", "end flows of");
    return request;
  },
  "SnatService.List": ofTenant<ananta.v1.ListSnatRequest.$Properties>,
  "SnatService.Who": (request: ananta.v1.SnatWhoRequest.$Properties) => request,
  "SnatService.Usage": ofTenant<ananta.v1.SnatSharesRequest.$Properties>,
  "SnatService.Forecast": (request: ananta.v1.SnatForecastRequest.$Properties) => request,
  "SnatService.Register": namedHost,
  "SnatService.Allocate": namedHost,
  "SnatService.Release": namedHost,
  "AgentService.Follow": helloOf("act as host"),
  "MuxService.Follow": helloOf("act as MUX"),
  "ReplicaService.Forward": helloOf("speak as replica"),
  "RaftTransport.Control": raftHello,
  "RaftTransport.Bulk": raftHello,
} satisfies Record<string, (request: never, caller: Caller) => unknown>;

/** Methods whose right depends on the tenant of a VIP that the request names by its address. */
type OfVip = "OperatorService.CheckMembers" | "OperatorService.ExplainFlow" | "OperatorService.ResetFlows";

/**
 * Checks a request again, on a newer state than the one on which its rights were checked. Throws PERMISSION_DENIED.
 */
export function checkAgain<Method extends OfVip>(
  method: Method,
  request: Parameters<(typeof OWN_REQUESTS)[Method]>[0],
  identity: Identity | null,
  state: Caller["state"],
): void {
  const limit = OWN_REQUESTS[method] as Limit<typeof request>;
  if (identity?.role === "tenant") limit(request, { identity, method, state });
}

function checkName({ identity, method }: Caller, name: string, does: string): void {
  if (name !== identity.name) throw refused(identity, method, `${does} "${name}"`, `${identity.role}/${name}`);
}

function checkTenant({ identity, method }: Caller, tenant: string, does: string): void {
  if (tenant === identity.tenant) return;
  throw refused(identity, method, `${does} tenant "${tenant}"`, `tenant/${tenant}/<name> or operator/<name>`);
}

/** A Tenant object limits its tenant, so the tenant cannot change it. */
function checkNotTenant({ identity, method }: Caller, name: string): void {
  throw refused(identity, method, `change or delete Tenant "${name}"`, "operator/<name>");
}

/** As for captures, only operators may copy packets. */
function refuseMirrors({ identity, method }: Caller): never {
  throw refused(identity, method, "mirror packets", "operator/<name>");
}

/** An address that is no VIP passes: the method itself says so. */
function checkVip({ identity, method, state }: Caller, text: string, does: string): void {
  const address = parseIpAddress(text);
  const isThis = (object: AnyStoredObject): boolean => isVip(object) && object.spec.address === address;
  const vip = address === null ? undefined : state.objects("Vip", null).find(isThis);
  if (vip === undefined || vip.ref.tenant === identity.tenant) return;
  const needed = `tenant/${vip.ref.tenant}/<name> or operator/<name>`;
  throw refused(identity, method, `${does} VIP ${text}`, needed);
}
