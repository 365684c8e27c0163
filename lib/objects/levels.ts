/** Feature levels that objects need (lib/core/feature-level.ts). */
import { FEATURE_LEVEL_FIRST } from "../core/feature-level.js";
import type { LaterPart } from "./definition.js";
import type { Field } from "./fields.js";
import { definitionOf, type ObjectSpec } from "./kinds.js";
import { isMapping } from "./unchecked.js";

/** Returns the first part of the object that needs a level above `level`; null: none does. */
export function laterPart({ kind, spec }: ObjectSpec, level: number): LaterPart | null {
  const definition = definitionOf(kind);
  if (level < definition.level) return { path: `kind ${kind}`, level: definition.level };
  const own = definition.laterPart?.(spec) ?? null;
  return own !== null && level < own.level ? own : laterField(definition.spec, spec, "spec", level);
}

/** Feature level that this value of the field needs, ignoring nested fields. */
export function levelOf(field: Field, value: unknown): number {
  if (field.absentSince !== undefined && value === field.absent) return field.absentSince;
  const word = field.type === "choice" ? field.words.find((known) => known === value) : undefined;
  const ofWord = field.type === "choice" && word !== undefined ? field.levels?.[word] : undefined;
  return Math.max(field.level ?? FEATURE_LEVEL_FIRST, ofWord ?? FEATURE_LEVEL_FIRST);
}

function laterField(field: Field, value: unknown, path: string, level: number): LaterPart | null {
  if (value === undefined) return null;
  if (level < levelOf(field, value))
    return {
      path,
      level: levelOf(field, value),
      ...(value === field.absent && { subject: "missing; to leave it out" }),
    };
  let found: LaterPart | null = null;
  if (field.type === "list" && Array.isArray(value))
    for (const item of value) found ??= laterField(field.item, item, path, level);
  if (field.type === "record" && isMapping(value))
    for (const [name, inner] of Object.entries(field.fields))
      found ??= laterField(inner, value[name], `${path}.${name}`, level);
  return found;
}
