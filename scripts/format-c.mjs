// Formats the C of the BPF programs and of the load generators with clang-format.
//   --check    changes nothing, and fails if a file is not formatted
//
// Versions of clang-format break lines differently, so only the one of Debian 12 is used. Without it, `--check` passes
// and says so: most changes need no C tools.
import { spawnSync } from "node:child_process";
import { readdirSync } from "node:fs";
import { join } from "node:path";
import { fileURLToPath } from "node:url";
import { BPF_FOLDERS } from "./build-bpf.mjs";

const VERSION = 14;
const FOLDERS = [...BPF_FOLDERS, "test/bench/real/programs", "test/bench/backends", "test/bench/busy"];

const root = fileURLToPath(new URL("..", import.meta.url));
const isCheck = process.argv.includes("--check");
const files = FOLDERS.flatMap((folder) =>
  readdirSync(join(root, folder))
    .filter((name) => /\.[ch]$/.test(name))
    .map((name) => join(folder, name)),
);
const command = [`clang-format-${VERSION}`, "clang-format"].find((name) =>
  spawnSync(name, ["--version"], { encoding: "utf8" }).stdout?.includes(`version ${VERSION}.`),
);

if (command === undefined) {
  process.stderr.write(`C files are not ${isCheck ? "checked" : "formatted"}: clang-format ${VERSION} is missing\n`);
} else {
  const options = isCheck ? ["--dry-run", "-Werror"] : ["-i"];
  process.exitCode = spawnSync(command, [...options, ...files], { cwd: root, stdio: "inherit" }).status ?? 1;
}
