// `npm run build:bpf [-- NAME...]` compiles the BPF programs in lib/linux/bpf/. It needs clang, llvm and libbpf-dev. Objects
// are committed, so users need no compiler. Each object contains a digest of its sources, which a test checks.
import { execFileSync } from "node:child_process";
import { createHash } from "node:crypto";
import { readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { fileURLToPath } from "node:url";

const folder = join(dirname(fileURLToPath(import.meta.url)), "..", "lib", "linux", "bpf");
// libbpf ignores sections of this name.
export const DIGEST_SECTION = ".debug_sources";

export const programNames = () =>
  readdirSync(folder)
    .filter((file) => file.endsWith(".bpf.c"))
    .map((file) => file.slice(0, -".bpf.c".length));

/** Digest of NAME.bpf.c and of the headers in this folder that it includes, directly or indirectly. */
export function sourceDigest(name) {
  const files = new Set([`${name}.bpf.c`]);
  for (const file of files)
    // iteration of a Set includes items that are added meanwhile
    for (const [, included] of readFileSync(join(folder, file), "utf8").matchAll(/^#include "(.+)"/gm))
      files.add(included);
  const hash = createHash("sha256");
  for (const file of [...files].sort()) hash.update(readFileSync(join(folder, file)));
  return hash.digest("hex");
}

function build(name) {
  const object = `${name}.bpf.o`;
  const digest = `${name}.digest.tmp`;
  const run = (command, ...args) => execFileSync(command, args, { cwd: folder, stdio: "inherit" });
  const headers = `-I/usr/include/${{ x64: "x86_64", arm64: "aarch64" }[process.arch] ?? process.arch}-linux-gnu`;
  // Version 3 of the instruction set has 32-bit arithmetic; Linux 5.15 supports it.
  run(
    "clang",
    "-O2",
    "-g",
    "-Wall",
    "-Werror",
    "-target",
    "bpf",
    "-mcpu=v3",
    `-ffile-prefix-map=${folder}=lib/linux/bpf`, // objects name their sources: the same from every folder
    headers,
    "-c",
    `${name}.bpf.c`,
    "-o",
    object,
  );
  run("llvm-strip", "-g", object); // keeps BTF
  writeFileSync(join(folder, digest), sourceDigest(name));
  run("llvm-objcopy", `--add-section=${DIGEST_SECTION}=${digest}`, object);
  rmSync(join(folder, digest));
}

if (process.argv[1] === fileURLToPath(import.meta.url)) {
  const names = process.argv.slice(2);
  for (const name of names.length > 0 ? names : programNames()) build(name);
}
