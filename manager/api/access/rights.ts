/**
 * [pure] Rights of identities to a gRPC method. Each method has them in its row (`../tables/`), `guard.ts` enforces
 * them, and docs/reference/security.md is generated from them.
 */
import { AnantaError } from "../../../lib/core/errors.js";
import { ROLES, identityPath, type Identity, type Role } from "../../../lib/core/identity.js";
import type { StateMachine } from "../../state/state-machine.js";

/**
 * `all`: without limits. `own`: only under its own name, or only for its own tenant. `dry run`: only the check of a
 * change, which writes nothing.
 */
type Right = "all" | "own" | "dry run";

/** Roles that may call a method. All others are refused. */
type Rights<Some extends Right> = Readonly<Partial<Record<Role, Some>>>;

/** Rights to a method for operators. Managers have them too, to forward requests that they have already checked. */
export const OPERATORS = { manager: "all", operator: "all" } as const;
export const READERS = { ...OPERATORS, viewer: "all" } as const;
export const READERS_AND_TENANTS = { ...READERS, tenant: "own" } as const;

/** A caller that has the right "own". */
export interface Caller {
  readonly identity: Identity;
  /** Name of the method, such as "OperatorService.Apply". */
  readonly method: string;
  readonly state: Pick<StateMachine, "objects">;
}

type DryRun<Request> = "dryRun" extends keyof Request ? "dry run" : never;

/** Rights to a method. It has `own` exactly if a role has that right. */
export type Access<Request, Response> = {
  /** The action in words, as in "viewer/anna may not delete objects". */
  readonly does: string;
} & (
  | { readonly rights: Rights<"all" | DryRun<Request>>; readonly own?: never; readonly ownAnswer?: never }
  | {
      readonly rights: Rights<"all" | "own" | DryRun<Request>>;
      /** Throws PERMISSION_DENIED for what is not the caller's own. It may return a narrower request. */
      // oxlint-disable-next-line typescript/no-invalid-void-type -- a check may return nothing
      readonly own: (request: Request, caller: Caller) => Request | void;
      /** Removes from the answer of a unary method what belongs to others, where the request cannot exclude it. */
      readonly ownAnswer?: (answer: Response, caller: Caller) => Response;
    }
);

/** `Access` without the types of its messages. */
export interface AnyAccess {
  /** Name of the method, such as "OperatorService.Apply". */
  readonly name: string;
  readonly does: string;
  readonly rights: Rights<Right>;
  own?(request: unknown, caller: Caller): unknown;
  ownAnswer?(answer: unknown, caller: Caller): unknown;
}

/** Name of a method, from its path "/package.Service/Method". */
export const methodName = (path: string): string => path.replace(/^\/(?:.*\.)?([^./]+)\/([^/]+)$/, "$1.$2");

/** Returns the right of the identity. Throws PERMISSION_DENIED if it has none. */
export function rightTo({ name: method, does, rights }: AnyAccess, identity: Identity): Right {
  const right = rights[identity.role];
  if (right !== undefined) return right;
  // Managers only forward requests, so the error suggests their role only if no other role has the right.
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
