// `npm run package`: makes the Debian package and the archive for servers without Node.js (docs/packages.md). Exit
// codes: 0 made, 1 not made, 2 wrong arguments.
import { copyFileSync, mkdirSync, mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { basename, join, resolve } from "node:path";
import { parseArgs } from "node:util";
import { FORMATS } from "./packaging/formats.mjs";
import { examineRuntime } from "./packaging/runtime.mjs";
import { manifest, writeTree } from "./packaging/tree.mjs";
import { root, setup, SetupError } from "./setup.mjs";

const USAGE = `Usage: npm run package -- [options]

Makes a .deb and a .tar.gz for Linux on the processor of this machine, and prints their paths. They bring Node.js and
all other npm packages.

  --runtime FILE   the Node.js to put into them (default: the one that runs this command)
  --format NAME    only deb, or only tar
  --revision N     number after the version, for another package of the same version (default 1)
  --out FOLDER     where to put them (default: packages)
  --fast           little or no compression
`;

function readOptions() {
  const text = { type: "string" };
  const flag = { type: "boolean" };
  const options = { runtime: text, format: text, revision: text, out: text, fast: flag, help: { ...flag, short: "h" } };
  let values;
  try {
    ({ values } = parseArgs({ options }));
  } catch (error) {
    throw new SetupError(`${error.message.split(". ")[0]}; --help lists the options`, 2);
  }
  const { format, revision = "1" } = values;
  if (format !== undefined && !Object.hasOwn(FORMATS, format))
    throw new SetupError(`--format needs deb or tar, not "${format}"`, 2);
  if (!/^[1-9]\d*$/.test(revision))
    throw new SetupError(`--revision needs a whole number above 0, not "${revision}"`, 2);
  // npm runs scripts in the root, and names the caller's folder.
  const given = (path, fallback) => (path === undefined ? fallback : resolve(process.env.INIT_CWD ?? ".", path));
  return {
    wantsHelp: values.help === true,
    runtime: given(values.runtime, process.execPath),
    formats: format === undefined ? Object.values(FORMATS) : [FORMATS[format]],
    // For dpkg, "~" makes a prerelease older than its release.
    version: `${manifest.version.replace("-", "~")}-${revision}`,
    out: given(values.out, join(root, "packages")),
    isFast: values.fast === true,
  };
}

async function makePackages({ formats, version, out, isFast, ...options }) {
  if (process.platform !== "linux") throw new SetupError("the packages contain programs of this machine; use Linux");
  const runtime = examineRuntime(options.runtime, manifest.engines.node.replace(">=", ""));
  mkdirSync(out, { recursive: true });
  await setup();
  process.umask(0o022);
  const work = mkdtempSync(join(tmpdir(), "ananta-package-"));
  // With a handler, a signal ends the running child process and not this one, which then removes the folder.
  for (const signal of ["SIGINT", "SIGTERM"]) process.once(signal, () => process.exit(1));
  try {
    const tree = join(work, "tree");
    await writeTree(tree, runtime);
    for (const format of formats) {
      const made = format({ tree, work, version, arch: runtime.arch, isFast });
      const file = join(out, basename(made));
      copyFileSync(made, file);
      process.stdout.write(`${file}\n`);
    }
  } finally {
    rmSync(work, { recursive: true, force: true });
  }
}

try {
  const options = readOptions();
  if (options.wantsHelp) process.stdout.write(USAGE);
  else await makePackages(options);
} catch (error) {
  const isExpected = error instanceof SetupError || error.syscall !== undefined;
  process.stderr.write(isExpected ? `ananta: ${error.message}\n` : `${error.stack}\n`);
  process.exitCode = error.exitCode ?? 1;
}
