/** Records with optional fields. A field without a value is left out; it is never undefined or null. */

type Given<Fields> = { [Name in keyof Fields]?: NonNullable<Fields[Name]> };

/** Returns the fields that have a value, in the order of `fields`. */
export function given<const Fields extends Readonly<Record<string, unknown>>>(fields: Fields): Given<Fields> {
  const out: Record<string, unknown> = {};
  for (const name of Object.keys(fields)) {
    const value = fields[name];
    if (value !== undefined && value !== null) out[name] = value;
  }
  return out as Given<Fields>;
}

/** Returns a plain record with the named fields of `from`, in the order of `names`. */
export const pick = <From, Name extends keyof From>(from: From, ...names: readonly Name[]): Pick<From, Name> =>
  Object.fromEntries(names.map((name) => [name, from[name]])) as Pick<From, Name>;
