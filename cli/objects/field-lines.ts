/** [pure] Formats changed fields as diff lines. */
import { stringify } from "yaml";
import type { FieldChange } from "../../lib/objects/differences.js";

/** Text such as "~ spec.members[10.1.0.4].weight: 100 -> 0". */
export function fieldLine({ path, before, after }: FieldChange): string {
  if (before === undefined) return `+ ${path}: ${flowText(after)}`;
  if (after === undefined) return `- ${path}: ${flowText(before)}`;
  return `~ ${path}: ${flowText(before)} -> ${flowText(after)}`;
}

/** Returns an indented line per field, and "and N more" if `more` fields were left out. */
export const fieldLines = (fields: readonly FieldChange[], more: number): readonly string[] =>
  [...fields.map(fieldLine), ...(more > 0 ? [`and ${more} more`] : [])].map((line) => `  ${line}`);

/** Writes a value on one line in YAML's flow style: {dip: 10.1.0.4, weight: 100}. */
function flowText(value: unknown): string {
  return stringify(value, { collectionStyle: "flow", lineWidth: 0, flowCollectionPadding: false }).trimEnd();
}
