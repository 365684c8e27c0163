/**
 * Fields of projection items. A field gives its value a type, and reads it from the field of the same name in the
 * item's message (proto/ananta/v1/projection.proto). Most values are sent as they are, so few fields have a `write`.
 *
 * An item omits a field that has its default, since two forms of one item would have different digests.
 */
import { parseIpAddress } from "../core/address.js";
import { assertNever } from "../core/assert.js";
import type { DipId, HostId, IpAddress, LogIndex, MuxId, PoolId, VipId } from "../core/brands.js";
import { AnantaError } from "../core/errors.js";
import type { ValueOf, ValuesOf } from "../core/field-values.js";

/** Words with which error messages identify a projection: its list of items, and its receiver. */
export interface Source {
  /** Field of the update that has the items, such as "mux_items". */
  readonly list: string;
  readonly receiver: "MUX" | "agent";
}

export interface Field<Value = unknown, Wire = never> {
  /** Throws INVALID_ARGUMENT for an invalid value. */
  readonly read: (wire: Wire, source: Source) => Value;
  /** Converts a value that is present. Absent: the value is sent as it is. */
  readonly write?: ((value: never) => unknown) | undefined;
  /** Name of the field in the message. Absent: its name in the item. */
  readonly wireName?: string;
}

type Fields = Readonly<Record<string, Field>>;
type Values = Readonly<Record<string, unknown>>;

/** One field for each member of a type that is defined elsewhere. */
export type FieldsFor<Type> = { readonly [Name in keyof Type]-?: Field<Type[Name]> };

function refuse({ list }: Source, why: string): never {
  throw new AnantaError("INVALID_ARGUMENT", `${list}: ${why}`);
}

/** Refuses a value that only newer builds know. */
const refuseUnknown = (source: Source, value: string): never =>
  refuse(source, `${value} is not known; this ${source.receiver} is too old for its Managers`);

const UNKNOWN_KIND = "the kind of an item";

/** Any value of the field's protobuf type. */
export const unchecked = <Value>(): Field<Value, Value> => ({ read: (wire) => wire });

export const number = unchecked<number>();
export const logIndex = unchecked<LogIndex>();
export const text = unchecked<string>();
export const flag = unchecked<boolean>();

/** The item gets a copy, because the bytes of a decoded message are a view of a buffer that is reused. */
export const bytes: Field<Uint8Array> = { read: (wire: Uint8Array) => Uint8Array.from(wire) };

const id: Field<number, number> = { read: (wire, source) => (wire >= 1 ? wire : refuse(source, "ids count from 1")) };
export const vipId = id as Field<VipId, number>;
export const dipId = id as Field<DipId, number>;
export const poolId = id as Field<PoolId, number>;
export const muxId = id as Field<MuxId, number>;
export const hostId = id as Field<HostId, number>;

export const address: Field<IpAddress, string> = {
  read: (wire, source) => parseIpAddress(wire) ?? refuse(source, `"${wire}" is not an IP address`),
};

/** IANA protocol number: 6 TCP, 17 UDP. */
export const protocol: Field<6 | 17, number> = {
  read: (wire, source) => (wire === 6 || wire === 17 ? wire : refuse(source, `protocol ${wire} has no ports`)),
};

export const port: Field<number, number> = {
  read: (wire, source) => (wire <= 65_535 ? wire : refuse(source, `${wire} is no port`)),
};

/** One of a fixed set of words or numbers. `noun` names a number in the error. */
export const oneOf = <const Value extends string | number>(known: readonly Value[], noun?: string): Field<Value> => ({
  read: (wire: Value, source) =>
    known.includes(wire) ? wire : refuseUnknown(source, noun === undefined ? `"${wire}"` : `${noun} ${wire}`),
});

/** A flag that is absent unless it has this value. */
export const only = <const Value extends boolean>(value: Value): Field<Value | undefined> => ({
  read: (wire: boolean | null) => (wire === value ? value : undefined),
});

/** A field that a message can omit: a nested message, or a scalar that is `optional` there. 0 and "" are values. */
export const optional = <Value>(field: Field<Value>): Field<Value | undefined> => ({
  read: (wire, source) => (wire === null ? undefined : field.read(wire, source)),
  write: field.write,
});

