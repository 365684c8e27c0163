import { readdirSync } from "node:fs";
import { defineConfig, type TestProjectInlineConfiguration } from "vitest/config";
import { WITH_KERNEL } from "./test/promises.js";
import { LONGEST, SLOW } from "./test/slow.js";

// Tests that use chance take their seed from here. It is fixed, so that only a change makes a test fail.
const seed = process.env["ANANTA_TEST_SEED"] ?? "1";
if (process.env["ANANTA_TEST_SEED_SHOWN"] !== seed) {
  process.env["ANANTA_TEST_SEED_SHOWN"] = seed; // each project evaluates this file again
  process.env["ANANTA_TEST_SEED"] = seed;
  process.stderr.write(`seed ${seed} (ANANTA_TEST_SEED chooses it)\n`);
}

/**
 * Folders with tests that replace no modules and leave no processes running. They run in two processes that load the
 * sources once, instead of one process per file.
 */
const SHARED = [
  "agent",
  "cli",
  "client",
  "core",
  "dataplane",
  "kubernetes",
  "linearizability",
  "manager",
  "mutants",
  "mux",
  "packet",
  "raft",
  "released",
  "sandbox",
  "site",
  "tidy",
];
/** Tests in those folders that do so nevertheless. */
const ALONE = [
  "test/manager/state/pool-work.test.ts",
  ...["backup", "certs-files", "certs-messages", "console-page", "site", "small-parts", "systemd-units"].map(
    (name) => `test/cli/${name}.test.ts`,
  ),
];

const PRODUCT = ["agent", "cli", "kubernetes", "lib", "manager", "mux", "sandbox"];
/**
 * Lets Node load the product itself. Vite turns each use of an import into the call of a getter, which is slow in the
 * packet path. Replacing modules and measuring coverage need Vite.
 */
const loadedByNode = process.argv.includes("--coverage")
  ? {}
  : {
      execArgv: ["--enable-source-maps", "--import", `${import.meta.dirname}/scripts/run-ts.mjs`],
      server: {
        deps: { external: PRODUCT.map((folder) => new RegExp(`^${escaped(import.meta.dirname)}/${folder}/`)) },
      },
    };

function escaped(text: string): string {
  return text.replace(/\W/g, "\\$&");
}

/** By ANANTA_TEST_SHORT. "kernel": the caller also runs the project `kernel`, so its slow files need not run twice. */
const SHORTENED: Readonly<Record<string, readonly string[]>> = {
  "1": LONGEST,
  kernel: [...LONGEST, ...WITH_KERNEL.filter((name) => SLOW.includes(name))],
};
const LEFT_OUT = (SHORTENED[process.env["ANANTA_TEST_SHORT"] ?? ""] ?? []).map((name) => `test/${name}.test.ts`);
const FILES = readdirSync(`${import.meta.dirname}/test`, { recursive: true, encoding: "utf8" })
  .filter((file) => file.endsWith(".test.ts"))
  .map((file) => `test/${file.replaceAll("\\", "/")}`)
  .filter((file) => !LEFT_OUT.includes(file));
const isSlow = (file: string): boolean => SLOW.some((name) => file === `test/${name}.test.ts`);

function groupOf(file: string): string {
  if (file.startsWith("test/e2e/")) return "e2e";
  return SHARED.some((folder) => file.startsWith(`test/${folder}/`)) && !ALONE.includes(file) ? "unit-shared" : "unit";
}

/** Two projects for the files of a group: GROUP, and GROUP-slow with those that test/slow.ts lists. */
function projects(group: string, test: object = {}): readonly TestProjectInlineConfiguration[] {
  const files = FILES.filter((file) => groupOf(file) === group);
  return [
    { extends: true, test: { ...test, name: group, include: files.filter((file) => !isSlow(file)) } },
    { extends: true, test: { ...test, name: `${group}-slow`, include: files.filter(isSlow) } },
  ];
}

/** The promises once more, with the eBPF programs. It exists only on request, or each file would run twice. */
const KERNEL: TestProjectInlineConfiguration = {
  extends: true,
  test: {
    name: "kernel",
    include: WITH_KERNEL.map((name) => `test/${name}.test.ts`),
    setupFiles: ["test/site/kernel/setup.ts"],
    isolate: false,
    // In CI they have only the time that the lab leaves.
    testTimeout: 3_600_000,
    hookTimeout: 3_600_000,
    ...loadedByNode,
  },
};

/** Time limit in ms of a test: a guard against loops. It is above the deadline of `until`, which says more. */
const LIMIT_MS = 600_000;

export default defineConfig({
  test: {
    globalSetup: "scripts/vitest-setup.mjs",
    pool: "forks", // classic-level is a native addon: worker threads would share it
    maxWorkers: 2,
    sharedViteServer: false, // its cache would mix the projects that let Node load the product with the others
    testTimeout: LIMIT_MS,
    hookTimeout: LIMIT_MS,
    env: { ANANTA_TEST_SEED: seed },
    restoreMocks: true,
    server: { deps: { external: [/\/proto\/gen\//] } }, // transforming megabytes of generated code takes seconds
    coverage: { provider: "v8", include: PRODUCT.map((folder) => `${folder}/**/*.ts`) },
    projects: [
      ...projects("unit"),
      ...projects("unit-shared", { isolate: false, ...loadedByNode }),
      ...projects("e2e"),
      ...(process.argv.includes("--project=kernel") ? [KERNEL] : []),
    ],
  },
});
