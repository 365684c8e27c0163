/** Stored form of the objects that operators write. lib/objects defines their kinds and specs. */
import type { DipId, IpAddress, LogIndex, PoolId, Port, VipId } from "../../lib/core/brands.js";
import type { ObjectKind, ObjectRef, SpecOf } from "../../lib/objects/kinds.js";

/** Fields that stored objects of all kinds have. */
export interface StoredObject<Kind extends ObjectKind> {
  readonly ref: ObjectRef & { readonly kind: Kind };
  readonly labels: Readonly<Record<string, string>>;
  /** Configuration that the operator has written. Host Agents get it as soon as it is committed. */
  readonly spec: SpecOf<Kind>;
  /**
   * Configuration that MUXes use; null until the first activation. It differs from `spec` between the two log entries
   * of a change.
   */
  readonly active: SpecOf<Kind> | null;
  /** Version of the object, from 1. Each change of spec or labels increments it. */
  readonly generation: number;
  readonly createdIndex: LogIndex;
  /** Log entry that stored the current `spec`. */
  readonly updatedIndex: LogIndex;
  /** Log entry that activated `active`; 0: none. */
  readonly activeIndex: LogIndex;
  /** A deleted object stays with `deleting` true until MUXes have dropped it (its deletion is activated). */
  readonly deleting: boolean;
}

export interface PoolObject extends StoredObject<"BackendPool"> {
  readonly poolId: PoolId;
  /** Number of members that the active Maglev table is sized for (`pool-capacity`). Absent: `active.maxMembers`. */
  readonly capacity?: number;
}

export interface VipObject extends StoredObject<"Vip"> {
  readonly vipId: VipId;
  /** Ports of inbound NAT by rule name and member. A DIP keeps its port while it is a member in either version. */
  readonly natPorts: readonly NatPort[];
}

export type Stored<Kind extends ObjectKind> = Kind extends "Vip"
  ? VipObject
  : Kind extends "BackendPool"
    ? PoolObject
    : StoredObject<Kind>;

export type AnyStoredObject = Stored<ObjectKind>;

export interface NatPort {
  readonly rule: string;
  readonly dip: IpAddress;
  readonly port: Port;
}

/** A DIP that a pool names, a host runs, or both. */
export interface Dip {
  readonly dipId: DipId;
  readonly tenant: string;
  readonly address: IpAddress;
  /** See lib/core/backend.ts. Another identity at the address is another DIP, with an id of its own. */
  readonly identity?: string;
  readonly name?: string;
  /** Present for a port DIP (`port-dips.ts`): its backend's DIP, and the pool and port of its member. */
  readonly portOf?: { readonly backendId: DipId; readonly poolId: PoolId; readonly port: Port };
  /** Present for a carrier DIP (`carriers.ts`): the DIP of its agentless member. */
  readonly member?: Dip;
}