/** A field that is absent if it is 0 or empty, which protobuf does not distinguish from an omitted field. */
export const unlessEmpty = <Value>(field: Field<Value>): Field<Value | undefined> => ({
  read: (wire, source) => (isEmpty(wire) ? undefined : field.read(wire, source)),
  write: field.write,
});

const isEmpty = (wire: number | ArrayLike<unknown> | null): boolean =>
  wire === null || (typeof wire === "number" ? wire : wire.length) === 0;

export const list = <Value>({ read, write }: Field<Value>): Field<readonly Value[]> => ({
  read: (wire: readonly never[], source) => wire.map((one) => read(one, source)),
  write: write && ((values: readonly never[]) => values.map(write)),
});

export const texts = list(text);

/** A message. `problemOf` checks fields that depend on each other, and returns null if they are valid. */
export function record<Of extends Fields>(
  fields: Of,
  problemOf?: (values: ValuesOf<Of>) => string | null,
): Field<ValuesOf<Of>> {
  const all = Object.entries(fields).map(([name, { read, write, wireName = name }]) => ({
    name,
    wireName,
    read,
    write,
  }));
  const converted = all.flatMap(({ name, wireName, write }) => (write ? { name, wireName, write } : []));

  function readRecord(wire: Values | null | undefined, source: Source): ValuesOf<Of> {
    if (!wire) return refuseUnknown(source, UNKNOWN_KIND); // no known kind of item lacks this message
    const values: Record<string, unknown> = {};
    for (const { name, wireName, read } of all) {
      const value = read(wire[wireName] as never, source);
      if (value !== undefined) values[name] = value;
    }
    const problem = problemOf?.(values as ValuesOf<Of>) ?? null;
    return problem === null ? (values as ValuesOf<Of>) : refuse(source, problem);
  }

  function writeRecord(values: Values): Values {
    let wire = values;
    for (const { name, wireName, write } of converted)
      if (values[name] !== undefined) wire = { ...wire, [wireName]: write(values[name] as never) };
    return wire;
  }

  return { read: readRecord, write: converted.length > 0 ? writeRecord : undefined };
}

export interface Row<Kind extends string = string, Of = unknown> extends Field<{ readonly kind: Kind } & Of> {
  readonly kind: Kind;
  /** Fields that identify an item among those of its kind. */
  readonly key: readonly string[];
}

/** Defines a kind of item: a `record` with `kind` as its first field. */
export function item<Kind extends string, Of extends Fields>(
  kind: Kind,
  key: readonly NoInfer<keyof Of & string>[],
  fields: Of,
  problemOf?: (values: ValuesOf<Of>) => string | null,
): Row<Kind, ValuesOf<Of>> {
  const codec = record<Of>({ kind: { read: () => kind }, ...fields }, problemOf);
  return { kind, key, ...codec } as Row<Kind, ValuesOf<Of>>;
}

/** Combines rows, one per kind of item, into functions that handle an item of any of these kinds. */
export function itemTable<Of extends Row>(source: Source, rows: readonly Of[]) {
  const byKind = new Map<string | undefined, Row>(rows.map((row) => [row.kind, row]));
  const rowOf = (item: Values): Row => byKind.get(item["kind"] as string) ?? assertNever(item as never);
  return {
    source,
    /** Joins the kind and the key's fields with "/". An absent field is left out, and a flag appears by its name. */
    key(item: ValueOf<Of> & Values): string {
      const row = rowOf(item);
      let key = row.kind;
      for (const name of row.key) {
        const value = item[name] as string | number | true | undefined;
        if (value !== undefined) key += `/${value === true ? name : value}`;
      }
      return key;
    },
    read(kind: string | undefined, wire: unknown): ValueOf<Of> {
      const row = byKind.get(kind) ?? refuseUnknown(source, UNKNOWN_KIND);
      return row.read(wire as never, source) as ValueOf<Of>;
    },
    /** Returns the fields of the item's message. Those that the message lacks, such as `kind`, are not sent. */
    write: (item: ValueOf<Of> & Values): unknown => rowOf(item).write?.(item as never) ?? item,
  };
}
