/** The logic of `.ci/run`, with stand-ins for the programs that it calls. */
import { execSync, spawnSync } from "node:child_process";
import { cpSync, existsSync, mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { describe, expect, it, onTestFinished } from "vitest";

const ROOT = join(import.meta.dirname, "../..");
const LISTED = `# a comment

tests 7 test/a.test.ts # why
simulation 8
lab 9 random --all
`;

/**
 * Notes its beginning and end, in a file of their own at the lowest priority. `cases` are branches of a shell's `case`
 * on the command line.
 */
const standIn = (cases: string): string => `#!/bin/bash
call="\${0##*/} $*"
[ "$1" != test ] || call="$call with $ANANTA_TEST_SEED"
[[ "$(chrt -p $$)" == *IDLE* ]] && notes=idle-calls || notes=calls
echo "+$call" >>$notes
trap 'echo "-$call" >>$notes' EXIT
case "$call" in
  ${cases}
  "npm test"*) echo "10 passed, 0 failed, 1 skipped" ;;
  "npm run lab"*) echo "2 passed, 0 failed" ;;
esac
`;

function checkout(seeds = "") {
  const folder = mkdtempSync(join(tmpdir(), "ananta-ci-"));
  onTestFinished(() => rmSync(folder, { recursive: true }));
  cpSync(join(ROOT, ".ci"), join(folder, ".ci"), { recursive: true });
  writeFileSync(join(folder, ".ci/seeds"), seeds);
  writeFileSync(join(folder, ".gitignore"), "/*\n!source.ts\n");
  writeFileSync(join(folder, "source.ts"), "");
  const git = "git init -q && git add . && git -c user.name=a -c user.email=a@example.org commit -qm a";
  execSync(git, { cwd: folder, env: { PATH: process.env["PATH"], HOME: folder } });
  const bin = join(folder, "bin");
  mkdirSync(bin);
  const read = (name: string): string => readFileSync(join(folder, name), "utf8");
  return (args: readonly string[] = [], cases = "") => {
    for (const name of ["calls", "idle-calls"]) writeFileSync(join(folder, name), "");
    writeFileSync(join(bin, "id"), "#!/bin/sh\necho 1000\n", { mode: 0o755 }); // not root: it installs nothing
    for (const name of ["npm", "node", "clang", "kubelet"])
      writeFileSync(join(bin, name), standIn(cases), { mode: 0o755 });
    const env = { PATH: `${bin}:/usr/bin:/bin`, HOME: folder, TMPDIR: folder, ANANTA_TEST_SEED: "99" };
    const { status, stdout } = spawnSync("setsid", ["bash", ".ci/run", ...args], {
      cwd: folder,
      env,
      encoding: "utf8",
    });
    const events = read("calls").trimEnd().split("\n");
    // Calls at the lowest priority come last, and sorted, because their order varies.
    const calls = [...events, ...read("idle-calls").split("\n").toSorted()]
      .filter((event) => event.startsWith("+"))
      .map((event) => event.slice(1));
    return { status, stdout, last: stdout.trimEnd().split("\n").at(-1), events, calls, seeds: read(".ci/seeds") };
  };
}

describe.runIf(process.platform === "linux")(".ci/run", () => {
  it("runs seed 1 and the listed seeds, whatever the environment says, and adds up the results", () => {
    const { status, stdout, last, calls } = checkout(LISTED)();
    expect(calls.filter((call) => /--seed|--from| with /.test(call))).toEqual([
      "npm test -- --all with 1",
      "npm test -- --all test/a.test.ts with 7",
      "npm run chaos -- --seed 1 --minutes 0.5",
      "npm run chaos -- --kernel --seed 1 --minutes 0.5",
      "npm run lab -- --seed 1",
      "npm run lab -- --seed 9 random --all",
      "npm run sim -- --from 1 --seeds 10",
      "npm run sim -- --from 8 --seeds 1",
      "npm run sim -- --kernel --from 1 --seeds 10",
      "npm test -- --kernel with 1",
    ]);
    expect(stdout).toMatch(/^ +\d+ s {2}guests +2 passed, 0 failed$/m);
    expect([status, last]).toEqual([0, "42 passed, 0 failed"]);
  });

  it("leaves the slow promises to the run with eBPF programs only where that takes place", () => {
    const showing = `"npm test -- --all"*) echo "short: $ANANTA_TEST_SHORT" ;;`;
    expect(checkout()([], showing).stdout).toContain("short: kernel\n");
    expect(checkout()([], `${showing} *"lab down") exit 3 ;;`).stdout).toContain("short: 1\n");
    expect(checkout()(["--all"], showing).stdout).toContain("short: 0\n");
  });

  it("runs nothing beside a step on the real clock, except at the lowest priority", () => {
    const { events } = checkout(LISTED)([], `*"sim --"* | *"-- --kernel"* | *"lab -- --seed"*) sleep 0.2 ;;`);
    const first = events.findIndex((event) => event.startsWith("+npm test"));
    const signs = (part: readonly string[]): string => part.map((event) => event.charAt(0)).join("");
    expect(signs(events.slice(first))).toMatch(/^(\+-)+$/);
  });

  it("--all runs nothing at all beside its labs", () => {
    const isBusy = `[ "$(grep -c '^+' idle-calls)" = "$(grep -c '^-' idle-calls)" ] || exit 1`;
    const cases = `"npm run sim"*) sleep 0.5 ;; "npm run lab"*) sleep 0.2; ${isBusy} ;;`;
    for (const step of ["kernel simulation, seed", "simulation 8"])
      expect(checkout("simulation 8\n")(["--all", "--only", step, "--only", "lab"], cases).last).toMatch(/ 0 failed/);
  });

  it("counts and names each failure, goes on, tries nothing twice, and lists no seed", () => {
    const { status, stdout, last, calls, seeds } = checkout()(
      [],
      `"npm test -- --all"*) printf 'FAIL  test/a.test.ts > b: c\\n9 passed, 1 failed\\n'; exit 1 ;;
       *"chaos -- --seed"*) exit 7 ;;
       *"-- kernels 6.1"*) echo "2 passed, 0 failed"; exit 1 ;;`,
    );
    expect(stdout.trimEnd().split("\n").slice(-4, -1)).toEqual([
      "FAIL  test/a.test.ts > b: c",
      "FAIL  chaos, seed 1: exit code 7",
      "FAIL  guests: exit code 1",
    ]);
    expect(calls.filter((call) => call.startsWith("npm test -- --all"))).toHaveLength(1);
    expect([status, last, seeds]).toEqual([1, "29 passed, 3 failed", ""]);
  });

  it("--all lists what fails with its new seed, and the gate then repeats just that", () => {
    const run = checkout();
    const search = run(
      ["--all"],
      `"npm test"*) printf 'FAIL  test/%s\\n' 'a.test.ts > b: c' 'a.test.ts > d: e' 'f.test.ts: g'; exit 1 ;;
       *"sim --"*) echo "VIOLATION in world 31 after 5 ms: two leaders"; exit 1 ;;
       *"chaos --"* | *"diagnosis --"*) exit 1 ;;
       *"lab -- --seed"*) printf 'FAIL  curl\\nFAIL  changes (--seed %s)\\n' "$5"; exit 1 ;;`,
    );
    const [, seed] = /^tests (\d+)/m.exec(search.seeds) ?? [];
    expect(search.calls).toContain(`npm test -- --all with ${seed}`);
    expect(search.seeds).toContain("simulation 31 # two leaders\n");
    const usual = checkout()().calls;
    expect(run().calls.filter((call) => !usual.includes(call))).toEqual([
      `npm test -- --all test/a.test.ts with ${seed}`,
      `npm test -- --all test/f.test.ts with ${seed}`,
      `npm run chaos -- --seed ${seed} --minutes 0.5`,
      `npm run chaos -- --kernel --seed ${seed} --minutes 5`,
      `npm run lab -- --seed ${seed} random --all`,
      `npm run diagnosis -- --seed ${seed}`,
      "npm run sim -- --from 31 --seeds 1",
      "npm run sim -- --kernel --from 31 --seeds 1",
      `npm test -- --kernel test/a.test.ts with ${seed}`,
      `npm test -- --kernel test/f.test.ts with ${seed}`,
    ]);
  });

  it("--all lists no seed twice, and none for a check that does not use it", () => {
    const failing = `*" with 7" | *"lab -- --seed"*) echo "FAIL  test/a.test.ts > b: c"; exit 1 ;;`;
    expect(checkout(LISTED)(["--all"], failing)).toMatchObject({ status: 1, seeds: LISTED });
  });

  it("--shuffle orders tests and checks, and leaves their seed alone", () => {
    expect(checkout()(["--shuffle", "5"]).calls.filter((call) => call.includes("--shuffle"))).toEqual([
      "npm test -- --all --shuffle 5 with 1",
      "npm run lab -- --seed 1 --shuffle 5",
      "npm test -- --kernel --shuffle 5 with 1",
    ]);
  });

  it("--seed names the seed of --all, and another one begins a new run", () => {
    const run = checkout();
    const upgrades = (seed: string) =>
      run(["--seed", seed, "--all", "--only", "upgrade"]).calls.filter((call) => call.includes("upgrade-test"));
    expect(["12", "12", "13"].map(upgrades)).toEqual([
      ["npm run upgrade-test -- --seed 12"],
      [],
      ["npm run upgrade-test -- --seed 13"],
    ]);
    expect(run(["--seed", "x"])).toMatchObject({ status: 2, calls: [] });
  });

  it("--all goes on with a seed that was named once, and the gate does not", () => {
    const run = checkout();
    const chaos = (...args: string[]) => run([...args, "--only", "chaos"]).calls.find((call) => call.includes("chaos"));
    run(["--all", "--seed", "12", "--only", "upgrade"]);
    expect(chaos("--all")).toContain("--seed 12 ");
    expect(chaos("--all", "--seed", "12"), "the step has ended").toBeUndefined();
    run(["--seed", "12", "--only", "static"]);
    expect(chaos()).toContain("--seed 1 ");
  });

  it("--resume runs what an interrupted run has left, with its seed, and keeps its results", () => {
    const run = checkout();
    const failing = `*"-- archive") exit 7 ;;`;
    const whole = run(["--all"], failing);
    // Ends the whole process group, as a closed terminal does.
    const first = run(["--all"], `${failing} *"lab -- kubernetes"*) kill -KILL 0 ;;`);
    const rest = run(["--all", "--resume"]);
    expect(first.last).not.toMatch(/^\d+ passed/);
    expect(rest.calls.filter((call) => call.startsWith("npm") && !call.endsWith("build:bpf"))).toEqual([
      "npm run lab -- kubernetes --all",
    ]);
    expect(rest.stdout).toContain(/tests, seed \d+ /.exec(first.stdout)![0]);
    expect(rest.stdout).toContain("FAIL  package from its archive, with the demo: exit code 7");
    expect([rest.status, rest.last]).toEqual([1, whole.last]);
  });

  it("--resume refuses a run of other options or other sources", () => {
    const run = checkout();
    run(["--all", "--only", "guests"]);
    expect(run(["--resume"])).toMatchObject({ status: 2, calls: [] });
    expect(run(["--all", "--resume"], `*"-- archive") echo changed >>source.ts ;;`).status).toBe(0);
    expect(run(["--all", "--resume"])).toMatchObject({ status: 2, calls: [] });
  });

  it("--only counts the steps that it leaves, goes on with the last run, and repeats no failure", () => {
    const run = checkout();
    const first = run(["--only", "guests", "--only", "databases"], `*"-- kernels"*) exit 1 ;;`);
    expect(first.stdout).toMatch(/s {2}installation +NOT RUN: left for --resume$/m);
    expect(first.last).toBe("2 passed, 1 failed, 10 skipped");
    const second = run(["--only", "guests", "--only", "kubernetes"]);
    expect(second.calls.filter((call) => call.startsWith("npm run lab"))).toEqual([
      "npm run lab -- kubernetes --short",
    ]);
    expect([second.status, second.last]).toEqual([1, "4 passed, 1 failed, 9 skipped"]);
  });

  it("--only fails for a word that no step has", () => {
    expect(checkout()(["--only", "gests"])).toMatchObject({ status: 1, last: "0 passed, 1 failed, 12 skipped" });
  });

  it("takes Ctrl-C for no failure, although the step ends with a code of its own", () => {
    const run = checkout();
    const first = run(["--all"], `*"chaos -- --seed"*) trap 'exit 1' INT; kill -INT 0 ;;`);
    const interrupted = first.events.at(-1)?.slice(1);
    expect([first.status, first.seeds, interrupted]).toEqual([130, "", expect.stringContaining("chaos")]);
    const rest = run(["--all", "--resume"]);
    expect(rest.calls).toContain(interrupted);
    expect(rest.status).toBe(0);
  });

  it("prints the ends of the logs that a failed step has kept, and the times of test files", () => {
    const { stdout } = checkout()(
      [],
      `*"lab -- databases"*) mkdir -p "$ANANTA_EVIDENCE/a b"; seq 100 >"$ANANTA_EVIDENCE/a b/mux.log"; exit 1 ;;
       "npm test -- --all"*) printf '%s\\n' '  2.0 s  test/a.test.ts' ' 11.5 s  test/b.test.ts' >"$ANANTA_TEST_TIMES" ;;`,
    );
    expect(stdout).toMatch(
      /^==> \.ananta\/ci\/databases\.evidence\/a b\/mux\.log <==\n {2}\| 86\n(.*\n){13} {2}\| 100$/m,
    );
    expect(stdout).toContain(" 11.5 s  test/b.test.ts\n  2.0 s  test/a.test.ts\n");
  });

  it("says that the labs were not run where they cannot run", () => {
    const { stdout, last } = checkout()([], `*"lab down") echo "it needs root"; exit 3 ;;`);
    expect(stdout).toContain("NOT RUN: it needs root");
    expect(last).toBe("10 passed, 0 failed");
  });

  it("--help lists the options, and runs nothing", () => {
    const { status, stdout, calls } = checkout("")(["--help"]);
    expect({ status, calls }).toEqual({ status: 0, calls: [] });
    expect(stdout).toMatch(/^ {2}--only WORD +only the steps/m);
  });

  it("ends if the build fails", () => {
    const result = checkout()([], `*setup.mjs) exit 1 ;;`);
    expect(result).toMatchObject({ status: 1, last: "0 passed, 1 failed", calls: ["node scripts/setup.mjs"] });
  });

  it.each([
    [["--fast"], ""],
    [["--shuffle"], ""],
    [["--only"], ""],
    [["--only", "--all"], ""],
    [["--resume"], ""],
    [["--shuffle", "--all"], ""],
    [[], "test 7 test/a.test.ts\n"],
  ])("refuses the arguments %j with the list %j", (args, seeds) => {
    expect(checkout(seeds)(args)).toMatchObject({ status: 2, calls: [] });
  });
});

it("the test files in .ci/seeds exist", () => {
  const files = readFileSync(join(ROOT, ".ci/seeds"), "utf8").match(/(?<=^tests \d+ )\S+/gm) ?? [];
  expect(files.filter((file) => !existsSync(join(ROOT, file)))).toEqual([]);
});
