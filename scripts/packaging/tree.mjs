// The folder that the packages and the image contain. It runs wherever it lies:
//
//   bin/           the commands, which start `node`          dist/, lib/, cli/, proto/, schema/   as in the npm package
//   node           the runtime                               node_modules/                        the dependencies
//   completion/    scripts for bash, zsh and fish            docs/, man/, examples/, LICENSE*
import { execFileSync } from "node:child_process";
import { chmodSync, copyFileSync, existsSync, mkdirSync, readFileSync, readdirSync, writeFileSync } from "node:fs";
import { dirname, join, relative, resolve } from "node:path";
import { root, SetupError } from "../setup.mjs";
import { manualPage, pagePath } from "./manual.mjs";

export const manifest = JSON.parse(readFileSync(join(root, "package.json"), "utf8"));

/** Files that only compilers and debuggers read. */
const FOR_DEVELOPERS = /\.([cm]?ts|map|tsbuildinfo|c|cc|h|hh|S|asm|inc)$|^dist\/((test|bench|lab)\/|\.)/;
/** Files of dependencies that no process reads. Their licences stay. */
const UNUSED = [
  /(^|\/)(tests?|docs?|examples?|benchmarks?)\//i,
  /(^|\/)(readme|changelog)[^/]*\.md$|\.html$/i,
  /(^|\/)\./, // settings of their authors' tools
  /\.sh$|(^|\/)(build_detect_platform|cnoke\.cjs)$/, // build scripts
];

const isForOtherSystem = (path, arch) =>
  path.endsWith(".node") && (path.includes("musl") || !new RegExp(`linux[-_]${arch}/[^/]+$`).test(path));

/** Returns the regular files below a folder, without the packages that are installed there. */
export function filesUnder(folder, { withPackages = false } = {}) {
  return readdirSync(folder, { withFileTypes: true }).flatMap((entry) => {
    const path = join(folder, entry.name);
    if (!entry.isDirectory()) return entry.isFile() ? [path] : [];
    return withPackages || entry.name !== "node_modules" ? filesUnder(path, { withPackages }) : [];
  });
}

export function write(path, text, mode = 0o644) {
  mkdirSync(dirname(path), { recursive: true });
  writeFileSync(path, text, { mode });
}

export function copy(from, to, mode = 0o644) {
  mkdirSync(dirname(to), { recursive: true });
  copyFileSync(from, to);
  chmodSync(to, mode);
}

/** Returns the text of a file of scripts/packaging/. */
export const packagingText = (name) => readFileSync(join(root, "scripts", "packaging", name), "utf8");

/** Returns a script of scripts/packaging/ with the steps that it calls. */
export const serverScript = (name) => ["server.sh", name].map(packagingText).join("\n");

/** Returns the files of the npm package, as paths from the root. `files` has names, folders, and `*` within a name. */
function ownFiles() {
  const listed = manifest.files.filter((pattern) => !pattern.startsWith("!"));
  const isListed = new RegExp(`^(${listed.join("|").replaceAll(".", "\\.").replaceAll("*", "[^/]*")})(/|$)`);
  const tops = new Set(listed.map((pattern) => pattern.split("/")[0]));
  const all = readdirSync(root, { withFileTypes: true })
    .filter(({ name }) => tops.has(name))
    .flatMap((entry) => (entry.isDirectory() ? filesUnder(join(root, entry.name)) : [join(root, entry.name)]));
  return ["package.json", ...all.map((path) => relative(root, path)).filter((path) => isListed.test(path))];
}

/** Returns the packages that are installed for the processes, each with its folder from the root. */
function dependencies() {
  const { packages } = JSON.parse(readFileSync(join(root, "package-lock.json"), "utf8"));
  return Object.entries(packages)
    .filter(([folder, { dev }]) => folder !== "" && dev !== true && existsSync(join(root, folder)))
    .map(([folder, { version, license }]) => ({ folder, version, license }));
}

const filesOfDependency = ({ folder }, arch) =>
  filesUnder(join(root, folder))
    .map((path) => relative(root, path))
    // The code of the package yaml has a folder doc/.
    .filter((path) => path.includes("/dist/") || !UNUSED.some((pattern) => pattern.test(relative(folder, path))))
    .filter((path) => !isForOtherSystem(path, arch));

function thirdPartyLicences(runtime, packages) {
  const rows = packages.map(({ folder, version, license }) => `${folder} ${version}: ${license ?? "see its folder"}`);
  return `Ananta comes with the software below. The text of each licence is in the folder of its package.

Node.js ${runtime.version}: see LICENSE-NODE
${rows.join("\n")}
`;
}

/** The link is resolved once, so that runtime and code are of one copy, also while an upgrade changes the link. */
const launcher = (main) => `#!/bin/sh
self=$(readlink -f "$0")
exec "\${self%/bin/*}/node" "\${self%/bin/*}/${main}" "$@"
`;

/**
 * Writes the folder, and throws if its commands or native modules do not load. For a runtime of another processor, npm
 * must have installed the native modules for that one, and they are not tried.
 */
export async function writeTree(tree, runtime) {
  const packages = dependencies();
  if (!packages.some(({ folder }) => folder === "node_modules/koffi"))
    throw new SetupError("the package koffi is missing; run npm ci --include=optional");
  for (const path of [...ownFiles(), ...packages.flatMap((one) => filesOfDependency(one, runtime.arch))])
    if (!FOR_DEVELOPERS.test(path)) copy(join(root, path), join(tree, path));
  copy(runtime.program, join(tree, "node"), 0o755);
  copy(runtime.licence, join(tree, "LICENSE-NODE"));
  write(join(tree, "LICENSE-THIRD-PARTY"), thirdPartyLicences(runtime, packages));
  for (const [name, main] of Object.entries(manifest.bin)) write(join(tree, "bin", name), launcher(main), 0o755);

  const run = (program, ...args) => execFileSync(resolve(tree, program), args, { cwd: tree, encoding: "utf8" });
  const isNative = runtime.arch === process.arch;
  if (isNative) run("node", "-e", 'require("koffi"); require("classic-level")');
  const command = (name) => (isNative ? [`bin/${name}`] : [process.execPath, join(root, manifest.bin[name])]);
  for (const shell of ["bash", "zsh", "fish"])
    write(join(tree, "completion", shell), run(...command("ananta"), "completion", shell));
  for (const name of Object.keys(manifest.bin))
    write(join(tree, pagePath(name)), await manualPage(name, manifest.version, run(...command(name), "--help")));
}
