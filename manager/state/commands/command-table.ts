/** A command of the log is one row. Its type, its stored bytes and its effect all follow from that. */
import { FEATURE_LEVEL_FIRST, needsLevel } from "../../../lib/core/feature-level.js";
import type { ApplyContext } from "../apply/outcome.js";
import { type Fields, malformed, readArray, record, type ValuesOf } from "./command-fields.js";
import type { CommandResult } from "./results.js";

export interface Row<Kind extends string = string, Of extends Fields = Fields, Result = CommandResult> {
  readonly kind: Kind;
  /** First feature level at which it is written. Left out: all. */
  readonly level?: number;
  /** Names it in the refusal below that level. Left out: its kind. */
  readonly noun?: string;
  /** True if it can take milliseconds. It then begins a step of its own, so that other work gets a turn before. */
  readonly isLong?: true;
  /** In the order in which they are stored. */
  readonly fields: Of;
  /** Checks everything before it changes anything, so that a refused command has no effect. */
  apply(context: ApplyContext, command: ValuesOf<Of>): Result;
}

export const defineCommand = <Kind extends string, Of extends Fields>(row: Row<Kind, Of>): Row<Kind, Of> => row;

type AnyRow = Omit<Row, "apply"> & { apply(context: ApplyContext, command: never): unknown };

export type FieldsOf<Of extends AnyRow> = ValuesOf<Of["fields"]>;

/** The command of a row; of several rows, their union. */
export type CommandOfRow<Of extends AnyRow> = Of extends AnyRow ? { readonly kind: Of["kind"] } & FieldsOf<Of> : never;

/** Finds the row of a command. It is also the field that stores any command of the rows, as `[kind, ...fields]`. */
export function commandTable<Of extends AnyRow>(rows: readonly Of[]) {
  const byKind = new Map(rows.map((row) => [row.kind as unknown, { row, codec: record(row.fields) }]));
  const find = (kind: unknown) => byKind.get(kind) ?? malformed(`unknown kind ${JSON.stringify(kind)}`);
  return {
    rows,
    /** The caller passes only this command to the row. */
    rowOf: (command: CommandOfRow<Of>) => find(command.kind).row as Row<string, Fields, ReturnType<Of["apply"]>>,
    read: (stored: unknown, name: string, level: number): CommandOfRow<Of> => {
      const [kind, ...fields] = readArray(stored, name);
      const { row, codec } = find(kind);
      return { kind, ...codec.read(fields, row.kind, level) } as CommandOfRow<Of>;
    },
    write(command: CommandOfRow<Of>, _name: string, level: number): readonly unknown[] {
      const { row, codec } = find(command.kind);
      const { kind, noun = kind, level: needed = FEATURE_LEVEL_FIRST } = row;
      if (level < needed) needsLevel(noun, needed, level);
      return [kind, ...(codec.write(command, kind, level) as readonly unknown[])];
    },
  };
}
