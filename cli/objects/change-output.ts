/**
 * Output of the commands that change objects. By default they print status messages. With another `-o` format, standard
 * output has only the objects, and the messages go to standard error.
 */
import type { Command } from "commander";
import { isEqual } from "../../lib/core/equal.js";
import { documentFromWire, wireApplyObject } from "../../lib/documents/wire.js";
import type { Field } from "../../lib/objects/fields.js";
import { API_VERSION, type ApplyObject, definitionOf, type ObjectRef } from "../../lib/objects/kinds.js";
import { isMapping } from "../../lib/objects/unchecked.js";
import type { Context } from "../context.js";
import { type Document, type Format, formatOption, listDocument, serialize } from "../terminal/output.js";
import { shortName } from "./changing.js";

export const outputOption = () => formatOption(["table", "json", "yaml", "name"]);

export class ChangeOutput {
  readonly #context: Context;
  readonly #format: Format;

  /** `command` must have been given `outputOption()`. */
  constructor(context: Context, command: Command) {
    this.#context = context;
    this.#format = command.opts<{ readonly output: Format }>().output;
  }

  say(line: string): void {
    if (this.#format === "table") this.#context.print(`${line}\n`);
    else this.#context.notify(line);
  }

  /** Prints objects as a file that `ananta apply` takes. */
  objects(objects: readonly ApplyObject[]): void {
    this.documents(objects, ({ ref }) => ref, fileDocument);
  }

  /** Prints objects as a file that `ananta delete` takes. */
  refs(refs: readonly ObjectRef[]): void {
    const documentOf = ({ kind, tenant, name }: ObjectRef): Document => {
      return { apiVersion: API_VERSION, kind, metadata: { name, tenant } };
    };
    this.documents(refs, (ref) => ref, documentOf);
  }

  /** Prints the items in the chosen format: JSON always as a List, YAML as one document per item. */
  documents<Item>(
    items: readonly Item[],
    refOf: (item: Item) => ObjectRef,
    documentOf: (item: Item) => Document,
  ): void {
    const print = (text: string): void => this.#context.print(text);
    if (this.#format === "name") print(items.map((item) => `${shortName(refOf(item))}\n`).join(""));
    if (this.#format === "json") print(serialize(listDocument(items.map(documentOf), null, false), "json"));
    if (this.#format === "yaml") print(items.map((item) => serialize(documentOf(item), "yaml")).join("---\n"));
  }
}

/** The object as people would write it: without generation, status and default values. */
function fileDocument(object: ApplyObject): Document {
  const document = documentFromWire(wireApplyObject({ ...object, expectedGeneration: null }));
  return { ...document, spec: withoutDefaults(definitionOf(object.ref.kind).spec, document["spec"]) };
}

function withoutDefaults(field: Field | undefined, value: unknown): unknown {
  if (field?.type === "list" && Array.isArray(value)) return value.map((item) => withoutDefaults(field.item, item));
  if (field?.type !== "record" || !isMapping(value)) return value;
  const entries = Object.entries(value).flatMap(([name, given]) => {
    const inner = field.fields[name];
    const short = withoutDefaults(inner, given);
    const isDefault = isEqual(short, inner?.sameAs === undefined ? inner?.default : value[inner.sameAs]);
    // The default of `maxPorts` depends on the feature level.
    return isDefault && name !== "maxPorts" ? [] : [[name, short] as const];
  });
  return Object.fromEntries(entries);
}
