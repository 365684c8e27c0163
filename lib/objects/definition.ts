/** Definition of a kind of object: everything that a client needs to know about it. `kinds.ts` lists them. */
import type { Field } from "./fields.js";

/** Part of an object's status that tables show. */
export interface ShownStatus {
  readonly snat: readonly { readonly protocol: string; readonly ownedRanges: number }[];
  readonly members: readonly { readonly dip: string; readonly host: string; readonly health: string }[];
  readonly endpoints: readonly { readonly name: string; readonly health: string; readonly answered: boolean }[];
  readonly addresses: readonly {
    readonly family: string;
    readonly used: number;
    readonly resting: number;
    readonly free: string;
  }[];
}

/** Columns by title. A list is shortened, except with `-o wide`. */
type Columns<Spec> = Readonly<Record<string, (spec: Spec, status: ShownStatus) => string | number | readonly string[]>>;

/** Part of an object that needs a higher feature level. */
export interface LaterPart {
  /** Such as "kind MirrorSession" or "spec.reach". */
  readonly path: string;
  readonly level: number;
  /** Start of the message before "needs feature level", if only the value needs the level: "more than 655". */
  readonly subject?: string;
}

export interface Definition<Spec> {
  readonly description: string;
  /** First feature level with this kind. */
  readonly level: number;
  /** Names on the command line, besides the kind in lower case and its plural. Help texts show the first. */
  readonly aliases: readonly string[];
  readonly spec: Field<Spec>;
  /** Finds a value that needs a higher feature level than its field. The state machine refuses it below that level. */
  readonly laterPart?: (spec: Spec) => LaterPart | null;
  /** Columns of `ananta get`, and those that `-o wide` adds. */
  readonly columns: Columns<Spec>;
  readonly wideColumns: Columns<Spec>;
}
