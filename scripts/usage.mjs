// Prints `--help` of commands that `npm run` starts, without set-up, so that it does not wait for a build.
import { existsSync, readFileSync, readdirSync } from "node:fs";
import { join } from "node:path";
import { runNode } from "./child.mjs";

const root = join(import.meta.dirname, "..");

export const wantsHelp = (args) => args.some((argument) => argument === "--help" || argument === "-h");

/** Prints a `usage.txt`, which the program itself shows too. */
export function printUsage(...path) {
  process.stdout.write(readFileSync(join(root, ...path, "usage.txt"), "utf8"));
}

/**
 * Prints the options of a benchmark, which come from its sources. Before the packages are installed, only a short text
 * is possible.
 */
export async function printBenchmarkUsage(name) {
  const source = join(root, "test", "bench", `${name}.ts`);
  if (existsSync(source) && existsSync(join(root, "node_modules", "typescript-native", "package.json"))) {
    const loader = new URL("./run-ts.mjs", import.meta.url).href;
    const { code } = await runNode(source, ["--help"], { nodeArgs: ["--import", loader] });
    process.exitCode = code;
    return;
  }
  const names = readdirSync(join(root, "test", "bench")).flatMap((file) =>
    /^[a-z]+\.ts$/.test(file) ? [file.slice(0, -3)] : [],
  );
  const known = names.includes(name);
  const text = `Usage: npm run bench:${known ? name : "NAME"} -- [options]

Without options it measures what its goals are about. test/bench/README.md says what each benchmark asks; each tells its options
itself with --help, once a first run, or npm run build, has installed the packages.

Benchmarks: ${names.sort().join(", ")}
`;
  process.stdout.write(text);
}
