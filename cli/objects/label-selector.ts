/** [pure] The option `--selector`. lib/objects/label-selector.ts has the syntax. */
import { type LabelSelector, parseSelector } from "../../lib/objects/label-selector.js";
import { UsageError } from "../terminal/exit-codes.js";

/** Throws UsageError that names the invalid part. */
export function parseLabelSelector(text: string): LabelSelector {
  const parsed = parseSelector(text);
  if ("problem" in parsed) throw new UsageError(`--selector "${text}": ${parsed.problem}`);
  return parsed.selects;
}
