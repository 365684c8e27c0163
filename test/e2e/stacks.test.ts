/** Stack traces of the built programs, which run with --enable-source-maps. */
import { spawnSync } from "node:child_process";
import { existsSync, readFileSync } from "node:fs";
import { fileURLToPath } from "node:url";
import { expect, test } from "vitest";

const dist = new URL("../../dist/", import.meta.url);

test("a stack has the built file, and the source file when it is printed", () => {
  const script = `
    import { mapStacksOnDemand, stackOf } from "${new URL("lib/runtime/stacks.js", dist).href}";
    import { AnantaError } from "${new URL("lib/core/errors.js", dist).href}";
    mapStacksOnDemand();
    const failure = () => AnantaError.from("a defect");
    for (const stack of [failure().stack, stackOf(failure()), failure().stack]) console.log(stack.split("\\n")[1].trim());
  `;
  const args = ["--enable-source-maps", "--input-type=module", "--eval", script];
  const { stdout, stderr } = spawnSync(process.execPath, args, { encoding: "utf8" });
  expect(stderr).toBe("");
  const lines = stdout.trim().split("\n");
  expect(lines[0]).toContain(new URL("lib/core/errors.js", dist).href);
  expect(lines[1]).toContain(fileURLToPath(new URL("../lib/core/errors.ts", dist)));
  expect(lines[2]).toBe(lines[0]);
});

test("the joined modules of a program name their source files", () => {
  for (const program of ["cli", "manager", "mux", "agent", "fabric"]) {
    const map = new URL(`bundle/${program}.js.map`, dist);
    const { sources } = JSON.parse(readFileSync(map, "utf8")) as { readonly sources: readonly string[] };
    expect(sources).toContain(`../../${program === "fabric" ? "sandbox" : program}/main.ts`);
    for (const source of sources) expect(existsSync(new URL(source, map)), source).toBe(true);
  }
});
