// Prepares a fresh clone so that dist/ can be run: packages, build, command link. Safe to run again at any time
// (without changes it takes well under a second), safe to run twice at once (the second waits), safe to interrupt.
//
//   node scripts/setup.mjs            everything that is not up to date
//   node scripts/setup.mjs --build    the same, but build even if no source has changed
//   node scripts/setup.mjs --prepare  npm runs it after it has installed the packages, and before it packs
import { spawn, spawnSync } from "node:child_process";
import { createHash } from "node:crypto";
import {
  chmodSync,
  copyFileSync,
  existsSync,
  lstatSync,
  mkdirSync,
  readFileSync,
  readdirSync,
  readlinkSync,
  renameSync,
} from "node:fs";
import { rmSync, statSync, symlinkSync, utimesSync, writeFileSync } from "node:fs";
import { constants, hostname } from "node:os";
import { dirname, join, relative, resolve } from "node:path";
import { fileURLToPath, pathToFileURL } from "node:url";
import { writeForwardings } from "./former-paths.mjs";

export const root = resolve(dirname(fileURLToPath(import.meta.url)), "..");
const dist = join(root, "dist");
const nodeModules = join(root, "node_modules");
const lockDir = join(root, ".ananta", "setup.lock");
const sourceFolders = [
  ..."agent cli kubernetes lib manager mux proto sandbox".split(" "),
  ..."bench chaos lab linearizability models released upgrade".split(" ").map((name) => join("test", name)),
];
const startedAt = performance.now();

export class SetupError extends Error {
  constructor(message, exitCode = 1) {
    super(message);
    this.exitCode = exitCode;
  }
}

function say(text) {
  process.stderr.write(`[setup ${((performance.now() - startedAt) / 1000).toFixed(1)}s] ${text}\n`);
}

export function checkNodeVersion() {
  const wanted = /(\d+)\.(\d+)/.exec(JSON.parse(readFileSync(join(root, "package.json"), "utf8")).engines.node);
  const [major, minor] = process.versions.node.split(".").map(Number);
  const [wantedMajor, wantedMinor] = [Number(wanted[1]), Number(wanted[2])];
  if (major > wantedMajor || (major === wantedMajor && minor >= wantedMinor)) return;
  throw new SetupError(
    `Ananta needs Node ${String(wantedMajor)}.${String(wantedMinor)} or newer; this is ${process.version} (${process.execPath}).`,
  );
}

// ---- lock: a folder (mkdir is atomic) with its owner's pid; its time is updated while the owner lives ----

const heartbeatMs = 2_000;
const staleMs = 30_000; // many updates: a busy machine must not lose its lock
let heldToken;
let heartbeat;

function readOwner() {
  try {
    return JSON.parse(readFileSync(join(lockDir, "owner.json"), "utf8"));
  } catch {
    return undefined; // just being created, or left by a crash between mkdir and write
  }
}

function isStale(owner) {
  let age;
  try {
    age = Date.now() - statSync(lockDir).mtimeMs;
  } catch {
    return false; // released in the meantime
  }
  if (age > staleMs) return true;
  if (owner === undefined || owner.host !== hostname()) return false;
  try {
    process.kill(owner.pid, 0);
    return false;
  } catch (error) {
    return error.code === "ESRCH";
  }
}

function tryLock() {
  mkdirSync(dirname(lockDir), { recursive: true });
  try {
    mkdirSync(lockDir);
  } catch (error) {
    if (error.code === "EEXIST") return false;
    throw error;
  }
  heldToken = `${String(process.pid)}-${String(Date.now())}`;
  writeFileSync(join(lockDir, "owner.json"), JSON.stringify({ pid: process.pid, host: hostname(), token: heldToken }));
  heartbeat = setInterval(() => {
    try {
      utimesSync(lockDir, new Date(), new Date());
    } catch {
      // the folder was removed by hand, so there is nothing to update
    }
  }, heartbeatMs);
  heartbeat.unref();
  return true;
}

