/**
 * Lists the stable interface of a build (docs/reference/stable-interface.md), one line for each thing that a program
 * may rely on. A line names something that exists, so a compatible change only adds lines. A part that a build lacks
 * gives none.
 */
import { execFileSync } from "node:child_process";
import { readdirSync } from "node:fs";
import { join } from "node:path";
import type { Command } from "commander";
import protobuf from "protobufjs";
import type { z } from "zod";
import { Build, captures, labelled } from "./build.js";
import { httpApi } from "./http-lines.js";
import { chart, clusterNames, customResources } from "./kubernetes-lines.js";
import { type JsonSchema, schemaLines } from "./schema-lines.js";

export async function interfaceOf(folder: string): Promise<readonly string[]> {
  const build = new Build(folder);
  const parts = [programs, commands, codes, settings, protocol, objects, metrics, client, httpApi];
  const lines: string[] = [];
  for (const part of [...parts, chart, clusterNames, customResources]) lines.push(...(await part(build)));
  return lines;
}

function programs(build: Build): readonly string[] {
  const { bin, scripts } = JSON.parse(build.text("package.json")) as Record<"bin" | "scripts", object>;
  const siteUsage = build.text("sandbox/usage.txt", "cli/start/usage.txt", "fabric/usage.txt");
  return [
    ...labelled("program", Object.keys(bin)),
    ...labelled("script", Object.keys(scripts)),
    ...labelled("option npm start", captures(siteUsage, /^ {2}(--[\w-]+)/gm)),
  ];
}

/** Lets `ananta` create its commands, and takes them in place of parsing a command line. */
async function commands(build: Build): Promise<readonly string[]> {
  const { runCli } = await build.module<{ runCli(...args: unknown[]): Promise<number> }>("dist/cli/program.js");
  const { loadCommands } = await build.module<{ loadCommands: unknown }>("dist/cli/load-commands.js");
  const { prototype } = (build.require("commander") as { Command: typeof Command }).Command;
  let lines: readonly string[] = [];
  prototype.parseAsync = function (this: Command) {
    lines = commandLines(this, this.name());
    return Promise.resolve(this);
  };
  const terminal = { write: () => undefined, isTty: false };
  await runCli?.(["help"], { out: terminal, err: terminal, variables: {}, env: {} }, loadCommands);
  return lines;
}

function commandLines(command: Command, path: string): readonly string[] {
  const options = command.options.flatMap(({ long, short, required, argChoices = [], defaultValue }) => {
    const option = `option ${path} ${long ?? short ?? ""}`;
    return [
      `${option}${required ? " VALUE" : ""}`,
      ...(short === undefined ? [] : [`${option} short ${short}`]),
      ...labelled(`${option} =`, argChoices),
      ...(defaultValue === undefined ? [] : [`${option} default ${JSON.stringify(defaultValue)}`]),
    ];
  });
  const operands = command.registeredArguments.flatMap(({ required, variadic }, at) => {
    const argument = `argument ${path} ${at + 1}`;
    return [argument, ...(required ? [] : [`${argument} optional`]), ...(variadic ? [`${argument} repeated`] : [])];
  });
  const below = command.commands.flatMap((child) => [
    ...labelled(`command ${path}`, [child.name(), ...child.aliases()]),
    ...commandLines(child, `${path} ${child.name()}`),
  ]);
  return [...options, ...operands, ...below];
}

async function codes(build: Build): Promise<readonly string[]> {
  const { EXIT = {} } = await build.module<{ EXIT: Record<string, number> }>("dist/cli/terminal/exit-codes.js");
  const errors = captures(build.text("lib/core/errors.ts", "core/errors.ts"), /^ {2}\| "([A-Z_]+)";?$/gm);
  return [...labelled("exit-code", Object.values(EXIT)), ...labelled("error-code", errors)];
}

