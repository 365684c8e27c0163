/**
 * One row of the table of edits: a field of an object, what an operator changes it to, and what that means for
 * connections. Objects are written as in YAML files. Backends serve ports 8080 and 8081.
 */
import { validateDocument } from "../../../lib/documents/schema.js";
import { wireApplyObject } from "../../../lib/documents/wire.js";
import type { ApiObject } from "../../../sandbox/control/manager-api.js";

export type Spec = Readonly<Record<string, unknown>>;

export interface Edit {
  /** Field of `spec`, as in docs/reference/objects.md. Text after " - " distinguishes two rows of one field. */
  readonly field: string;
  /** New values of the row's object by path, such as `rules.0.port`. Undefined removes the field. */
  readonly to: Spec;
  /** Values before the edit, where they differ from the table's base object. */
  readonly from?: Spec;
  /** Effect on open connections. Default: they continue. "move": another backend may serve them. */
  readonly open?: "go on" | "move" | "end";
  /** Effect on new connections after the edit. Default: they work. */
  readonly fresh?: "work" | "fail" | "untried";
  /** Port of the VIP for new connections, if the edit changes it. */
  readonly freshPort?: number;
  /** True: the same `apply` moves `outbound` to another VIP. */
  readonly moves?: true;
  /**
   * True: other backends get some of the slots, or none does. UDP flows then move, or end, when they lose their MUX
   * (docs/internals/data-path.md).
   */
  readonly movesSlots?: true;
  /** Effects on UDP flows, where they differ from those on connections. */
  readonly udp?: Pick<Edit, "open" | "fresh">;
}

export type Protocol = "tcp" | "udp";

/** Returns the row for another protocol: TCP and UDP change places in its values, except for checks. */
export function forProtocol(edit: Edit, protocol: Protocol): Edit {
  if (protocol === "tcp") {
    const { movesSlots: _, ...kept } = edit;
    return kept;
  }
  const { to, from, udp, ...rest } = edit;
  return { ...rest, to: exchanged(to), ...(from === undefined ? {} : { from: exchanged(from) }), ...udp };
}

/** Exchanges TCP and UDP in all values except those of checks. */
export function exchanged(values: Spec): Spec {
  const exchange = (value: unknown, key: string): unknown => {
    if (/^probe\b/.test(key)) return value;
    if (Array.isArray(value)) return value.map((item) => exchange(item, ""));
    if (typeof value === "object" && value !== null) return exchanged(value as Spec);
    return value === "tcp" ? "udp" : value === "udp" ? "tcp" : value;
  };
  return Object.fromEntries(Object.entries(values).map(([key, value]) => [key, exchange(value, key)]));
}

/** A field that no edit can change. */
export interface FixedField {
  readonly field: string;
  readonly to: Spec;
}

/** Returns a copy of the spec with other values at the given paths. */
export function changed(spec: Spec, values: Spec = {}): Spec {
  const copy = structuredClone(spec) as Record<string, unknown>;
  for (const [path, value] of Object.entries(values)) {
    const keys = path.split(".");
    const last = keys.pop() ?? "";
    let at = copy;
    for (const key of keys) at = (at[key] ??= {}) as Record<string, unknown>;
    if (value === undefined) delete at[last];
    else at[last] = value;
  }
  return copy;
}

/** Returns an object of the default tenant, checked as `ananta apply` does. */
export function object(kind: string, name: string, spec: Spec): ApiObject {
  const checked = validateDocument({ apiVersion: "ananta/v1", kind, metadata: { name }, spec });
  if ("ok" in checked) return wireApplyObject(checked.ok);
  throw new Error(`${kind} ${name}: ${checked.problems.map(({ path, message }) => `${path}: ${message}`).join("; ")}`);
}

/** Returns the field of a row without the text that distinguishes rows. */
export const fieldOf = ({ field }: { readonly field: string }): string => field.split(" - ")[0]!; // the part before