function breakStaleLock(seen) {
  const aside = `${lockDir}.stale-${String(process.pid)}`;
  try {
    renameSync(lockDir, aside); // only one of several waiting processes succeeds
    const moved = JSON.parse(readFileSync(join(aside, "owner.json"), "utf8"));
    // Another process was faster, and the moved folder is its new lock: move it back.
    if (moved.token !== seen?.token && !existsSync(lockDir)) renameSync(aside, lockDir);
  } catch {
    // another process was faster, or the owner file was never written
  }
  rmSync(aside, { recursive: true, force: true });
}

async function lock() {
  let said = false;
  while (!tryLock()) {
    const owner = readOwner();
    if (isStale(owner)) {
      breakStaleLock(owner);
      continue;
    }
    if (!said) say(`another setup is running (process ${String(owner?.pid ?? "?")}); waiting for it`);
    said = true;
    await new Promise((wake) => setTimeout(wake, 200));
  }
}

function unlock() {
  clearInterval(heartbeat);
  if (heldToken !== undefined && readOwner()?.token === heldToken) rmSync(lockDir, { recursive: true, force: true });
  heldToken = undefined;
}

// ---- child processes: a signal ends the child first, then this process ----

let child;
let interruptedBy;

function onSignal(signal) {
  if (interruptedBy === undefined) say(`${signal}: stopping`);
  interruptedBy = signal;
  child?.kill(signal === "SIGHUP" ? "SIGTERM" : signal);
  const running = child;
  setTimeout(() => running?.kill("SIGKILL"), 5_000).unref();
  if (child === undefined) {
    unlock();
    process.exit(128 + constants.signals[signal]);
  }
}

function run(command, args, { waiting, shell = false, env = {} }) {
  return new Promise((done, fail) => {
    const since = performance.now();
    const progress = setInterval(() => {
      say(`${waiting} (${((performance.now() - since) / 1000).toFixed(0)}s)`);
    }, 5_000);
    child = spawn(command, args, { cwd: root, stdio: ["ignore", 2, 2], shell, env: { ...process.env, ...env } });
    const finish = (outcome) => {
      clearInterval(progress);
      child = undefined;
      if (interruptedBy !== undefined)
        fail(new SetupError(`stopped by ${interruptedBy}`, 128 + constants.signals[interruptedBy]));
      else outcome();
    };
    child.on("error", (error) => finish(() => fail(new SetupError(`cannot run ${command}: ${error.message}`))));
    child.on("close", (code, signal) => finish(() => done(code ?? `signal ${String(signal)}`)));
  });
}

// ---- packages ----

/** Says for which package-lock.json the packages were installed. */
const packageStampFile = join(nodeModules, ".ananta-setup");

function packageStamp() {
  const hash = createHash("sha256").update(readFileSync(join(root, "package-lock.json")));
  return hash.update(`${process.version} ${process.platform} ${process.arch}`).digest("hex");
}

async function installPackages() {
  const stamp = packageStamp();
  if (existsSync(packageStampFile) && readFileSync(packageStampFile, "utf8") === stamp) return;
  say(existsSync(nodeModules) ? "packages differ from package-lock.json: npm ci" : "installing packages: npm ci");
  rmSync(packageStampFile, { force: true });
  // Install scripts are off: every native part comes prebuilt inside its package, and no package needs to run code
  // here.
  const args = [
    "ci",
    "--ignore-scripts",
    "--include=dev",
    "--include=optional",
    "--no-audit",
    "--no-fund",
    "--prefer-offline",
  ];
  const npmCli = process.env.npm_execpath ?? "";
  const underNpm = /npm-cli\.[cm]?js$/.test(npmCli);
  const windows = process.platform === "win32";
  const command = underNpm ? process.execPath : windows ? "npm.cmd" : "npm";
  const options = { waiting: "still installing", shell: windows && !underNpm, env: { npm_config_loglevel: "error" } };
  let code = 1;
  for (let attempt = 1; attempt <= 2 && code !== 0; attempt++) {
    if (attempt > 1) say("npm ci failed; trying once more");
    code = await run(command, underNpm ? [npmCli, ...args] : args, options);
  }
  if (code !== 0) throw new SetupError(`npm ci failed (${String(code)}); its messages are above.`);
  writeFileSync(packageStampFile, stamp);
  say("packages installed");
}

