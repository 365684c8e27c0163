/**
 * Fields of objects, as plain data. Everything else about a field follows from it:
 *
 *   its type                            `ValueOf`
 *   validation of documents, messages   lib/documents/field-schemas.ts, and from it JSON Schema, `explain` and the docs
 *   protobuf messages                   lib/documents/wire.ts
 *   bytes in the log and in snapshots   manager/state/spec-readers.ts
 *   warnings that it has no effect      needs.ts
 *
 * The state machine checks only a spec's shape: field names, order, types, choices and levels. Replicas of different
 * builds must agree on those. Bounds, defaults and `check` apply before the proposal, and may change in any release.
 */
import type { IpAddress, Port } from "../core/brands.js";
import type { Complain } from "./problems.js";

interface Options<Default> {
  /** Text for `ananta explain`, the JSON Schema and docs/reference/objects.md. Items of lists need none. */
  readonly description?: string;
  /** Value of a field that a document leaves out. */
  readonly default?: Default;
  /** Value stored if a document omits the field. Unlike `default`, it is a value that no document may write. */
  readonly absent?: 0 | "" | null;
  /** First feature level at which the field may be left out, if it was required before. */
  readonly absentSince?: number;
  /** Name of an earlier field, whose value is stored if a document leaves this one out. */
  readonly sameAs?: string;
  /** Additional validation. It also runs when parts of the value are invalid, so it must accept any content. */
  readonly check?: (value: unknown, complain: Complain) => void;
}

/** Words for messages such as `70000 is not a port; use 1 to 65535`. */
interface Wording {
  /** Such as "a port". */
  readonly noun: string;
  /** Such as "use 1 to 65535". */
  readonly advice: string;
}

export interface IntegerForm extends Wording {
  readonly min: number;
  readonly max: number;
  readonly multipleOf?: number;
}

export interface ChoiceForm<Word extends string = string> {
  readonly noun: string;
  readonly words: readonly [Word, ...Word[]];
  /** First feature level of words that were added later. */
  readonly levels?: Readonly<Partial<Record<NoInfer<Word>, number>>>;
  /** Numbers of the words, if the protobuf field is an enum. */
  readonly numbers?: Readonly<Record<NoInfer<Word>, number>>;
  /** Message about a wrong word, instead of the one that suggests the nearest. */
  readonly message?: (input: unknown) => string;
}

export interface TextForm extends Wording {
  readonly lengthMax?: number;
  readonly pattern?: RegExp;
  readonly accepts?: (text: string) => boolean;
  /** True converts a number to text, because YAML reads 200 as a number. */
  readonly takesNumbers?: true;
}

export interface ListForm {
  /** Items in messages, such as "names of SecurityGroups". */
  readonly noun: string;
  /** Shorter noun for use after a number, such as "groups". Default: `noun`. */
  readonly shortNoun?: string;
  readonly max?: number;
  /** Message about more than `max` items, instead of the usual one. */
  readonly ifTooMany?: string;
  /** Message that refuses an empty list. */
  readonly ifEmpty?: string;
  /** True: `ananta get` prints the list even if it is empty, because readers look for it. */
  readonly isAlwaysShown?: true;
}

/** Condition without which a value other than the default has no effect. The Managers accept such a value, and warn. */
export interface Need<Value = unknown, Name extends string = string> {
  /** A field of the record, or one further inside it, such as "members.weight" for the weight of each member. */
  readonly field: Name | `${Name}.${string}`;
  /** Words after "it needs", such as "protocol http or https". */
  readonly what: string;
  /** `value` is that of the field, and `level` the feature level of the cluster. */
  isMet(record: Value, context: { readonly value: unknown; readonly level: number }): boolean;
}

export interface RecordForm<Value = unknown, Name extends string = string> {
  /** Such as "a mapping with protocol and port". */
  readonly noun: string;
  /** Names of the fields that are stored first. The others follow in their order. */
  readonly storedFirst?: readonly string[];
  /** Conditions under which fields have an effect. Only the first unmet condition of a field is reported. */
  readonly needs?: readonly Need<Value, Name>[];
}

export type Fields = Readonly<Record<string, Field>>;

type Form =
  | ({ readonly type: "integer" | "port" } & IntegerForm)
  | ({ readonly type: "numberChoice"; readonly noun: string } & { readonly values: readonly number[] })
  | ({ readonly type: "choice" } & ChoiceForm)
  | ({ readonly type: "text" } & TextForm)
  | { readonly type: "flag" | "name"; readonly advice: string }
  | { readonly type: "address" | "prefix"; readonly example: string }
  | { readonly type: "ports" | "dnsName" }
  | { readonly type: "host"; readonly mayBeLocal: boolean }
  | ({ readonly type: "list"; readonly item: Field } & ListForm)
  | ({ readonly type: "record"; readonly fields: Fields } & RecordForm);

