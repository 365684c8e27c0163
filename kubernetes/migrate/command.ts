/** `ananta-kubernetes migrate`: checks a move from MetalLB or kube-vip, and waits for its end. It only reads. */
import { Command, CommanderError, InvalidArgumentError, Option } from "commander";
import { stringify } from "yaml";
import { AnantaError } from "../../lib/core/errors.js";
import type { Clock } from "../../lib/runtime/env.js";
import { checkMove, type Source, SOURCES } from "./check.js";
import { isClean, reportLines } from "./report.js";
import { type Kubectl, kubectlWith, readCluster, readFile } from "./sources.js";
import { waitForMove } from "./wait.js";

export interface Dependencies {
  readonly clock: Clock;
  readonly print: (text: string) => void;
  readonly warn: (text: string) => void;
  /** Default: runs kubectl from PATH. */
  readonly kubectl?: Kubectl;
}

interface Options {
  readonly file?: readonly string[];
  readonly from?: Source;
  readonly kubeconfig?: string;
  readonly context?: string;
  readonly wait?: true;
  readonly timeout: number;
}

const EXIT = { ok: 0, failed: 1, usage: 2, findings: 3 } as const;

const HELP = `
It prints values for the chart, and on standard error what has no equivalent and
each Service that would lose its address. It changes nothing.

Exit codes: 0 nothing is lost; 3 read the findings, or the wait has timed out;
1 the resources cannot be read; 2 the command line is wrong.

Examples:
  ananta-kubernetes migrate > values.yaml
  ananta-kubernetes migrate --file pools.yaml --file services.yaml
  ananta-kubernetes migrate --wait`;

function seconds(text: string): number {
  const [, count, unit] = /^(\d{1,6})([sm]?)$/.exec(text) ?? [];
  if (count === undefined) throw new InvalidArgumentError("Write it as in 90s or 5m.");
  return Number(count) * (unit === "m" ? 60 : 1);
}

const commandLine = ({ print, warn }: Dependencies): Command =>
  new Command("ananta-kubernetes migrate")
    .description("Checks a move from MetalLB or kube-vip. docs/how-to/from-metallb.md has the steps.")
    .addOption(
      new Option("-f, --file <path...>", 'read YAML or JSON instead of the cluster; "-" is standard input').conflicts([
        "kubeconfig",
        "context",
        "wait",
      ]),
    )
    .addOption(new Option("--from <name>", "choose, if both are installed").choices(SOURCES).conflicts("wait"))
    .option("--kubeconfig <path>", "for kubectl")
    .option("--context <name>", "for kubectl")
    .option("--wait", "after the installation: wait until Ananta has the address of every Service")
    .addOption(
      new Option("--timeout <time>", "limit of --wait").argParser(seconds).default(300, "5m").implies({ wait: true }),
    )
    .addHelpText("after", HELP)
    .configureOutput({ writeOut: print, writeErr: warn })
    .exitOverride();

/** Resolves with the exit code. */
export async function migrate(deps: Dependencies, argv: readonly string[]): Promise<number> {
  // Names and values from the resources may contain terminal control characters.
  const tell = (lines: readonly string[]): void =>
    deps.warn(lines.map((line) => `${line.replace(/\p{Cc}/gu, "?")}\n`).join(""));
  try {
    const options = commandLine(deps).parse(argv, { from: "user" }).opts<Options>();
    const flags = (["kubeconfig", "context"] as const).flatMap((name) =>
      options[name] ? `--${name}=${options[name]}` : [],
    );
    const kubectl = deps.kubectl ?? kubectlWith(flags);
    if (options.wait) {
      const { done, waiting, others } = await waitForMove(deps.clock, kubectl, options.timeout * 1_000);
      const total = `Ananta has the addresses of ${done} of ${done + waiting.length} Services.`;
      tell([...waiting, ...others.map((key) => `${key} is not of Ananta's class, and needs its load balancer`), total]);
      return waiting.length === 0 ? EXIT.ok : EXIT.findings;
    }
    const documents = options.file
      ? (await Promise.all(options.file.map(readFile))).flat()
      : await readCluster(kubectl);
    const move = checkMove(documents, options.from);
    // Helm reads YAML 1.1, in which 65000:10 is a number and "on" is true.
    deps.print(stringify(move.values, { version: "1.1", aliasDuplicateObjects: false }));
    tell(reportLines(move));
    return isClean(move) ? EXIT.ok : EXIT.findings;
  } catch (caught) {
    if (caught instanceof CommanderError) return caught.exitCode === 0 ? EXIT.ok : EXIT.usage;
    tell([`error: ${AnantaError.from(caught).message}`]);
    return EXIT.failed;
  }
}
