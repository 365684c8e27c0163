/** Derives value types from field definitions. Log commands and projection items are defined as records of fields. */

interface Readable {
  readonly read: (...input: never) => unknown;
}

export type ValueOf<Of extends Readable> = Of["read"] extends (...input: never) => infer Value ? Value : never;

/** Object with the values of the fields. Those that can be undefined are optional. */
export type ValuesOf<Of extends Readonly<Record<string, Readable>>> = {
  readonly [Name in keyof Of as undefined extends ValueOf<Of[Name]> ? never : Name]: ValueOf<Of[Name]>;
} & {
  readonly [Name in keyof Of as undefined extends ValueOf<Of[Name]> ? Name : never]?: Exclude<
    ValueOf<Of[Name]>,
    undefined
  >;
};
