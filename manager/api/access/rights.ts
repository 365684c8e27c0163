/**
 * [pure] What each identity may do: one row for each gRPC method that a Manager serves. docs/security.md shows the same
 * table. `guard.ts` enforces it, and `own-requests.ts` says what "own" means for a method.
 */
import { AnantaError } from "../../../lib/core/errors.js";
import { ROLES, identityPath, type Identity, type Role } from "../../../lib/core/identity.js";

/**
 * `all`: without limits. `own`: only under its own name, or only for its own tenant. `dry run`: only the check of a
 * change, which writes nothing.
 */
export type Right = "all" | "own" | "dry run";

export interface MethodRights {
  /** The action in words, as in "viewer/anna may not delete objects". */
  readonly does: string;
  /** Roles that may call the method. All others are refused. */
  readonly rights: Readonly<Partial<Record<Role, Right>>>;
}

/** Managers pass requests of operators on to each other. They were checked where they entered the cluster. */
const OPERATORS = { manager: "all", operator: "all" } as const;
const READERS = { ...OPERATORS, viewer: "all" } as const;
const READERS_AND_TENANTS = { ...READERS, tenant: "own" } as const;

const row = (does: string, rights: MethodRights["rights"]): MethodRights => ({ does, rights });

/** Rights by method, such as "OperatorService.Apply". */
export const RIGHTS: Readonly<Record<string, MethodRights>> = {
  "OperatorService.Apply": row("change objects", { ...OPERATORS, viewer: "dry run", tenant: "own" }),
  "OperatorService.Delete": row("delete objects", { ...OPERATORS, tenant: "own" }),
  "OperatorService.CheckDelete": row("check deletions", READERS_AND_TENANTS),
  "OperatorService.Get": row("read objects", READERS_AND_TENANTS),
  "OperatorService.List": row("list objects", READERS_AND_TENANTS),
  "OperatorService.Watch": row("watch objects", READERS_AND_TENANTS),
  "OperatorService.History": row("read the history of changes", READERS_AND_TENANTS),
  "OperatorService.ClusterStatus": row("read the status", READERS_AND_TENANTS),
  "OperatorService.ExplainFlow": row("explain flows", READERS_AND_TENANTS),
  "OperatorService.CheckMembers": row("check members of a VIP", READERS_AND_TENANTS),
  "OperatorService.DipSockets": row("list sockets of machines", READERS_AND_TENANTS),
  "OperatorService.FindFlows": row("find flows", READERS_AND_TENANTS),
  "OperatorService.DnsZone": row("export DNS zones", READERS),
  "OperatorService.ResetFlows": row("end flows", { ...OPERATORS, tenant: "own" }),
  "OperatorService.StartCapture": row("capture packets", OPERATORS),
  "OperatorService.StopCapture": row("capture packets", OPERATORS),
  "OperatorService.ReadCapture": row("capture packets", OPERATORS),
  "OperatorService.ListCaptures": row("list captures", READERS),
  "OperatorService.WithdrawVip": row("withdraw VIPs", OPERATORS),
  "OperatorService.RestoreVip": row("restore VIPs", OPERATORS),
  "OperatorService.FenceHost": row("fence hosts", OPERATORS),
  "OperatorService.RemoveHost": row("remove hosts", OPERATORS),
  "OperatorService.RemoveMux": row("remove MUXes", OPERATORS),
  "OperatorService.DrainHost": row("drain hosts", OPERATORS),
  "OperatorService.UndrainHost": row("undrain hosts", OPERATORS),
  "OperatorService.HostConnections": row("count connections of hosts", READERS),
  "OperatorService.DrainMux": row("drain MUXes", OPERATORS),
  "OperatorService.UndrainMux": row("undrain MUXes", OPERATORS),
  "ClusterService.Members": row("read the members of the cluster", READERS),
  "ClusterService.AddReplica": row("add replicas", OPERATORS),
  "ClusterService.PromoteReplica": row("promote replicas", OPERATORS),
  "ClusterService.RemoveReplica": row("remove replicas", OPERATORS),
  "ClusterService.TransferLeadership": row("transfer the leadership", OPERATORS),
  "ClusterService.RaiseFeatureLevel": row("raise the feature level", OPERATORS),
  // The snapshot has the keys of the site.
  "ClusterService.SaveSnapshot": row("save snapshots", OPERATORS),
  "SnatService.List": row("list SNAT ports", READERS_AND_TENANTS),
  "SnatService.Who": row("look up owners of SNAT ports", READERS_AND_TENANTS),
  "SnatService.Usage": row("read the usage of SNAT ports", READERS_AND_TENANTS),
  "SnatService.Forecast": row("forecast the usage of SNAT ports", READERS_AND_TENANTS),
  "SnatService.Register": row("register machines of a host", { host: "own" }),
  "SnatService.Allocate": row("request SNAT ports", { host: "own" }),
  "SnatService.Release": row("return SNAT ports", { host: "own" }),
  "AgentService.Follow": row("follow the view of a host", { host: "own" }),
  "MuxService.Follow": row("follow the view of the MUXes", { mux: "own" }),
  "ReplicaService.Forward": row("forward requests to the leader", { manager: "own" }),
  "ReplicaService.AskCaptures": row("ask MUXes and hosts about captures", { manager: "all" }),
  "RaftTransport.Control": row("send Raft messages", { manager: "own" }),
  "RaftTransport.Bulk": row("send Raft messages", { manager: "own" }),
};

/** Name of a method in `RIGHTS`, from its path "/package.Service/Method". */
export const methodName = (path: string): string => path.replace(/^\/(?:.*\.)?([^./]+)\/([^/]+)$/, "$1.$2");

/** Returns the right of the identity. Throws PERMISSION_DENIED if it has none. */
export function rightTo(method: string, { does, rights }: MethodRights, identity: Identity): Right {
  const right = rights[identity.role];
  if (right !== undefined) return right;
  // Managers only pass requests on, so they are no help to the caller, unless nobody else may do it.
  const able = ROLES.filter((role) => rights[role] !== undefined);
  const others = able.filter((role) => role !== "manager");
  throw refused(identity, method, does, (others.length > 0 ? others : able).map(anyOf).join(" or "));
}

/** Error that names the identity, what it tried, and which identities may do it. */
export function refused(identity: Identity, method: string, what: string, needed: string): AnantaError {
  const who = identityPath(identity);
  return new AnantaError("PERMISSION_DENIED", `${who} may not ${what}: that needs ${needed}`, {
    identity: who,
    method,
    needed,
  });
}

const anyOf = (role: Role): string => (role === "tenant" ? "tenant/<tenant>/<name>" : `${role}/<name>`);
