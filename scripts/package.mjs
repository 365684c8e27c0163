// `npm run package`: makes the Debian package and the archive for servers without Node.js, the container image and the
// Helm chart (docs/reference/packages.md). Exit codes: 0 made, 1 not made, 2 wrong arguments.
import { copyFileSync, mkdirSync, mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { basename, join, resolve } from "node:path";
import { parseArgs } from "node:util";
import { FORMATS as FOR_SERVERS } from "./packaging/formats.mjs";
import { chart, image } from "./packaging/image.mjs";
import { examineRuntime } from "./packaging/runtime.mjs";
import { manifest, writeTree } from "./packaging/tree.mjs";
import { root, setup, SetupError } from "./setup.mjs";

const FORMATS = { ...FOR_SERVERS, image, chart };
const IMAGE_NAME = /^([a-z0-9.-]+:\d+\/)?[a-z0-9]+([._/-]+[a-z0-9]+)*:\w[\w.-]{0,127}$/;

const USAGE = `Usage: npm run package -- [options]

Makes a .deb, a .tar.gz and an OCI image for Linux on the processor of this machine, and the Helm chart, and prints
their paths. They bring Node.js and all other npm packages.

  --runtime FILE   the Node.js to put into them (default: the one that runs this command)
  --format LIST    only some of deb,tar,image,chart
  --image NAME     name of the image, in its archive and in the chart (default ananta:${manifest.version})
  --revision N     number after the version, for another package of the same version (default 1)
  --out FOLDER     where to put them (default: packages)
  --fast           little or no compression
`;

function readOptions() {
  const text = { type: "string" };
  const flag = { type: "boolean" };
  const options = {
    runtime: text,
    format: text,
    image: text,
    revision: text,
    out: text,
    fast: flag,
    help: { ...flag, short: "h" },
  };
  let values;
  try {
    ({ values } = parseArgs({ options }));
  } catch (error) {
    throw new SetupError(`${error.message.split(". ")[0]}; --help lists the options`, 2);
  }
  const {
    format = Object.keys(FORMATS).join(),
    revision = "1",
    image: imageName = `ananta:${manifest.version}`,
  } = values;
  const formats = [...new Set(format.split(","))];
  if (!IMAGE_NAME.test(imageName))
    throw new SetupError(`--image needs a name and a tag, as in example.com/ananta:1, not "${imageName}"`, 2);
  if (!formats.every((name) => Object.hasOwn(FORMATS, name)))
    throw new SetupError(`--format needs deb, tar, image or chart, not "${format}"`, 2);
  if (!/^[1-9]\d*$/.test(revision))
    throw new SetupError(`--revision needs a whole number above 0, not "${revision}"`, 2);
  // npm runs scripts in the root, and names the caller's folder.
  const given = (path, fallback) => (path === undefined ? fallback : resolve(process.env.INIT_CWD ?? ".", path));
  return {
    wantsHelp: values.help === true,
    runtime: given(values.runtime, process.execPath),
    formats: formats.map((name) => FORMATS[name]),
    imageName,
    // For dpkg, "~" makes a prerelease older than its release.
    version: `${manifest.version.replace("-", "~")}-${revision}`,
    out: given(values.out, join(root, "packages")),
    isFast: values.fast === true,
  };
}

async function makePackages({ formats, version, out, isFast, imageName, ...options }) {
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
      const made = format({ tree, work, version, arch: runtime.arch, isFast, imageName });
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
