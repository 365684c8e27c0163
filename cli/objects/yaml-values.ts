/**
 * Converts a parsed YAML document into plain values, resolving aliases (`*name`) and merge keys (`<<`). An alias shares
 * the anchored value and does not copy it, so time and memory are linear in the text. The size limit applies to the
 * expanded size, because later code traverses every alias.
 */
import { type Alias, isAlias, isMap, isNode, isScalar, isSeq, type YAMLMap } from "yaml";
import { DEPTH_MAX } from "../../lib/core/json-text.js";
import { isMapping } from "../../lib/objects/unchecked.js";
import type { SyntaxProblem } from "./yaml-problems.js";

export interface Converted {
  readonly value: unknown;
  /** Text of a number or a boolean, as it stands in the file. */
  readonly written?: string;
  /** Number of scalars, lists and mappings, with aliases expanded. */
  readonly size: number;
  /** Nesting depth, with aliases expanded. */
  readonly depth: number;
}

const NOTHING: Converted = { value: null, size: 1, depth: 0 };

/** Fields that are read as literal text: YAML would parse 8.0 and 0008 as the number 8. */
const VERBATIM_FIELDS = new Set(["send", "expect", "sendText", "expectText"]);

export const isMergeKey = (key: unknown): boolean => isScalar(key) && key.type === "PLAIN" && key.source === "<<";

export class YamlValues {
  readonly problems: SyntaxProblem[] = [];
  /** Values by anchor; null while the value is being read. */
  readonly #anchors = new Map<string, Converted | null>();
  readonly #earlierAnchors: Set<string>;
  readonly #sizeMax: number;
  /** Number of values so far. */
  #size = 0;
  #isFull = false;

  /** `earlierAnchors` holds the anchors of the file's earlier documents; this document's are added to it. */
  constructor(sizeMax: number, earlierAnchors: Set<string>) {
    this.#sizeMax = sizeMax;
    this.#earlierAnchors = earlierAnchors;
  }

  /** True if there are more values or levels than allowed. The rest was not read. */
  get isFull(): boolean {
    return this.#isFull;
  }

  convert(node: unknown): Converted {
    if (!isNode(node) || this.isFull) return NOTHING;
    const converted = isAlias(node) ? this.#follow(node) : this.#read(node);
    if (this.#isFull) return NOTHING;
    this.#size += isAlias(node) ? converted.size : 1;
    const isDeep = converted.depth > DEPTH_MAX;
    if (!isDeep && this.#size <= this.#sizeMax) return converted;
    this.#isFull = true;
    const tooMany = "too many values up to here, with references written out; apply the objects in parts";
    return this.#refuse(node, isDeep ? `more than ${DEPTH_MAX} levels are nested` : tooMany);
  }

  #read(node: { readonly anchor?: string }): Converted {
    const { anchor } = node;
    if (anchor !== undefined) this.#anchors.set(anchor, null);
    let converted: Converted = { ...NOTHING, value: isScalar(node) ? node.value : null };
    if (isScalar(node) && node.source !== undefined && ["number", "boolean"].includes(typeof node.value))
      converted = { ...converted, written: node.source };
    if (isMap(node)) converted = this.#mapping(node);
    if (isSeq(node)) {
      const items = node.items.map((item) => this.convert(item));
      converted = around(
        items,
        items.map(({ value }) => value),
      );
    }
    if (anchor === undefined) return converted;
    // The same anchor may have been set again inside; the later one counts.
    if (this.#anchors.get(anchor) === null) this.#anchors.set(anchor, converted);
    this.#earlierAnchors.add(anchor);
    return converted;
  }

  #follow(alias: Alias): Converted {
    const { source } = alias;
    const found = this.#anchors.get(source);
    if (found === null) return this.#refuse(alias, `*${source} refers to the value that it is a part of`);
    if (found !== undefined) return found;
    return this.#refuse(
      alias,
      this.#earlierAnchors.has(source)
        ? `&${source} is in another document; write objects that share it as the items of one list`
        : '"*" begins a reference in YAML; put the value in quotes',
    );
  }

  /** Own fields override merged ones, and earlier merges override later ones (yaml.org/type/merge.html). */
  #mapping({ items }: YAMLMap): Converted {
    const fields = new Map<string, unknown>();
    const own = new Set<string>();
    const parts = items.map(({ key, value: node }) => {
      const { value: name } = this.convert(key);
      const problemCount = this.problems.length;
      const part = this.convert(node);
      if (this.isFull) return part;
      if (isMergeKey(key)) {
        const merged: unknown[] = Array.isArray(part.value) ? part.value : [part.value];
        if (merged.every(isMapping)) for (const mapping of merged) mergeInto(fields, mapping);
        else if (this.problems.length === problemCount)
          this.#refuse(key, "<< takes a mapping or a list of mappings, as in <<: *name");
        return part;
      }
      const text = typeof name === "string" ? name : name === null ? "" : JSON.stringify(name);
      if (own.has(text)) this.#refuse(key, "this field is written twice in one mapping; keep one");
      own.add(text);
      fields.set(text, VERBATIM_FIELDS.has(text) ? (part.written ?? part.value) : part.value);
      return part;
    });
    return around(parts, Object.fromEntries(fields));
  }

  #refuse(node: unknown, message: string): Converted {
    this.problems.push({ offset: (isNode(node) ? node.range?.[0] : null) ?? 0, message });
    return NOTHING;
  }
}

function mergeInto(fields: Map<string, unknown>, mapping: Readonly<Record<string, unknown>>): void {
  for (const [name, value] of Object.entries(mapping)) if (!fields.has(name)) fields.set(name, value);
}

const around = (parts: readonly Converted[], value: unknown): Converted => ({
  value,
  size: parts.reduce((sum, { size }) => sum + size, 1),
  depth: 1 + parts.reduce((deepest, { depth }) => Math.max(deepest, depth), 0),
});
