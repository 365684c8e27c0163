// Builds old commits, to run them beside this one. Fetches a commit that a shallow clone lacks.
//
//   node scripts/old-commit.mjs COMMIT          builds it if necessary, and prints the folder of the build
//   node scripts/old-commit.mjs COMMIT --deb    makes its Debian package if necessary, and prints the path
import { spawnSync } from "node:child_process";
import { cpSync, existsSync, mkdirSync, readFileSync, renameSync, rmSync, symlinkSync, writeFileSync } from "node:fs";
import { join, resolve } from "node:path";
import { pathToFileURL } from "node:url";
import { root } from "./setup.mjs";

/** `commit` is the full hash. Only this commit is fetched. If that fails, throws an error that says what to do. */
export function needCommit(folder, commit) {
  const env = { ...process.env, GIT_TERMINAL_PROMPT: "0" };
  const git = (...args) => spawnSync("git", args, { cwd: folder, encoding: "utf8", env });
  const isThere = () => git("cat-file", "-e", `${commit}^{commit}`).status === 0;
  if (isThere()) return;
  const short = commit.slice(0, 7);
  const isShallow = git("rev-parse", "--is-shallow-repository").stdout?.trim() === "true";
  if (isShallow) {
    process.stderr.write(`this clone is shallow: fetching commit ${short}\n`);
    git("fetch", "--quiet", "--no-tags", "--depth=1", "origin", commit);
    if (isThere()) return;
  }
  const remedy = isShallow ? "run `git fetch --unshallow`" : "use a git clone with the whole history";
  throw new Error(`commit ${short} is not in this clone, and its build is needed: ${remedy}`);
}

function run(command, args, cwd) {
  const { status, stdout, stderr, error } = spawnSync(command, args, { cwd, encoding: "utf8", maxBuffer: 2 ** 30 });
  const reason = error?.message ?? (stderr || stdout);
  if (status !== 0) throw new Error(`${command} ${args.slice(0, 2).join(" ")}: ${reason}`);
  return stdout;
}

function hashOf(commit) {
  const parse = ["rev-parse", "--verify", "--quiet", "--end-of-options", `${commit}^{commit}`];
  return spawnSync("git", parse, { cwd: root, encoding: "utf8" }).stdout?.trim() || commit;
}

const folderOf = (hash) => join(root, ".ananta", "commits", hash.slice(0, 7));

/** True when this clone's packages are exactly those in the lock file of `folder`. */
function packagesAreEqual(folder) {
  const packagesOf = (path) => JSON.parse(readFileSync(join(path, "package-lock.json"), "utf8")).packages;
  const [own, old] = [packagesOf(root), packagesOf(folder)];
  return Object.entries(old).every(([name, { integrity }]) => name === "" || own[name]?.integrity === integrity);
}

/** Builds a commit, once per clone, and returns the folder of the build. `commit` is a hash or another name for it. */
export function buildCommit(commit) {
  const hash = hashOf(commit);
  const folder = folderOf(hash);
  const stamp = join(folder, "built"); // exists when the build is complete
  if (existsSync(stamp)) return folder;
  needCommit(root, hash);
  process.stderr.write(`building commit ${hash.slice(0, 7)}\n`);
  rmSync(folder, { recursive: true, force: true });
  mkdirSync(folder, { recursive: true });
  const archive = join(folder, "source.tar");
  run("git", ["archive", "--output", archive, hash], root);
  run("tar", ["-xf", archive], folder);
  rmSync(archive);
  if (packagesAreEqual(folder)) symlinkSync(join(root, "node_modules"), join(folder, "node_modules"), "junction");
  else run("npm", ["ci", "--ignore-scripts", "--prefer-offline", "--no-audit", "--no-fund"], folder);
  const node = (...args) => run(process.execPath, args, folder);
  if (!existsSync(join(folder, "proto", "gen", "wire.js"))) node(join("scripts", "gen-proto.mjs"));
  // Types are not checked, because they were when the commit was made.
  const compilers = ["typescript-native", "typescript"].map((name) => join(folder, "node_modules", name, "bin", "tsc"));
  node(compilers.find(existsSync), "-p", "tsconfig.build.json", "--noCheck");
  for (const path of run("git", ["ls-tree", "-r", "--name-only", hash], root).split("\n"))
    if (path.endsWith(".bpf.o")) cpSync(join(folder, path), join(folder, "dist", path));
  cpSync(join(folder, "proto", "gen"), join(folder, "dist", "proto", "gen"), { recursive: true });
  for (const step of ["inline-constants.mjs", "bundle.mjs"])
    if (existsSync(join(folder, "scripts", step))) node(join("scripts", step));
  writeFileSync(stamp, "");
  return folder;
}

/**
 * Makes the Debian package of a commit, once per clone, and returns its path. The commit's own `npm run package` runs
 * in a checkout of its own, because it installs packages and asks git for the commit.
 */
function packageCommit(commit) {
  const hash = hashOf(commit);
  const [file, checkout] = [`${folderOf(hash)}.deb`, `${folderOf(hash)}-checkout`];
  if (existsSync(file)) return file;
  needCommit(root, hash);
  process.stderr.write(`packaging commit ${hash.slice(0, 7)}\n`);
  rmSync(checkout, { recursive: true, force: true });
  run("git", ["init", "--quiet", checkout], root);
  run("git", ["fetch", "--quiet", "--depth=1", root, hash], checkout);
  run("git", ["checkout", "--quiet", hash], checkout);
  // Releases before 0.5.0 refuse a Node.js that needs libatomic, so they get today's check of the runtime.
  const runtimeCheck = join("scripts", "packaging", "runtime.mjs");
  cpSync(join(root, runtimeCheck), join(checkout, runtimeCheck));
  const made = run(process.execPath, [join("scripts", "package.mjs"), "--fast", "--format", "deb"], checkout);
  renameSync(made.trim(), file);
  rmSync(checkout, { recursive: true });
  return file;
}

if (process.argv[1] !== undefined && import.meta.url === pathToFileURL(resolve(process.argv[1])).href) {
  try {
    const [commit = "", option] = process.argv.slice(2);
    process.stdout.write(option === "--deb" ? packageCommit(commit) : buildCommit(commit));
  } catch (error) {
    process.stderr.write(`ananta: ${error.message}\n`);
    process.exitCode = 1;
  }
}