// ---- generated code ----

/** Runs in its own process, because most runs need neither its packages nor the time to load them. */
async function generateCode() {
  const code = await run(process.execPath, [join(root, "scripts", "gen-proto.mjs")], {
    waiting: "still generating code",
  });
  if (code !== 0) throw new SetupError("the code for the .proto files was not generated; the error is above.");
}

// ---- build ----

function* filesUnder(dir) {
  if (!existsSync(dir)) return;
  const entries = readdirSync(dir, { withFileTypes: true }).sort((a, b) => (a.name < b.name ? -1 : 1));
  for (const entry of entries) {
    const path = join(dir, entry.name);
    if (entry.isDirectory()) yield* filesUnder(path);
    else if (entry.isFile()) yield path;
  }
}

// Files that tsc does not write but a running process reads.
function isStatic(path) {
  const name = relative(root, path);
  return (
    /\.(proto|js|d\.ts|json|html|css|svg|txt|bpf\.o)$/.test(name) &&
    sourceFolders.some((folder) => name.startsWith(folder))
  );
}

function sourceState() {
  const hash = createHash("sha256").update(process.version);
  const statics = [];
  const tracked = [
    "package.json",
    "package-lock.json",
    "tsconfig.json",
    "tsconfig.build.json",
    "scripts/bundle.mjs",
    "scripts/former-paths.mjs",
    "scripts/former-paths.txt",
    "scripts/inline-constants.mjs",
    "scripts/setup.mjs",
  ].map((name) => join(root, name));
  for (const folder of sourceFolders) {
    for (const path of filesUnder(join(root, folder))) {
      if (isStatic(path)) statics.push(path);
      if (isStatic(path) || path.endsWith(".ts")) tracked.push(path);
    }
  }
  for (const path of tracked) {
    const { size, mtimeMs } = statSync(path);
    hash.update(`${relative(root, path)} ${String(size)} ${String(mtimeMs)}\n`);
  }
  return { stamp: hash.digest("hex"), statics, sources: tracked.filter((path) => path.endsWith(".ts")).length };
}

/** Current commit, shown by `ananta status`; empty outside a clone. */
function commit() {
  const { status, stdout } = spawnSync("git", ["rev-parse", "--short=7", "HEAD"], { cwd: root, encoding: "utf8" });
  return status === 0 ? stdout.trim() : "";
}

async function build({ force, types }) {
  const stampFile = join(dist, ".build-stamp");
  const { stamp, statics, sources } = sourceState();
  if (!force && existsSync(stampFile) && readFileSync(stampFile, "utf8") === stamp) return;
  if (sources === 0) throw new SetupError("no TypeScript sources found: is this a complete checkout?");
  say(existsSync(stampFile) ? "sources changed: building" : "building");
  rmSync(stampFile, { force: true });
  const tsc = join(nodeModules, "typescript-native", "bin", "tsc");
  const colour = process.stderr.isTTY ? ["--pretty"] : [];
  const options = [...colour, ...(types ? [] : ["--noCheck"])];
  const code = await run(process.execPath, [tsc, "-p", "tsconfig.build.json", ...options], {
    waiting: "still building",
  });
  if (code !== 0) throw new SetupError("the TypeScript build failed; the errors are above.");
  const inliner = join(root, "scripts", "inline-constants.mjs");
  if ((await run(process.execPath, [inliner], { waiting: "still inlining constants" })) !== 0)
    throw new SetupError("constants were not inlined into the packet path; the error is above.");
  for (const path of statics) {
    const target = join(dist, relative(root, path));
    mkdirSync(dirname(target), { recursive: true });
    copyFileSync(path, target);
  }
  writeForwardings(root); // first, because the bundler writes the former entry dist/fabric/main.js itself
  const bundler = join(root, "scripts", "bundle.mjs");
  if ((await run(process.execPath, [bundler], { waiting: "still joining modules" })) !== 0)
    throw new SetupError("the modules of the programs were not joined; the error is above.");
  writeFileSync(join(dist, "build.json"), JSON.stringify({ commit: commit() }));
  writeFileSync(stampFile, stamp);
  say("built");
}

