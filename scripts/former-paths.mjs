// A step of the build: writes a forwarding module, with its types, at each former path of former-paths.txt.
import { copyFileSync, existsSync, mkdirSync, readFileSync, readdirSync, rmSync, writeFileSync } from "node:fs";
import { dirname, join, posix, sep } from "node:path";

const isFolder = (path) => path.endsWith("/");

/** Returns the lines of the list. `aliases` are pairs of a former and a present name. */
function parseMoves(text) {
  return text
    .split("\n")
    .map((line) => line.replace(/#.*/, "").trim())
    .filter((line) => line !== "")
    .map((line) => {
      const [former, present, ...aliases] = line.split(/\s+/);
      if (present === undefined) throw new Error(`former-paths.txt: "${former}" has no present path`);
      return { former, present, aliases: aliases.map((alias) => alias.split("=")) };
    });
}

export const readMoves = (root) => parseMoves(readFileSync(join(root, "scripts", "former-paths.txt"), "utf8"));

/** Says whether the build makes this file of dist/ from a source. dist/ itself keeps the files of deleted sources. */
export const hasSource = (root, path) => existsSync(join(root, path.replace(/\.js$/, ".ts")));

/** Returns the paths in dist/ of the modules whose sources are in a folder. */
export function modulesUnder(root, folder) {
  if (!existsSync(join(root, folder))) return [];
  return readdirSync(join(root, folder), { recursive: true })
    .filter((name) => /(?<!\.test|\.d)\.ts$/.test(name))
    .map((name) => folder + name.replaceAll(sep, "/").replace(/ts$/, "js"));
}

/**
 * Returns the present path and the aliases for each former path. A file that has moved several times is followed to
 * its source. A path that has a source again, or that leads to none, is left out.
 */
export function forwardings(root, moves = readMoves(root)) {
  const found = new Map();
  const add = (former, present, aliases) => {
    const next = hasSource(root, present) ? { present, aliases: [] } : found.get(present);
    if (next === undefined || found.has(former) || hasSource(root, former)) return;
    const renamed = aliases.map(([old, name]) => [old, new Map(next.aliases).get(name) ?? name]);
    found.set(former, { present: next.present, aliases: [...next.aliases, ...renamed] });
  };
  for (let before = -1; found.size > before;) {
    before = found.size;
    for (const { former, present, aliases } of moves) if (!isFolder(former)) add(former, present, aliases);
    for (const { former, present } of moves.filter((move) => isFolder(move.former)))
      for (const path of [...modulesUnder(root, present), ...found.keys()])
        if (path.startsWith(present) && path.endsWith(".js")) add(former + path.slice(present.length), path, []);
  }
  return found;
}

/** Builds of 0.3.0 filled the former folders with links. Writing through one would replace the module itself. */
function removeLinks(folder) {
  if (!existsSync(folder)) return;
  for (const entry of readdirSync(folder, { withFileTypes: true }))
    if (entry.isSymbolicLink()) rmSync(join(folder, entry.name));
}

export function writeForwardings(root) {
  const dist = join(root, "dist");
  const moves = readMoves(root);
  for (const { former } of moves) if (isFolder(former)) removeLinks(join(dist, former));
  for (const [former, { present, aliases }] of forwardings(root, moves)) {
    const file = join(dist, former);
    mkdirSync(dirname(file), { recursive: true });
    if (!former.endsWith(".js")) {
      copyFileSync(join(root, present), file);
      continue;
    }
    const path = posix.relative(posix.dirname(former), present).replace(/^(?!\.)/, "./");
    const exported = ["*", ...aliases.map(([old, name]) => `{ ${name} as ${old} }`)];
    const text = exported.map((names) => `export ${names} from "${path}";\n`).join("");
    for (const each of [file, file.replace(/js$/, "d.ts")]) writeFileSync(each, text);
    rmSync(`${file}.map`, { force: true });
  }
}