/** A field whose stored value has the type `Value`. */
export type Field<Value = unknown> = Form &
  Options<unknown> & {
    /** First feature level with this field; see `since`. */
    readonly level?: number;
    /** Carries the type `Value` for the compiler. It is never set at run time. */
    readonly __value?: readonly [Value];
  };

export type ValueOf<Of extends Field> = NonNullable<Of["__value"]>[0];

type OptionalNames<Of extends Fields> = {
  [Name in keyof Of]: undefined extends ValueOf<Of[Name]> ? Name : never;
}[keyof Of];
type ValuesOf<Of extends Fields> = { readonly [Name in Exclude<keyof Of, OptionalNames<Of>>]: ValueOf<Of[Name]> } & {
  readonly [Name in OptionalNames<Of>]?: Exclude<ValueOf<Of[Name]>, undefined>;
};

export function integer(
  noun: string,
  min: number,
  max: number,
  options: Options<number> & Partial<Pick<IntegerForm, "advice" | "multipleOf">>,
): Field<number> {
  return { type: "integer", noun, min, max, advice: `use ${min} to ${max}`, ...options };
}

export function seconds(min: number, max: number, options: Parameters<typeof integer>[3]): Field<number> {
  return integer("a time in seconds", min, max, options);
}

export function port(options: Options<number> & Partial<Pick<IntegerForm, "advice" | "min">>): Field<Port> {
  return { type: "port", noun: "a port", min: 1, max: 65_535, advice: "use 1 to 65535", ...options };
}

/** One of several fixed numbers. */
export function numberChoice(noun: string, values: readonly number[], options: Options<number>): Field<number> {
  return { type: "numberChoice", noun, values, ...options };
}

/** One of several fixed words. */
export function choice<const Word extends string>(
  noun: string,
  words: readonly [Word, ...Word[]],
  options: Options<NoInfer<Word>> & Omit<ChoiceForm<NoInfer<Word>>, "noun" | "words">,
): Field<Word> {
  return { type: "choice", noun, words, ...options };
}

/** `advice` says what true or false does. */
export function flag(advice: string, options: Options<boolean>): Field<boolean> {
  return { type: "flag", advice, ...options };
}

export function text(noun: string, options: Options<string> & Omit<TextForm, "noun">): Field<string> {
  return { type: "text", noun, ...options };
}

/** RFC 1123 label. `advice` is shown when the name is missing. */
export function name(advice: string, options: Options<string> = {}): Field<string> {
  return { type: "name", advice, ...options };
}

/** Unicast IPv4 or IPv6 address in canonical form. */
export function address(example: string, options: Options<string> = {}): Field<IpAddress> {
  return { type: "address", example, ...options };
}

/** CIDR prefix in canonical form. */
export function prefix(example: string, options: Options<string> = {}): Field<string> {
  return { type: "prefix", example, ...options };
}

/** Port "8080", or range "9000-9010". */
export function ports(options: Options<string> = {}): Field<string> {
  return { type: "ports", ...options };
}

/** Full DNS name. It is stored in lower case and ASCII, without the last dot. */
export function dnsName(options: Options<string>): Field<string> {
  return { type: "dnsName", ...options };
}

/** IP address or full DNS name, stored in canonical form. `mayBeLocal` admits addresses such as 127.0.0.1. */
export function host(options: Options<string> & { readonly mayBeLocal: boolean }): Field<string> {
  return { type: "host", ...options };
}

export function list<Item extends Field>(
  noun: string,
  item: Item,
  options: Options<readonly ValueOf<Item>[]> & Omit<ListForm, "noun">,
): Field<readonly ValueOf<Item>[]> {
  return { type: "list", noun, item, ...options };
}

/** A mapping with these fields. With `default: {}`, an omitted mapping gets the defaults of its fields. */
export function record<Of extends Fields>(
  noun: string,
  fields: Of,
  options: Options<Readonly<Record<string, never>>> &
    Omit<RecordForm<NoInfer<ValuesOf<Of>>, NoInfer<keyof Of & string>>, "noun"> = {},
): Field<ValuesOf<Of>> & { readonly fields: Of } {
  return { type: "record", noun, fields, ...options };
}

/** The field may be left out, and is then stored as null. */
export function nullable<Of extends Field>(field: Of): Field<ValueOf<Of> | null> {
  return { ...field, absent: null };
}

/**
 * A field that was added at a later feature level than its kind. It is stored only if it differs from its default, so
 * that objects which do not use it keep their bytes and need no higher level.
 */
export function since<Of extends Field>(level: number, field: Of): Field<ValueOf<Of> | undefined> {
  return { ...field, level };
}