// ---- `npx ananta`: npx searches node_modules/.bin first, so this package need not be installed anywhere ----

function linkCommands() {
  const { bin } = JSON.parse(readFileSync(join(root, "package.json"), "utf8"));
  for (const [name, path] of Object.entries(bin)) linkCommand(name, path);
}

function linkCommand(name, path) {
  const target = join(root, path);
  if (!existsSync(target)) return;
  chmodSync(target, 0o755);
  const link = join(nodeModules, ".bin", name);
  const value = join("..", "..", path);
  mkdirSync(dirname(link), { recursive: true });
  if (process.platform === "win32") {
    writeFileSync(`${link}.cmd`, `@node "%~dp0\\${value}" %*\r\n`);
    return;
  }
  const present = lstatSync(link, { throwIfNoEntry: false });
  if (present?.isSymbolicLink() && readlinkSync(link) === value) return;
  rmSync(link, { force: true });
  symlinkSync(value, link);
}

/**
 * Runs every step that is not up to date. Throws SetupError (message for people, exitCode) if one fails. `packages`
 * false: they are installed. `types` false: the build does not check types.
 */
export async function setup({ force = false, packages = true, types = true } = {}) {
  checkNodeVersion();
  const signals = ["SIGINT", "SIGTERM", "SIGHUP"];
  for (const signal of signals) process.on(signal, onSignal);
  try {
    await lock();
    if (packages) await installPackages();
    await generateCode();
    await build({ force, types });
    linkCommands();
  } finally {
    unlock();
    for (const signal of signals) process.off(signal, onSignal);
  }
}

/** True for `npm ci` without parts left out. `prepare` then runs with the packages of package-lock.json. */
const isWholeInstallation = () =>
  process.env.npm_command === "ci" && !process.env.npm_config_omit && process.env.npm_config_optional === undefined;

/** For scripts: runs setup. On failure it prints one line, sets the exit code and returns false. */
export async function setupOrReport(options) {
  try {
    await setup(options);
    return true;
  } catch (error) {
    process.stderr.write(
      `${error instanceof SetupError ? `ananta: ${error.message}` : (error?.stack ?? String(error))}\n`,
    );
    process.exitCode = error?.exitCode ?? 1;
    return false;
  }
}

/**
 * npm's script `prepare`. An archive needs the built files, and so does an installation from a git address, which has
 * all packages at this point. Types were checked when the commit was made. `npm install --omit=dev` has no compiler,
 * and must not start a second npm.
 */
async function prepare() {
  if (isWholeInstallation()) writeFileSync(packageStampFile, packageStamp()); // `npm start` need not install again
  // The compiler and the bundler are native. Their programs are optional packages, one for each platform.
  const isComplete = !/\boptional\b/.test(process.env.npm_config_omit ?? "") && process.env.npm_config_optional !== "";
  const hasTools =
    isComplete &&
    ["typescript-native", "protobufjs-cli", "rolldown"].every((name) => existsSync(join(nodeModules, name)));
  if (hasTools) await setupOrReport({ packages: false, types: false });
  else if (process.env.npm_command === "pack" || process.env.npm_command === "publish") await setupOrReport();
  else say("not built, because the packages for it are missing");
}

if (process.argv[1] !== undefined && import.meta.url === pathToFileURL(resolve(process.argv[1])).href) {
  if (process.argv.includes("--prepare")) await prepare();
  else await setupOrReport({ force: process.argv.includes("--build") });
}
