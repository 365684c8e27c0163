/**
 * Lists what each feature level of a build adds to the log, such as `9 command switch-pool`. Replicas of different
 * builds share a level, so nothing may join or leave one that is released.
 */
import type * as levels from "../../lib/core/feature-level.js";
import type { Field } from "../../lib/objects/fields.js";
import type * as kinds from "../../lib/objects/kinds.js";
import type { Fields } from "../../manager/state/commands/command-fields.js";
import type * as commands from "../../manager/state/commands/commands.js";
import type * as servers from "../../manager/state/servers/server-changes.js";

/** Modules of a build from release 0.4.0 on, whose exports together are `LevelTables`. */
export const LEVEL_MODULES = [
  "lib/core/feature-level",
  "lib/objects/kinds",
  "manager/state/commands/commands",
  "manager/state/servers/server-changes",
];

export type LevelTables = Pick<typeof levels, "LEVEL_OF"> &
  Pick<typeof kinds, "KINDS" | "definitionOf"> &
  Pick<typeof commands, "COMMANDS"> &
  Pick<typeof servers, "CHANGE_SERVERS">;

interface Row {
  readonly kind: string;
  readonly level?: number;
  readonly fields: Fields;
}

function rowLines(what: string, { kind, level = 1, fields }: Row): readonly string[] {
  const ofFields = Object.entries(fields).map(
    ([name, { since = 1 }]) => `${Math.max(level, since)} ${what} ${kind}.${name}`,
  );
  return [`${level} ${what} ${kind}`, ...ofFields];
}

/** `outerLevel`: that of the record which has the field. */
function fieldLines(path: string, field: Field, outerLevel: number): readonly string[] {
  const level = Math.max(outerLevel, field.level ?? 1);
  const line = (since: number, text = ""): string => `${Math.max(level, since)} object ${path}${text}`;
  const own = [line(level), ...(field.absentSince === undefined ? [] : [line(field.absentSince, " absent")])];
  if (field.type === "list") return [...own, ...fieldLines(`${path}[]`, field.item, level)];
  if (field.type === "choice")
    return [...own, ...field.words.map((word) => line(field.levels?.[word] ?? 1, ` = ${word}`))];
  if (field.type !== "record") return own;
  return [
    ...own,
    ...Object.entries(field.fields).flatMap(([name, inner]) => fieldLines(`${path}.${name}`, inner, level)),
  ];
}

export const levelLines = ({
  LEVEL_OF,
  KINDS,
  definitionOf,
  COMMANDS,
  CHANGE_SERVERS,
}: LevelTables): readonly string[] => [
  ...Object.entries(LEVEL_OF).map(([feature, level]) => `${level} feature ${feature}`),
  ...COMMANDS.rows.flatMap((row) => rowLines("command", row)),
  ...CHANGE_SERVERS.fields.change.rows.flatMap((row) => rowLines("server-change", row)),
  ...KINDS.flatMap((kind) => fieldLines(kind, definitionOf(kind).spec, definitionOf(kind).level)),
];