async function settings(build: Build): Promise<readonly string[]> {
  const { toJSONSchema } = build.require("zod") as typeof z;
  const lines: string[] = [];
  const schemaNames = {
    manager: "managerSettings",
    mux: "muxSettings",
    agent: "agentSettings",
    kubernetes: "controllerSettings",
  };
  for (const [role, schemaName] of Object.entries(schemaNames)) {
    const schema = (await build.module<Record<string, z.ZodType>>(`dist/${role}/settings.js`))[schemaName];
    if (schema === undefined) continue;
    const main = join(build.folder, "dist", role, "main.js");
    const help = execFileSync(process.execPath, [main, "--help"], { encoding: "utf8" });
    lines.push(...labelled(`option ananta-${role}`, captures(help, /^ *(--[\w-]+)/gm)));
    lines.push(...labelled(`variable ananta-${role}`, captures(help, /\b(ANANTA_\w+)/g)));
    const described = toJSONSchema(schema, { io: "input", unrepresentable: "any" }) as JsonSchema;
    lines.push(...labelled("setting", schemaLines(described, described, role)));
  }
  return lines;
}

function protocol(build: Build): readonly string[] {
  const root = new protobuf.Root();
  for (const file of readdirSync(join(build.folder, "proto"), { recursive: true, encoding: "utf8" }))
    if (file.endsWith(".proto")) protobuf.parse(build.text(join("proto", file)), root, { keepCase: true });
  return declarationLines(root);
}

function declarationLines(declaration: protobuf.ReflectionObject): readonly string[] {
  const name = declaration.fullName.slice(1);
  if (declaration instanceof protobuf.Enum)
    return Object.entries(declaration.values).map(([value, number]) => `enum ${name}.${value} = ${number}`);
  if (declaration instanceof protobuf.Service)
    return declaration.methodsArray.map(
      ({ name: method, requestStream, requestType, responseStream, responseType }) => {
        const [asked, answered] = [requestStream, responseStream].map((isStream) => (isStream ? "stream " : ""));
        return `rpc ${name}.${method}(${asked ?? ""}${requestType}) returns (${answered ?? ""}${responseType})`;
      },
    );
  const fields = (declaration instanceof protobuf.Type ? declaration.fieldsArray : []).map((field) => {
    const rule = field instanceof protobuf.MapField ? `map ${field.keyType} to ` : field.repeated ? "repeated " : "";
    return `field ${name}.${field.name} = ${field.id}: ${rule}${field.type}`;
  });
  const nested = declaration instanceof protobuf.Namespace || declaration instanceof protobuf.Type;
  return [...fields, ...(nested ? declaration.nestedArray.flatMap(declarationLines) : [])];
}

function objects(build: Build): readonly string[] {
  const schema = JSON.parse(build.text("schema/ananta-v1.schema.json")) as JsonSchema;
  const kinds = (schema.properties?.["kind"]?.enum ?? []).map(String).filter((kind) => kind !== "List");
  return kinds.flatMap((kind) => labelled("object", schemaLines({ $ref: `#/$defs/${kind}` }, schema, kind)));
}

/** A test keeps docs/reference/metrics.md equal to the metrics of the processes. */
function metrics(build: Build): readonly string[] {
  const page = build.text("docs/reference/metrics.md", "docs/metrics.md");
  return [...page.matchAll(/^\| `(\w+)` \|(.*?)\|/gm)].flatMap(([, name = "", labels = ""]) => [
    `metric ${name}`,
    ...labelled(`metric ${name} label`, captures(labels, /`(\w+)`/g)),
  ]);
}

async function client(build: Build): Promise<readonly string[]> {
  const entry = (extension: string) => [`dist/lib/client/index.${extension}`, `dist/client/index.${extension}`];
  const values = await build.module<{ connect(options: object): { close(): void } }>(...entry("js"));
  if (values.connect === undefined) return [];
  const declarations = build.text(...entry("d.ts"));
  const connected = values.connect({ endpoints: ["127.0.0.1:1"] }); // only a call would open a connection
  connected.close();
  return labelled("client", [
    ...captures(declarations, /^export (?:interface|type) (\w+)/gm),
    ...captures(declarations, /^export (?:type )?\{(.*?)\}/gms).flatMap((list) => captures(list, /(\w+)\s*(?:,|$)/g)),
    ...Object.entries<unknown>(values).flatMap(([name, value]) => [
      name,
      ...(typeof value === "object" ? Object.keys(value ?? {}).map((key) => `${name}.${key}`) : []),
    ]),
    ...methodsOf(connected).map((method) => `connect().${method}`),
  ]);
}

function methodsOf(instance: object): readonly string[] {
  const prototype = Object.getPrototypeOf(instance) as object;
  if (prototype === Object.prototype) return [];
  return [...Object.getOwnPropertyNames(prototype).filter((name) => name !== "constructor"), ...methodsOf(prototype)];
}
