/** [pure] Lists what a JSON Schema accepts: its fields, their named values, and their defaults. */
export interface JsonSchema {
  readonly $ref?: string;
  readonly $defs?: Readonly<Record<string, JsonSchema>>;
  readonly properties?: Readonly<Record<string, JsonSchema>>;
  readonly required?: readonly string[];
  readonly items?: JsonSchema;
  readonly allOf?: readonly JsonSchema[];
  readonly anyOf?: readonly JsonSchema[];
  readonly oneOf?: readonly JsonSchema[];
  readonly enum?: readonly unknown[];
  readonly const?: unknown;
  readonly default?: unknown;
}

/** `document` has the definitions that `schema` refers to. Each line begins with `path`. */
export function schemaLines(schema: JsonSchema, document: JsonSchema, path: string): readonly string[] {
  const { $ref, properties = {}, required = [], items, allOf = [], anyOf = [], oneOf = [] } = schema;
  const referred = $ref === undefined ? [] : [document.$defs?.[$ref.replace("#/$defs/", "")] ?? {}];
  const values = schema.enum ?? (schema.const === undefined ? [] : [schema.const]);
  // The fields of a mapping have lines for their own defaults, and may become more.
  const hasDefault = schema.default !== undefined && schema.properties === undefined;
  return [
    ...values.map((value) => `${path} = ${JSON.stringify(value)}`),
    ...(hasDefault ? [`${path} default ${JSON.stringify(schema.default)}`] : []),
    ...[...referred, ...allOf, ...anyOf, ...oneOf].flatMap((part) => schemaLines(part, document, path)),
    ...(items === undefined ? [] : schemaLines(items, document, `${path}[]`)),
    ...Object.entries(properties).flatMap(([name, field]) => [
      `${path}.${name}`,
      ...(required.includes(name) ? [] : [`${path}.${name} optional`]),
      ...schemaLines(field, document, `${path}.${name}`),
    ]),
  ];
}
