/** Context of one run of the program: what all commands share, and how the run ends. */
import type { Command } from "commander";
import { AnantaError } from "../lib/core/errors.js";
import { Client } from "../lib/client/client.js";
import {
  type ConnectionOptions,
  DEFAULT_ENDPOINTS,
  DEFAULT_TIMEOUT,
  endpointsOf,
  tlsSettingsOf,
} from "./connection.js";
import type { Network } from "../lib/runtime/env.js";
import { EXIT, type ExitCode, ReportedError, UsageError, exitCodeOf } from "./terminal/exit-codes.js";
import { parseDuration } from "./terminal/durations.js";
import { createProgress, type Progress } from "./terminal/progress.js";
import type { SecuredNetwork, Shell } from "./terminal/shell.js";
import { painter } from "./terminal/style.js";
import { type Paint, type Cell, createTable, renderFields } from "./terminal/table.js";

interface ActionOptions {
  readonly isChange?: boolean;
}

type Run<Arguments extends unknown[]> = (context: Context, ...given: Arguments) => Promise<ExitCode>;

export class Context {
  readonly shell: Shell;
  readonly paint: Paint;
  readonly progress: Progress;
  #client: Client | null = null;
  #secured: SecuredNetwork | null = null;
  /** True for a command that changes something. Then an unknown outcome has its own exit code. */
  #isChange = false;
  /** False if no option, variable or joined server names the Managers. */
  #hasEndpoints = true;
  exitCode: ExitCode = EXIT.ok;
  /** Advice after an unknown outcome. A command replaces it if a second run would do something else. */
  retryAdvice = "Look with `ananta get`, or do it again: that is harmless.";

  /** Runs another command line with this shell, and resolves with all that it prints. */
  readonly outputOf: (words: readonly string[]) => Promise<string>;

  constructor(shell: Shell, outputOf: (words: readonly string[]) => Promise<string>) {
    this.shell = shell;
    this.outputOf = outputOf;
    this.paint = painter(shell, shell.out);
    this.progress = createProgress(shell);
  }

