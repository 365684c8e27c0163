/** The checked-in lists of what the releases had. A line that ends in `# reason` was given up on purpose. */
import { existsSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";

export type ListName = "interface" | "kernel" | "levels" | "modules" | "outputs";

const pathOf = (root: string, name: ListName): string => join(root, "test", "released", `${name}.txt`);

/** Maps each item to the reason why it was given up, or to null. */
export function readList(root: string, name: ListName): ReadonlyMap<string, string | null> {
  const path = pathOf(root, name);
  const lines = existsSync(path) ? readFileSync(path, "utf8").trimEnd().split("\n") : [];
  return new Map(lines.map((line) => line.split(" # ")).map(([item = "", reason = null]) => [item, reason]));
}

/** The items that were not given up. */
export const promised = (root: string, name: ListName): readonly string[] =>
  [...readList(root, name)].flatMap(([item, reason]) => (reason === null ? [item] : []));

export function addToList(root: string, name: ListName, items: readonly string[]): void {
  const list = new Map([...items.map((item) => [item, null] as const), ...readList(root, name)]);
  const lines = [...list].map(([item, reason]) => (reason === null ? `${item}\n` : `${item} # ${reason}\n`));
  writeFileSync(pathOf(root, name), lines.sort().join(""));
}
