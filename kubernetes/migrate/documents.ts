/** [pure] Resources of Kubernetes as `migrate` has read them, from a cluster or from files that people have written. */
import { parseAllDocuments } from "yaml";
import { z } from "zod";
import { AnantaError } from "../../lib/core/errors.js";
import { matches, type Selector } from "../translate/selectors.js";

/** Names go into commands that the report suggests, so they must be those that Kubernetes allows. */
export const resourceName = z.string().regex(/^[a-z0-9][a-z0-9.:-]{0,252}$/, "is not a name of Kubernetes");
/** A scalar, converted to text. YAML reads some unquoted values as numbers or booleans. */
export const scalar = z.union([z.string(), z.number(), z.boolean()]).transform(String);
const texts = z.record(z.string(), scalar);

const document = z.looseObject({
  apiVersion: z.string(),
  kind: z.string(),
  metadata: z.looseObject({
    name: resourceName,
    namespace: resourceName.default("default"),
    labels: texts.default({}),
    annotations: texts.default({}),
  }),
});

export type Document = z.infer<typeof document>;

export const selectors = z
  .array(
    z.object({
      matchLabels: texts.optional(),
      matchExpressions: z
        .array(
          z.object({
            key: z.string(),
            operator: z.enum(["In", "NotIn", "Exists", "DoesNotExist"]),
            values: z.array(scalar).optional(),
          }),
        )
        .optional(),
    }),
  )
  .default([]);

const KINDS = ["Service", "Node", "Namespace", "ConfigMap", "DaemonSet", "Deployment", "Pod"];

/** Throws an error that names `origin` and the wrong field. It never quotes a value, which may be a password. */
export function checked<Schema extends z.ZodType>(schema: Schema, value: unknown, origin: string): z.infer<Schema> {
  const result = schema.safeParse(value);
  if (result.success) return result.data;
  const [{ path, message } = { path: [], message: "" }] = result.error.issues;
  throw new AnantaError("INVALID_ARGUMENT", `${origin}: ${path.length === 0 ? "" : `${path.join(".")}: `}${message}`);
}

export const titleOf = ({ kind, metadata }: Document): string => `${kind} ${metadata.name}`;

/** Reads YAML or JSON. As in Kubernetes, a null field counts as absent. */
export function valuesIn(text: string, origin: string): readonly unknown[] {
  const withoutNull = (_: unknown, value: unknown): unknown => value ?? undefined;
  try {
    return [JSON.parse(text, withoutNull)];
  } catch {
    return parseAllDocuments(text, { merge: true, uniqueKeys: false }).map((one): unknown => {
      const [error] = one.errors;
      const refusal = (what: string) => new AnantaError("INVALID_ARGUMENT", `${origin}: ${what} is not valid YAML`);
      if (error !== undefined) throw refusal(`line ${error.linePos?.[0].line ?? 1}`);
      try {
        return one.toJS({ reviver: withoutNull }) as unknown;
      } catch {
        throw refusal("a value that begins with *"); // the library's message would quote it
      }
    });
  }
}

/** Returns the resources of the text that matter for a move, also those in a List. */
export function documentsIn(text: string, origin: string): readonly Document[] {
  const head = document.pick({ apiVersion: true, kind: true }).extend({ items: z.array(z.unknown()).optional() });
  const unpack = (value: unknown): readonly Document[] => {
    const { apiVersion, kind, items } = checked(head, value, `${origin} is no resource of Kubernetes`);
    if (items !== undefined) return items.flatMap(unpack);
    const isWanted = apiVersion.startsWith("metallb.io/") || (/^(apps\/)?v1$/.test(apiVersion) && KINDS.includes(kind));
    return isWanted ? [checked(document, value, `${origin}: a ${kind}`)] : [];
  };
  return valuesIn(text, origin).flatMap((value) => (value === undefined || value === null ? [] : unpack(value)));
}

export const ofKind = (documents: readonly Document[], kind: string): readonly Document[] =>
  documents.filter((one) => one.kind === kind);

export const dataOf = (map: Document): Readonly<Record<string, string>> =>
  checked(texts.default({}), map["data"], titleOf(map));

/** Names of the resources that one of the selectors matches. */
export const selected = (among: readonly Document[], any: readonly Selector[]): readonly string[] =>
  among.flatMap(({ metadata }) => (any.some((one) => matches(one, metadata.labels)) ? metadata.name : []));
