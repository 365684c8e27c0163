/** Each command of the log is defined by one `Row`, which gives its type, its encoding and its effect. */
import { FEATURE_LEVEL_FIRST, needsLevel } from "../../../lib/core/feature-level.js";
import type { ApplyContext } from "../apply/outcome.js";
import { type Fields, malformed, readArray, record, type ValuesOf } from "./command-fields.js";
import type { CommandResult } from "./results.js";

export interface Row<Kind extends string = string, Of extends Fields = Fields, Result = CommandResult> {
  readonly kind: Kind;
  /** Lowest feature level at which the command may be written. Absent: any level. */
  readonly level?: number;
  /** Name of the command in the error for a feature level below `level`. Absent: `kind`. */
  readonly noun?: string;
  /** True if `apply` can take milliseconds. The state machine then yields to the event loop before the command. */
  readonly isLong?: true;
  /** Fields of the command, in the order in which they are stored. */
  readonly fields: Of;
  /** Checks everything before it changes anything, so that a refused command has no effect. */
  apply(context: ApplyContext, command: ValuesOf<Of>): Result;
}

export const defineCommand = <Kind extends string, Of extends Fields>(row: Row<Kind, Of>): Row<Kind, Of> => row;

type AnyRow = Omit<Row, "apply"> & { apply(context: ApplyContext, command: never): unknown };

export type FieldsOf<Of extends AnyRow> = ValuesOf<Of["fields"]>;

/** The command of a row; of several rows, their union. */
export type CommandOfRow<Of extends AnyRow> = Of extends AnyRow ? { readonly kind: Of["kind"] } & FieldsOf<Of> : never;

/** Builds a table of rows by kind. The table is also the `Field` that stores a command as `[kind, ...fields]`. */
export function commandTable<Of extends AnyRow>(rows: readonly Of[]) {
  const byKind = new Map(rows.map((row) => [row.kind as unknown, { row, codec: record(row.fields) }]));
  const find = (kind: unknown) => byKind.get(kind) ?? malformed(`unknown kind ${JSON.stringify(kind)}`);
  return {
    rows,
    /** Returns the command's row. The cast is safe as long as the caller passes only this command to its `apply`. */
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
