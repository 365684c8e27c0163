/**
 * Fields of commands. A field gives its value a type, writes it as JSON, and reads it from untrusted JSON. A record is
 * stored as an array with its fields by position, because names would be half of the log's bytes.
 *
 * Reading checks only type and range, and `apply` everything that depends on the state. Replicas of all builds must
 * accept the same bytes, so a field of a released feature level never changes.
 */
import { parseIpAddress } from "../../../lib/core/address.js";
import type { DipId, HostId, IpAddress, LogIndex, MuxId, PoolId } from "../../../lib/core/brands.js";
import { AnantaError } from "../../../lib/core/errors.js";
import { FEATURE_LEVEL_FIRST, needsLevel } from "../../../lib/core/feature-level.js";
import type { ValueOf, ValuesOf } from "../../../lib/core/field-values.js";

/** Codec of one value. `name`: the field's name, for messages. `level`: the feature level of the log entry. */
export interface Field<Value = unknown> {
  /** Throws INVALID_ARGUMENT for a malformed value. */
  readonly read: (stored: unknown, name: string, level: number) => Value;
  /** Throws FAILED_PRECONDITION for a value that needs a higher level. */
  write(value: Value, name: string, level: number): unknown;
  /** Set by `inline`: the field is stored as this many elements of its record. */
  readonly width?: number;
  /** Set by `optional`: first level with the field. */
  readonly since?: number;
}

export type Fields = Readonly<Record<string, Field>>;

export type { ValueOf, ValuesOf };

export function malformed(what: string): never {
  throw new AnantaError("INVALID_ARGUMENT", `malformed command batch: ${what}`);
}

export const readArray = (stored: unknown, name: string): readonly unknown[] =>
  Array.isArray(stored) ? stored : malformed(`${name} is not an array`);

/** A value that is stored as it is. `noun` says in messages what `accepts` accepts. */
export const scalar = <Value>(noun: string, accepts: (stored: unknown) => boolean): Field<Value> => ({
  read: (stored, name) => (accepts(stored) ? (stored as Value) : malformed(`${name} is not ${noun}`)),
  write: (value) => value,
});

export const integer = <Value extends number = number>(min: number, max: number): Field<NoInfer<Value>> =>
  scalar(
    `an integer in ${min}..${max}`,
    (stored) => typeof stored === "number" && Number.isInteger(stored) && stored >= min && stored <= max,
  );

export const count = integer(0, Number.MAX_SAFE_INTEGER);
export const logIndex = count as Field<LogIndex>;
export const hostId = count as Field<HostId>;
export const muxId = count as Field<MuxId>;
export const dipId = count as Field<DipId>;
export const poolId = count as Field<PoolId>;

export const text = scalar<string>("a text", (stored) => typeof stored === "string");

/** An RFC 1123 label: 1..63 characters of a-z, 0-9 and "-", not at either end. */
export const label = scalar<string>(
  'a label of a-z, 0-9 and "-"',
  (stored) => typeof stored === "string" && /^[a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?$/.test(stored),
);

export const address = scalar<IpAddress>(
  "an address in canonical form",
  (stored) => typeof stored === "string" && parseIpAddress(stored) === stored,
);

/** IANA protocol number: 6 TCP, 17 UDP. */
export const protocol = scalar<6 | 17>("6 or 17", (stored) => stored === 6 || stored === 17);

const bit = integer(0, 1);

export const flag: Field<boolean> = {
  read: (stored, name, level) => bit.read(stored, name, level) === 1,
  write: (value) => (value ? 1 : 0),
};

/** An optional field that is always stored: as `blank` if it is absent. */
export const absentAs = <Value, const Blank extends Value>(
  blank: Blank,
  field: Field<Value>,
): Field<Exclude<Value, Blank> | undefined> => ({
  read: (stored, name, level) => {
    const value = field.read(stored, name, level);
    return value === blank ? undefined : (value as Exclude<Value, Blank>);
  },
  write: (value, name, level) => field.write(value ?? blank, name, level),
});

export const nullable = <Value>(field: Field<Value>): Field<Value | null> => ({
  read: (stored, name, level) => (stored === null ? null : field.read(stored, name, level)),
  write: (value, name, level) => (value === null ? null : field.write(value, name, level)),
});

export const list = <Item>(item: Field<Item>): Field<readonly Item[]> => ({
  read: (stored, name, level) => readArray(stored, name).map((one) => item.read(one, name, level)),
  write: (items, name, level) => items.map((one) => item.write(one, name, level)),
});

/**
 * An optional field at the end of its record. Writing a value needs the feature level `since`; `noun` names the field
 * in the error. Absent fields are not stored, or as null if another one follows.
 */
export const optional = <Value>(
  field: Field<Value>,
  since = FEATURE_LEVEL_FIRST,
  noun?: string,
): Field<Value | undefined> => ({
  since,
  read: (stored, name, level) => (stored === undefined ? undefined : field.read(stored, name, level)),
  write(value, name, level) {
    if (value === undefined) return undefined;
    return level < since ? needsLevel(noun ?? name, since, level) : field.write(value, name, level);
  },
});

export function record<Of extends Fields>(fields: Of): Field<ValuesOf<Of>> {
  const entries = Object.entries(fields);
  const lengthMin = entries.reduce((sum, [, { width = 1, since }]) => sum + (since === undefined ? width : 0), 0);
  const lengthMax = (level: number) => lengthMin + entries.filter(([, { since = Infinity }]) => since <= level).length;
  return {
    read(array, name, level) {
      const stored = readArray(array, name);
      const expected = stored.length <= lengthMin ? lengthMin : Math.min(stored.length, lengthMax(level));
      if (stored.length !== expected) malformed(`${name} has ${stored.length} fields instead of ${expected}`);
      const values: Record<string, unknown> = {};
      let at = 0;
      for (const [key, { read, width, since }] of entries) {
        const own = width === undefined ? stored[at] : stored.slice(at, at + width);
        at += width ?? 1;
        if (own === null && since !== undefined && at < stored.length) continue;
        const value = read(own, key, level);
        if (value !== undefined) values[key] = value;
      }
      return values as ValuesOf<Of>;
    },
    write(values: Readonly<Record<string, unknown>>, _, level) {
      const stored: unknown[] = [];
      for (const [key, field] of entries) {
        const own = field.write(values[key], key, level);
        if (field.width === undefined) stored.push(own);
        else stored.push(...(own as readonly unknown[]));
      }
      while (stored.length > lengthMin && stored.at(-1) === undefined) stored.pop();
      return stored;
    },
  };
}

/** A record without an array of its own: its fields are stored among those of the record around it. */
export const inline = <Of extends Fields>(fields: Of): Field<ValuesOf<Of>> => ({
  ...record(fields),
  width: Object.keys(fields).length,
});
