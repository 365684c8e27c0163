import { defineConfig } from "vitest/config";

// Tests that use chance take their seed from here, so that a failing run can be repeated.
const seed = process.env["ANANTA_TEST_SEED"] ?? String(Math.floor(Math.random() * 2 ** 31));
if (process.env["ANANTA_TEST_SEED_SHOWN"] !== seed) {
  process.env["ANANTA_TEST_SEED_SHOWN"] = seed; // each project evaluates this file again
  process.env["ANANTA_TEST_SEED"] = seed;
  process.stderr.write(`seed ${seed} (repeat this run with ANANTA_TEST_SEED=${seed})\n`);
}

/**
 * Folders with tests that replace no modules and start no processes. They run in two processes that load the sources
 * once, instead of one process per file.
 */
const SHARED = "agent|cli|client|core|dataplane|fabric|linearizability|manager|mux|packet|raft|site";
/** Tests in those folders that do so nevertheless. */
const ALONE = [
  "test/manager/state/pool-work.test.ts",
  ...["backup", "certs-files", "certs-messages", "console-page", "site", "small-parts", "systemd-units"].map(
    (name) => `test/cli/${name}.test.ts`,
  ),
];
const unit = {
  testTimeout: 120_000, // a guard against loops only: virtual time must not depend on how busy the machine is
  hookTimeout: 120_000,
};

export default defineConfig({
  test: {
    globalSetup: "scripts/vitest-setup.mjs",
    pool: "forks", // classic-level is a native addon: worker threads would share it
    maxWorkers: 2,
    env: { ANANTA_TEST_SEED: seed },
    restoreMocks: true,
    server: { deps: { external: [/\/proto\/gen\//] } }, // transforming megabytes of generated code takes seconds
    coverage: {
      provider: "v8",
      include: ["agent", "cli", "lib", "manager", "mux"].map((f) => `${f}/**/*.ts`),
    },
    projects: [
      {
        extends: true,
        test: {
          ...unit,
          name: "unit",
          include: [`test/!(${SHARED}|e2e)/**/*.test.ts`, ...ALONE],
        },
      },
      {
        extends: true,
        test: {
          ...unit,
          name: "unit-shared",
          isolate: false,
          include: [`test/@(${SHARED})/**/*.test.ts`],
          exclude: ALONE,
        },
      },
      {
        extends: true,
        test: {
          name: "e2e",
          include: ["test/e2e/**/*.test.ts"],
          testTimeout: 600_000, // real processes on loopback, on a machine that may have two slow and busy cores
          hookTimeout: 600_000,
        },
      },
    ],
  },
});
