/**
 * Reads the documents of a text one after the other: YAML with any number of them, JSON Lines, or the items of a JSON
 * array. The syntax tree takes a hundred times the memory of the text, so only that of one document exists at a time.
 * A document is parsed again when an error message needs a position in it.
 */
import { getHeapStatistics } from "node:v8";
import {
  Composer,
  type CST,
  type Document,
  isAlias,
  isCollection,
  isMap,
  isScalar,
  isSeq,
  Lexer,
  type Node,
  type Pair,
  Parser,
  type YAMLMap,
} from "yaml";
import { isMisread, unifyLineEnds } from "../../lib/core/file-text.js";
import { DEPTH_MAX, scanJson } from "../../lib/core/json-text.js";
import type { PathKey } from "../../lib/objects/problems.js";
import { copiedPart, type SyntaxProblem, syntaxProblem } from "./yaml-problems.js";
import { isMergeKey, YamlValues } from "./yaml-values.js";

const HEAP_BYTES = getHeapStatistics().heap_size_limit;
/** Maximum number of tokens in one document. Each takes up to 400 bytes while the document is parsed. */
const TOKENS_MAX = Math.min(2_000_000, Math.floor(HEAP_BYTES / 700));
/** Maximum number of characters in one token. The parser needs 30 bytes for each character of a quoted string. */
const TOKEN_CHARACTERS_MAX = 1_000_000;
/** Maximum number of values in all files of a command. Each takes up to 200 bytes until the command ends. */
export const VALUES_MAX = Math.min(4_000_000, Math.floor(HEAP_BYTES / 400));

export interface Place {
  /** Line and column, from 1. */
  readonly line: number;
  readonly column: number;
}

export interface ReadDocument {
  readonly value: unknown;
  /** Position of the value at the path `keys`, or of its nearest existing parent. `isName`: of its key. */
  place(keys: readonly PathKey[], isName: boolean): Place;
  /** Scalar at the keys as written; null: there is none. */
  written(keys: readonly PathKey[]): string | null;
}

export interface FileProblem extends Place {
  readonly message: string;
}

export interface ReadOptions {
  /** True if the name of the file says that it is JSON. */
  readonly isJson: boolean;
  /** True if the items of a JSON array may be read as documents of their own. */
  readonly splitsArrays: boolean;
  /** Number of values that may still be read. Reading decrements it. */
  readonly budget: { values: number };
}

/** Offsets [start, end) in the text. */
type Span = readonly [start: number, end: number];

