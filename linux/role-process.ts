/**
 * Common start of MUX and Host Agent, before their component exists: the options `--check` and `--remove`, the
 * settings, and the server's interface.
 */
import { createNodeEnv, type NodeEnv } from "../runtime/node/env.js";
import type { LogLevel } from "../runtime/node/log.js";
import { mayListenBeyondLoopback, type TlsSettings } from "../runtime/node/tls/settings.js";
import { settingsWords } from "./check/command.js";
import { loadServerProcess, type ServerProcess } from "./load.js";
import type { Removal } from "./removal.js";
import type { ServerPlace, ServerUse } from "./server-process.js";

interface RoleSettings extends TlsSettings {
  readonly io: { readonly kind: string };
  readonly insecure: boolean;
  readonly logLevel: LogLevel;
}

export interface Role<Settings extends RoleSettings, Config extends { readonly name: string }> {
  /** Name of the program: "ananta-mux". */
  readonly name: string;
  /** Reads the settings from command-line arguments, environment and file. */
  readonly read: (words: readonly string[]) => Settings;
  /** Completes the settings with values of the system. `server` is null with `io.kind: fabric`. */
  readonly resolve: (settings: Settings, server: ServerProcess | null) => Config;
  /** Returns the parts of the server that the process uses; null: it uses the built-in fabric. */
  readonly useOf: (config: Config) => ServerUse | null;
  /** Returns what this role may have created on a server. */
  readonly removals: (server: ServerProcess) => readonly Removal[];
}

export interface RoleProcess<Config> {
  readonly env: NodeEnv;
  readonly config: Config;
  readonly mayListenBeyondLoopback: boolean;
  readonly place: ServerPlace;
  /** Reads the settings again. Throws INVALID_ARGUMENT or FAILED_PRECONDITION if they cannot be used. */
  readonly reread: () => Config;
  /** As `reread`, with the settings of the start and the present values of the system. */
  readonly resolveAgain: () => Config;
}

const NO_PLACE: ServerPlace = { ready: () => [], leave: () => undefined };

/**
 * Resolves when the component can be created. With `--check` or `--remove` it runs the command and ends the process.
 */
export async function startRole<Settings extends RoleSettings, Config extends { readonly name: string }>(
  role: Role<Settings, Config>,
): Promise<RoleProcess<Config>> {
  const { name, read, resolve, useOf, removals } = role;
  const use = (words: readonly string[], server: ServerProcess | null): ServerUse | null =>
    useOf(resolve(read(words), server));
  const words = await settingsWords(process.argv.slice(2), { name, removals, use });
  const settings = read(words);
  const { insecure, logLevel } = settings;
  const server = settings.io.kind === "fabric" ? null : await loadServerProcess();
  const config = resolve(settings, server);
  const env = createNodeEnv({ name: config.name, logLevel, insecure, tls: settings });
  const used = useOf(config);
  const place = used === null ? undefined : await server?.occupyServer(name, used, env.log);
  return {
    env,
    config,
    mayListenBeyondLoopback: mayListenBeyondLoopback(settings),
    place: place ?? NO_PLACE,
    reread: () => resolve(read(words), server),
    resolveAgain: () => resolve(settings, server),
  };
}
