// Last step of the build: joins the modules of each program into few files. Node needs 1 to 2 ms for each module that
// it loads, and a Manager has 500. `dist/manager/main.js` and the others then only load `dist/bundle/`. All modules
// stay in dist/, too, for programs that import them, and for worker threads.
import { execFileSync } from "node:child_process";
import { existsSync, mkdirSync, readFileSync, readdirSync, rmSync, writeFileSync } from "node:fs";
import { dirname, join, relative, resolve, sep } from "node:path";
import { fileURLToPath } from "node:url";
import { rolldown } from "rolldown";

const root = resolve(dirname(fileURLToPath(import.meta.url)), "..");
const dist = join(root, "dist");
const bundle = join(dist, "bundle");
/** Folder of the sources of each program. `dist/NAME/main.js` starts it. */
const PROGRAMS = {
  cli: "cli",
  manager: "manager",
  mux: "mux",
  agent: "agent",
  fabric: "sandbox",
  kubernetes: "kubernetes",
};
/** Programs that set V8's options, which must happen before other code is loaded. */
const SERVERS = ["manager", "mux", "agent"];
/** Packages that are native, optional, or read files beside their modules. */
const LEFT_OUT = /^(koffi|classic-level|grpc-health-check|pino|uplot|@kubernetes\/client-node)$/;
/** grpc-js requires it only for services that no program serves. It would be parsed at each start. */
const UNUSED = "@grpc/proto-loader";

/** The folder of an installed package that has this module. */
const packageOf = (id) => /^.*\/node_modules\/(?:@[^/]+\/)?[^/]+/.exec(id.replaceAll("\\", "/"))?.[0];

const modules = {
  name: "ananta",
  load(id) {
    const path = relative(dist, id);
    if (path.startsWith("..") || !path.endsWith(".js")) return null;
    const isEntry = Object.values(PROGRAMS).some((folder) => path === join(folder, "main.js"));
    // This script replaces the compiled entry, so its source is read.
    const code = readFileSync(isEntry ? join(root, path.replace(/js$/, "ts")) : id, "utf8");
    const map = isEntry || !existsSync(`${id}.map`) ? undefined : readFileSync(`${id}.map`, "utf8");
    // Our modules find files beside themselves.
    const ownUrl = `new URL("../${path.replaceAll(sep, "/")}", import.meta.url).href`;
    return { code: code.replaceAll("import.meta.url", ownUrl), map, moduleType: isEntry ? "ts" : "js" };
  },
};

/** The licences of the packages in the bundle, which must come with copies of their code. */
function licences(folders) {
  return folders.sort().map((folder) => {
    const { name, version, license } = JSON.parse(readFileSync(join(folder, "package.json"), "utf8"));
    const file = readdirSync(folder).find((entry) => /^licen[cs]e/i.test(entry));
    const text = file === undefined ? "" : `\n${readFileSync(join(folder, file), "utf8").trim()}\n`;
    return `## ${name} ${version} (${license})\n${text}`;
  });
}

const build = await rolldown({
  input: Object.fromEntries(Object.entries(PROGRAMS).map(([name, folder]) => [name, join(dist, folder, "main.js")])),
  platform: "node",
  external: [LEFT_OUT, UNUSED],
  plugins: [modules],
});
const { output } = await build.write({
  dir: bundle,
  format: "esm",
  sourcemap: true,
  sourcemapExcludeSources: true,
  // V8 keeps the text of each module in memory. Lines and names stay, so that stack traces can be read.
  comments: false,
  // Entries were read from their sources.
  sourcemapPathTransform: (path) => path.replace(/^\.\.\/([\w/]+\/main)\.js$/, "../../$1.ts"),
});
await build.close();
// Old files stay until now, so that programs can start during a build.
const current = new Set(["LICENSES.md", ...output.map(({ fileName }) => fileName)]);
for (const name of readdirSync(bundle)) if (!current.has(name)) rmSync(join(bundle, name));
const packages = new Set(output.flatMap(({ moduleIds = [] }) => moduleIds.map(packageOf)).filter(Boolean));
writeFileSync(join(bundle, "LICENSES.md"), licences([...packages]).join("\n"));
for (const name of Object.keys(PROGRAMS)) {
  mkdirSync(join(dist, name), { recursive: true });
  const first = SERVERS.includes(name) ? 'import "../lib/runtime/node/compile-early.js";\n' : "";
  writeFileSync(join(dist, name, "main.js"), `#!/usr/bin/env node\n${first}import "../bundle/${name}.js";\n`);
}

// The list of all commands loads each of them, so it is stored. A narrower terminal gets it wrapped anew.
const cli = join(dist, "cli", "main.js");
const help = execFileSync(process.execPath, [cli, "--help"], { encoding: "utf8" });
writeFileSync(
  cli,
  `#!/usr/bin/env node
import { writeFileSync } from "node:fs";
const isHelp = ["--help", "-h", "help"].includes(process.argv.slice(2).join(" ")) && !(process.stdout.columns < 80);
try {
  if (isHelp) {
    writeFileSync(1, ${JSON.stringify(help)});
    process.exit();
  }
} catch {
  // The program reports why the output is lost.
}
await import("../bundle/cli.js");
`,
);
