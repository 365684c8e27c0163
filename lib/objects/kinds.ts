/**
 * The kinds of objects that operators write. Objects are declarative, applied as a whole and checked against a
 * generation. Names are unique per kind and tenant. The Managers' side of each kind is in manager/state/kinds.
 */
import { ADDRESS_POOL } from "./address-pool.js";
import { BACKEND_POOL } from "./backend-pool.js";
import type { Definition } from "./definition.js";
import type { ValueOf } from "./fields.js";
import { GLOBAL_ENDPOINT } from "./global-endpoint.js";
import { MIRROR_SESSION } from "./mirror-session.js";
import { alternatives } from "./problems.js";
import { SECURITY_GROUP } from "./security-group.js";
import { TENANT } from "./tenant.js";
import { VIP } from "./vip.js";

export const API_VERSION = "ananta/v1";
export const DEFAULT_TENANT = "default";

const DEFINITIONS = {
  Vip: VIP,
  BackendPool: BACKEND_POOL,
  Tenant: TENANT,
  SecurityGroup: SECURITY_GROUP,
  GlobalEndpoint: GLOBAL_ENDPOINT,
  MirrorSession: MIRROR_SESSION,
  AddressPool: ADDRESS_POOL,
};

export type ObjectKind = keyof typeof DEFINITIONS;
export type SpecOf<Kind extends ObjectKind> = ValueOf<(typeof DEFINITIONS)[Kind]["spec"]>;
export type ObjectSpec = { [Kind in ObjectKind]: { readonly kind: Kind; readonly spec: SpecOf<Kind> } }[ObjectKind];

/** Kinds in the order of messages and docs. */
export const KINDS = Object.keys(DEFINITIONS) as readonly ObjectKind[];

/** Kinds that other objects refer to. Each comes before the kinds that refer to it. */
const REFERENCED: readonly ObjectKind[] = ["Tenant", "AddressPool", "SecurityGroup", "BackendPool"];

/** Kinds in storage order. Snapshots depend on this order, so it must not change among existing kinds. */
export const OBJECT_KINDS: readonly ObjectKind[] = [...new Set([...REFERENCED, ...KINDS])];

/** Text for messages: "Vip, BackendPool, ... or AddressPool". */
export const KIND_WORDS = alternatives(KINDS);

export const isKind = (word: unknown): word is ObjectKind => KINDS.some((kind) => kind === word);

/** Erases the spec's type, so the caller must pass only specs of this kind to the definition's functions. */
export const definitionOf = (kind: ObjectKind): Definition<unknown> => DEFINITIONS[kind] as Definition<unknown>;

export interface ObjectRef {
  readonly kind: ObjectKind;
  /** Tenant of the object, by default `default`. For a Tenant its own name. */
  readonly tenant: string;
  /** RFC 1123 label: 1..63 characters of a-z, 0-9 and "-", not at either end. */
  readonly name: string;
}

/** Key such as "Vip/default/web", unique in the cluster. */
export const objectKey = (ref: ObjectRef): string => `${ref.kind}/${ref.tenant}/${ref.name}`;

/** An object as an operator has written it, with all defaults filled in. */
export interface ApplyObject {
  readonly ref: ObjectRef;
  readonly labels: Readonly<Record<string, string>>;
  readonly object: ObjectSpec;
  /**
   * Refused with GENERATION_CONFLICT when the stored generation differs. 0: the object must not exist; null: no check.
   */
  readonly expectedGeneration: number | null;
}
