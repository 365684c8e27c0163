/** Lists what a cluster's manifests rely on: the chart's values, annotations and other names, and custom resources. */
import { parse } from "yaml";
import { isMapping } from "../../lib/objects/unchecked.js";
import { type Build, labelled } from "./build.js";
import { type JsonSchema, schemaLines } from "./schema-lines.js";

/** Values whose defaults follow the version and its needs. */
const CHANGING_DEFAULTS = ["image", "resources"];

export function chart(build: Build): readonly string[] {
  const schema = JSON.parse(build.text("kubernetes/chart/values.schema.json") || "{}") as JsonSchema;
  const defaults: unknown = parse(build.text("kubernetes/chart/values.yaml") || "{}");
  return labelled("chart", [...schemaLines(schema, schema, "values"), ...defaultLines(defaults, "values")]);
}

function defaultLines(value: unknown, path: string): readonly string[] {
  if (!isMapping(value)) return [`${path} default ${JSON.stringify(value)}`];
  return Object.entries(value).flatMap(([name, field]) =>
    CHANGING_DEFAULTS.includes(name) ? [] : defaultLines(field, `${path}.${name}`),
  );
}

export async function clusterNames(build: Build): Promise<readonly string[]> {
  interface Names {
    readonly ANNOTATIONS: Readonly<Record<string, string>>;
    readonly STARTUP_TAINT: string;
    readonly conditionType: (loadBalancerClass: string) => string;
    readonly gateType: (loadBalancerClass: string) => string;
  }
  const namesIn = (file: string) => build.module<Names>(`dist/kubernetes/${file}.js`);
  const { ANNOTATIONS = {} } = await namesIn("translate/resources");
  const others = {
    condition: (await namesIn("translate/status")).conditionType?.("ananta"),
    "readiness-gate": (await namesIn("translate/pod")).gateType?.("ananta"),
    taint: (await namesIn("reconcile/startup-taints")).STARTUP_TAINT,
  };
  return labelled("kubernetes", [
    ...labelled("annotation", Object.values(ANNOTATIONS)),
    ...Object.entries(others).flatMap(([what, name]) => (name === undefined ? [] : [`${what} ${name}`])),
  ]);
}

interface ResourceDefinition {
  readonly spec: {
    readonly group: string;
    readonly names: { readonly kind: string };
    readonly versions: readonly { readonly name: string; readonly schema: { readonly openAPIV3Schema: JsonSchema } }[];
  };
}

export function customResources(build: Build): readonly string[] {
  const definition = parse(build.text("kubernetes/chart/crds/egress-addresses.yaml")) as ResourceDefinition | null;
  if (definition === null) return [];
  const { group, names, versions } = definition.spec;
  return versions.flatMap(({ name, schema }) =>
    labelled(`kubernetes ${group}/${name}`, schemaLines(schema.openAPIV3Schema, {}, names.kind)),
  );
}