  /** Client for the global options; one per run. */
  client(command: Command): Client {
    if (this.#client !== null) return this.#client;
    const options = command.optsWithGlobals<ConnectionOptions>();
    const { variables, env } = this.shell;
    const endpoints = endpointsOf(options, variables, () => {
      const joined = this.shell.joinedServer?.() ?? null;
      if (joined?.warning) this.warn(joined.warning);
      return joined;
    });
    const network = this.#network(options);
    this.#hasEndpoints = endpoints !== DEFAULT_ENDPOINTS;
    this.#client = new Client({
      env: { clock: env.clock, entropy: env.entropy, network },
      endpoints,
      timeoutMs: parseDuration(options.timeout ?? (variables["ANANTA_TIMEOUT"] || DEFAULT_TIMEOUT), "--timeout"),
      trying: (state) => {
        if (state === null) {
          this.progress.clear();
          return;
        }
        const reason = state.lastError === null ? "" : ` (${firstSentence(state.lastError.message)})`;
        this.progress.show(`asking ${state.endpoint}${reason}`);
      },
    });
    return this.#client;
  }

  /** Makes the tenant of the caller's certificate the default of the command's option --tenant. */
  useOwnTenant(command: Command): void {
    if (!command.options.some(({ long }) => long === "--tenant")) return;
    if (command.getOptionValueSource("tenant") === "cli") return;
    try {
      const tls = tlsSettingsOf(command.optsWithGlobals<ConnectionOptions>(), this.shell.variables);
      if (tls.tls !== "off") this.#secured = this.shell.secured(tls);
    } catch {
      return; // `client()` reports the error, if the command needs a client
    }
    if (this.#secured?.tenant) command.setOptionValueWithSource("tenant", this.#secured.tenant, "default");
  }

  #network(options: ConnectionOptions): Network {
    const tls = tlsSettingsOf(options, this.shell.variables, this.shell.joinedServer);
    if (tls.tls === "off") return this.shell.env.network;
    const { network, warnings } = (this.#secured ??= this.shell.secured(tls));
    for (const warning of warnings) this.warn(warning);
    return network;
  }

  /** Writes data for the user to standard output. */
  print(text: string): void {
    this.progress.clear();
    this.shell.out.write(text);
  }

  /** Renders a table for standard output. */
  table(header: readonly string[], rows: readonly (readonly Cell[])[]): string {
    return createTable(header, this.paint).render(rows);
  }

  printTable(header: readonly string[], rows: readonly (readonly Cell[])[]): void {
    this.print(this.table(header, rows));
  }

  /** Renders lines such as "Name:   web" for standard output. */
  fields(fields: readonly (readonly [string, Cell])[]): string {
    return renderFields(fields, this.paint);
  }

  /** Writes a message to standard error. */
  notify(line: string): void {
    this.progress.clear();
    this.shell.err.write(`${line}\n`);
  }

  warn(line: string): void {
    this.notify(`${this.paintError("warning:")} ${line}`);
  }

  /** Prints the problems and a last line that sums them up. Returns the error that ends the command. */
  refusal(problems: readonly string[], summary: string): ReportedError {
    for (const line of problems) this.notify(line);
    this.notify(`${this.paintError("error:")} ${summary}`);
    return new ReportedError(EXIT.refused);
  }

  /** Wraps the action of a command: any error becomes an exit code and at most one message. */
  action<Arguments extends unknown[]>(
    run: (...given: Arguments) => Promise<ExitCode>,
    options: ActionOptions = {},
  ): (...given: Arguments) => Promise<void> {
    return async (...given) => {
      this.#isChange = options.isChange === true;
      try {
        this.exitCode = await run(...given);
      } catch (caught) {
        this.exitCode = this.#fail(caught);
      } finally {
        this.progress.clear();
        this.#client?.close();
      }
    };
  }

  /** Returns the action that calls `run` with the operands, the options and the command. */
  runsWithOptions<Arguments extends unknown[]>(run: Run<Arguments>, options?: ActionOptions) {
    return this.action((...given: Arguments) => run(this, ...given), options);
  }

  /** Returns the action that calls `run` with the operands and the command, from which it reads any options. */
  runs<Arguments extends [...unknown[], Command]>(run: Run<Arguments>, options?: ActionOptions) {
    return this.action((...given: unknown[]) => run(this, ...(given.toSpliced(-2, 1) as Arguments)), options);
  }

  #fail(caught: unknown): ExitCode {
    if (caught instanceof ReportedError) return caught.exitCode;
    const label = this.paintError("error:");
    if (caught instanceof UsageError) {
      this.notify(`${label} ${caught.message}`);
      return EXIT.usage;
    }
    if (!(caught instanceof AnantaError)) {
      this.notify(caught instanceof Error ? (caught.stack ?? caught.message) : String(caught)); // a defect in Ananta
      return this.#isChange ? EXIT.outcomeUnknown : EXIT.refused;
    }
    const exitCode = exitCodeOf(caught, this.#isChange);
    const unknown = exitCode === EXIT.outcomeUnknown ? "outcome unknown: " : "";
    const hasNoReplica = caught.facts["noReplica"] === true && this.#client !== null; // `join` ignores --endpoints
    const hint = hasNoReplica ? " (--endpoints or ANANTA_ENDPOINTS name others)" : "";
    this.notify(`${label} ${unknown}${caught.message}${hint} (${caught.code})`);
    if (hasNoReplica && !this.#hasEndpoints)
      this.notify(
        "To set this server up, run `ananta init` or `ananta join`. In the sources, `npm start` runs a site.",
      );
    if (exitCode === EXIT.outcomeUnknown) this.notify(`The change may or may not have been made. ${this.retryAdvice}`);
    return exitCode;
  }

  paintError(text: string): string {
    return painter(this.shell, this.shell.err)("bad", text);
  }
}

const firstSentence = (text: string): string => text.split(/[;\n]/, 1)[0] ?? "";
