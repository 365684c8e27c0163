/** Hooks with which the state machine validates, stores, activates and removes the objects of one kind. */
import type { LogIndex, PoolId } from "../../../lib/core/brands.js";
import type { CheckedObject, ObjectRequest } from "../apply/object-request.js";
import type { Drain } from "../drain-table.js";
import type { Mux } from "../hosts-and-muxes.js";
import type { AnyStoredObject } from "../objects.js";
import type { ObjectFields } from "../snapshot/snapshot-lines.js";
import type { State } from "../state.js";

/** A limit of the site of which each tenant gets a share (docs/internals/decisions/0059). */
export interface SharedResource<Stored extends AnyStoredObject> {
  /** Plural for messages: "internal VIPs". */
  readonly noun: string;
  readonly limit: number | ((muxes: readonly Mux[]) => number);
  /** Amount that an object with this spec uses. `stored`: the object that it replaces, or null. Absent: 1. */
  amount?(spec: Stored["spec"], stored: Stored | null, state: { drainsOf(pool: PoolId): readonly Drain[] }): number;
}

export interface Behaviour<Stored extends AnyStoredObject> {
  /**
   * "staged": hosts get a change first, and MUXes with a second log entry (`apply/activate`). "immediate": MUXes do not
   * use the kind, so a change is in force with the entry that stores it. A deletion always takes two entries.
   */
  readonly activation: "staged" | "immediate";
  /** First element of the kind's lines in a snapshot. No other line may have it. */
  readonly snapshotTag: string;
  /** Set if only operators of the site may write the kind. Returns the action for the error: "mirror packets". */
  readonly reservedAction?: (name: string) => string;
  /** True if its objects belong to the site. They are stored in tenant default, and do not prevent its deletion. */
  readonly isSiteWide?: true;
  /** Limits that its objects use up. A kind that tenants may write needs at least one. */
  readonly shared: readonly SharedResource<Stored>[];

  /** Checks a new or changed object against the state, and against the other objects of its request. */
  check?(request: ObjectRequest, object: CheckedObject, spec: Stored["spec"]): void;
  /** Checks rules among all objects of the kind, once for each request. */
  checkTogether?(request: ObjectRequest): void;
  /** Objects whose specs name this one. They prevent its deletion. */
  users?(state: State, object: Stored): readonly AnyStoredObject[];

  /** Completes a new object with what the log assigns, such as an id. */
  create?(state: State, object: Stored): Stored;
  /** Puts the object into `state.objects`, and updates what depends on it. Left out: nothing depends on it. */
  store?(state: State, object: Stored, before: Stored | null): void;
  /** Removes the object from `state.objects`, and updates what depends on it. Left out: nothing depends on it. */
  remove?(state: State, object: Stored): void;
  /** True delays the activation of a change or deletion. The object stays pending. */
  mustWait?(state: State, object: Stored): boolean;
  /** Runs just before MUXes get the new spec. */
  beforeActivation?(state: State, object: Stored, index: LogIndex): void;

  /** Counter of status changes that the MUX view does not show. When it changes, watches resend the kind's objects. */
  statusRevision?(state: State): number;

  /** Orders objects in snapshots and activations. Left out: they are ordered by their keys. */
  idOf?(object: Stored): number;
  /** Converts between `ObjectFields` and the kind's snapshot line without its tag. Left out: they are the same. */
  readonly line?: {
    write(fields: ObjectFields, object: Stored): readonly unknown[];
    read(line: readonly unknown[]): readonly [fields: ObjectFields, own: Partial<Stored>];
  };
}