/** Yields documents and syntax problems. Stops when a size or depth limit is exceeded. */
export function* readDocuments(written: string, options: ReadOptions): Iterable<ReadDocument | FileProblem> {
  if (isMisread(written)) {
    yield { line: 1, column: 1, message: "not text in UTF-8 or UTF-16; save the file with the encoding UTF-8" };
    return;
  }
  // Each of several joined files may begin with a byte order mark (YAML 1.2 §9.1.1).
  const file = new FileText(unifyLineEnds(written).replaceAll(/(?<=^|[\]}])\ufeff/gm, ""));
  const { budget } = options;
  const isJson = options.isJson || /^\s*[{[]/.test(file.text);
  const anchors = new Set<string>();
  for (const [start, end] of spansOf(file.text, options.splitsArrays)) {
    const text = file.text.slice(start, end);
    const problem = ({ offset, message }: SyntaxProblem): FileProblem => ({ ...file.place(start + offset), message });
    let from = start;
    for (const document of parse(text)) {
      if ("message" in document) {
        yield problem(document);
        return;
      }
      const span: Span = [from, start + document.range[2]];
      from = span[1];
      const [error] = document.errors; // those after the first one are mostly its consequences
      if (error !== undefined) {
        const copied = copiedPart(text);
        yield problem(copied ?? syntaxProblem(error, document, text, isJson));
        if (copied !== null) return;
        continue;
      }
      const values = new YamlValues(budget.values, anchors);
      const { value, size } = values.convert(document.contents);
      budget.values -= size;
      yield* values.problems.map(problem);
      if (values.isFull) return;
      if (values.problems.length === 0 && value !== null) yield file.document(value, span);
    }
  }
}

/** Parts of the text that are parsed separately: each value of JSON Lines, each item of an array, or all of it. */
function* spansOf(text: string, splitsArrays: boolean): Iterable<Span> {
  const nextAfter = (offset: number): number => {
    const space = /\s*/y;
    space.lastIndex = offset;
    return space.test(text) ? space.lastIndex : offset;
  };
  const endOf = (offset: number): number | null => {
    const scan = /[{[]/.test(text[offset] ?? "") ? scanJson(text, offset) : null;
    return scan !== null && "end" in scan ? scan.end : null;
  };
  const first = nextAfter(0);
  // Also detect JSON Lines whose first line is malformed: then the second line begins with "{" too.
  const second =
    endOf(first) ?? (/^\{.*\n\{/.test(text.slice(first, first + 65_536)) ? text.indexOf("\n", first) : null);
  if (second === null || !/^[{[]?$/.test(text[nextAfter(second)] ?? "")) {
    yield [0, text.length];
    return;
  }
  for (let at = first; at < text.length;) {
    const end = endOf(at);
    if (end === null) {
      const next = text.indexOf("\n{", at);
      yield [at, next < 0 ? text.length : next];
      at = next < 0 ? text.length : next + 1;
      continue;
    }
    if (text[at] !== "[" || !splitsArrays) yield [at, end];
    else
      for (let item = nextAfter(at + 1); item < end - 1;) {
        const scan = scanJson(text, item);
        const itemEnd = "end" in scan ? scan.end : end; // the array is valid, and so are its items
        yield [item, itemEnd];
        item = nextAfter(nextAfter(itemEnd) + 1);
      }
    at = nextAfter(end);
  }
}

/** Yields each document once it is parsed. Yields a problem and stops as soon as a limit is exceeded. */
function* parse(text: string): Iterable<Document.Parsed | SyntaxProblem> {
  const parser = new Parser();
  // The library's own search for repeated keys takes quadratic time.
  const composer = new Composer({ prettyErrors: false, uniqueKeys: false });
  // The library would also keep an error with a stack trace per bad token. Only a document's first is needed.
  const internals = composer as unknown as { onError: (...facts: unknown[]) => void };
  const { onError } = internals;
  let hasError = false;
  internals.onError = (source, code, message, isWarning) => {
    if (hasError || isWarning === true) return;
    hasError = true;
    onError(source, code, message);
  };
  const compose = (token: CST.Token): Iterable<Document.Parsed> => {
    if (token.type === "document") hasError = false;
    return composer.next(token);
  };
  let count = 0;
  for (const lexeme of new Lexer().lex(text)) {
    for (const token of parser.next(lexeme)) {
      if (token.type === "document") count = 0;
      yield* compose(token);
      if (token.type !== "error") continue;
      yield* composer.end(true); // the parser has lost track of the documents
      return;
    }
    const message = beyondLimit(lexeme, parser.stack.length, ++count);
    if (message === null) continue;
    yield { offset: parser.offset - lexeme.length, message };
    return;
  }
  for (const token of parser.end()) yield* compose(token);
  yield* composer.end();
}

/** Names an exceeded limit, or null. `depth`: the nesting plus 2 (document, scalar). `count`: tokens so far. */
function beyondLimit(lexeme: string, depth: number, count: number): string | null {
  if (lexeme.length > TOKEN_CHARACTERS_MAX)
    return `more than ${TOKEN_CHARACTERS_MAX} characters in one value; is a quote not closed?`;
  if (depth > DEPTH_MAX + 2) return `more than ${DEPTH_MAX} levels are nested`;
  return count > TOKENS_MAX ? 'this document is too long; put "---" between its objects, or write JSON Lines' : null;
}

class FileText {
  readonly text: string;
  /** Cache for `place`: number and start offset of the line that was looked up last. */
  #line = 1;
  #lineStart = 0;
  /** Cache for `#find`: the document reparsed last. One is enough, because problems come in file order. */
  #parsed: { readonly span: Span; readonly document: Document.Parsed | null } | null = null;

  constructor(text: string) {
    this.text = text;
  }

  place(offset: number): Place {
    const { text } = this;
    for (; this.#lineStart > offset; this.#line--)
      this.#lineStart = this.#lineStart < 2 ? 0 : text.lastIndexOf("\n", this.#lineStart - 2) + 1;
    for (let at = this.#lineStart; at < offset; at++) {
      if (text[at] !== "\n") continue;
      this.#line++;
      this.#lineStart = at + 1;
    }
    return { line: this.#line, column: offset - this.#lineStart + 1 };
  }

  document(value: unknown, span: Span): ReadDocument {
    return {
      value,
      place: (keys, isName) => this.place(span[0] + this.#find(span, keys, isName).offset),
      written: (keys) => {
        const { node } = this.#find(span, keys, false);
        return isScalar(node) ? (node.source ?? null) : null;
      },
    };
  }

  #find(span: Span, keys: readonly PathKey[], isName: boolean): Found {
    if (this.#parsed?.span !== span) {
      const [document = null] = parse(this.text.slice(...span));
      this.#parsed = { span, document: document === null || "message" in document ? null : document };
    }
    const { document } = this.#parsed;
    return document === null ? { offset: 0, node: null } : find(document, keys, isName);
  }
}

interface Found {
  readonly offset: number;
  /** Node at the path of keys; null: a key is missing. */
  readonly node: Node | null;
}

/** Follows `keys` as far as nodes exist. Where a key is missing, the offset is that of the mapping that lacks it. */
function find(document: Document.Parsed, keys: readonly PathKey[], wantsName: boolean): Found {
  let node: Node | null = document.contents;
  let offset = startOf(node) ?? document.range[0];
  for (const [depth, key] of keys.entries()) {
    if (isAlias(node)) node = node.resolve(document) ?? null;
    if (isMap(node)) {
      const pair = pairOf(document, node, String(key));
      if (pair === undefined) return { offset, node: null };
      const value = pair.value as Node | null;
      const nameAt = startOf(pair.key as Node | null) ?? offset;
      // For a mapping or list below its key, point to the key.
      const isBlock = isCollection(value) && value.flow !== true;
      offset = isBlock || (wantsName && depth === keys.length - 1) ? nameAt : (startOf(value) ?? nameAt);
      node = value;
    } else if (isSeq(node) && node.items[Number(key)] !== undefined) {
      node = node.items[Number(key)] as Node;
      offset = startOf(node) ?? offset;
    } else return { offset, node: null };
  }
  return { offset, node };
}

/** Field of a mapping, or of one that is merged into it. */
function pairOf(document: Document.Parsed, map: YAMLMap, name: string): Pair | undefined {
  const own = map.items.find(({ key }) => String(isScalar(key) ? key.value : key) === name);
  if (own !== undefined) return own;
  const resolved = (node: unknown): unknown => (isAlias(node) ? node.resolve(document) : node);
  const merged = map.items.filter(({ key }) => isMergeKey(key)).map(({ value }) => resolved(value));
  for (const node of merged.flatMap((one) => (isSeq(one) ? one.items.map(resolved) : [one]))) {
    const pair = isMap(node) ? pairOf(document, node, name) : undefined;
    if (pair !== undefined) return pair;
  }
  return undefined;
}

const startOf = (node: Node | null | undefined): number | null => node?.range?.[0] ?? null;
