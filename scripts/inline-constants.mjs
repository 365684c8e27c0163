// A step of the build: writes the values of constants into the compiled packet path, `8 /* IPV4_TTL */` for
// `IPV4_TTL`. V8 loads an imported or exported constant at each use, and checks each time that it is initialized. With
// some seventy constants per packet, that is a fifth of a MUX's time.
import { readFileSync, writeFileSync } from "node:fs";
import { join, resolve } from "node:path";
import { pathToFileURL } from "node:url";
import ts from "typescript";
import { modulesUnder } from "./former-paths.mjs";

/** Folders whose modules can be loaded without side effects. */
const FOLDERS = ["lib/packet", "lib/dataplane", "mux/dataplane", "mux/fairness", "agent/dataplane"];
const NAME = /^[A-Z][A-Z0-9_]*$/;
const INLINED = /\(-\d+ \/\* ([A-Z][A-Z0-9_]*) \*\/\)|\b\d+ \/\* ([A-Z][A-Z0-9_]*) \*\//g;

/** Undoes `inline`. */
export const restore = (text) => text.replace(INLINED, (_, negative, positive) => negative ?? positive);

/** Replaces the names of `constants` that have whole numbers as values, wherever the module reads them. */
export function inline(text, constants) {
  let result = "";
  let done = 0;
  const visit = (node) => {
    if (ts.isImportDeclaration(node) || ts.isExportDeclaration(node)) return;
    const isName = node.parent?.name === node || node.parent?.propertyName === node; // of a variable or property
    if (ts.isIdentifier(node) && NAME.test(node.text) && !isName) {
      const value = constants[node.text];
      if (!Number.isSafeInteger(value)) return;
      const inlined = `${value} /* ${node.text} */`;
      result += text.slice(done, node.getStart()) + (value < 0 ? `(${inlined})` : inlined);
      done = node.end;
    } else ts.forEachChild(node, visit);
  };
  visit(parse(text));
  return result + text.slice(done);
}

const parse = (text) => ts.createSourceFile("module.js", text, ts.ScriptTarget.Latest, true);

/** Constants that a module exports or imports from others of ours, by their names in it. */
async function constantsOf(url, text) {
  const constants = { ...(await import(url)) };
  for (const statement of parse(text).statements) {
    const names = ts.isImportDeclaration(statement) ? statement.importClause?.namedBindings?.elements : undefined;
    if (names === undefined || !statement.moduleSpecifier.text.startsWith(".")) continue;
    const module = await import(new URL(statement.moduleSpecifier.text, url).href);
    for (const { name, propertyName } of names) constants[name.text] = module[(propertyName ?? name).text];
  }
  return constants;
}

async function inlineAll(root) {
  // dist/ keeps the modules of deleted sources, which may not load any more.
  const paths = FOLDERS.flatMap((folder) => modulesUnder(root, `${folder}/`)).map((path) => join(root, "dist", path));
  // The compiler writes only changed files, so the others may contain old values.
  for (const path of paths) writeFileSync(path, restore(readFileSync(path, "utf8")));
  for (const path of paths) {
    const text = readFileSync(path, "utf8");
    writeFileSync(path, inline(text, await constantsOf(pathToFileURL(path).href, text)));
  }
}

if (process.argv[1] !== undefined && import.meta.url === pathToFileURL(resolve(process.argv[1])).href)
  await inlineAll(join(import.meta.dirname, ".."));
