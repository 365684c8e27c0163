/**
 * Common start of MUX and Host Agent, before their component exists: the options `--check` and `--remove`, the
 * settings, and the server's interface.
 */
import { AnantaError } from "../core/errors.js";
import { Renewal } from "../identity/renewal.js";
import { knownManagers } from "../identity/server-folder.js";
import { createNodeEnv, type NodeEnv } from "../runtime/node/env.js";
import type { LogLevel } from "../runtime/node/log.js";
import { mayListenBeyondLoopback, type TlsSettings } from "../tls/settings.js";
import { printFindings, printRemoval, serverCommand } from "./check/command.js";
import { loadServerProcess, type ServerProcess } from "./load.js";
import type { Removal } from "./removal.js";
import type { ServerPlace, ServerUse } from "./server-process.js";

interface RoleSettings extends TlsSettings {
  readonly io: { readonly kind: string };
  readonly managers: readonly string[];
  readonly insecure: boolean;
  readonly logLevel: LogLevel;
}

interface RoleConfig {
  readonly name: string;
  readonly opsAddress: string | null;
}

export interface Role<Settings extends RoleSettings, Config extends RoleConfig> {
  /** Name of the program: "ananta-mux". */
  readonly name: string;
  /** Reads the settings from command-line arguments, environment and file. */
  readonly read: (words: readonly string[]) => Settings;
  /** Completes the settings with values of the system. `server` is null with `io.kind: fabric`. */
  readonly resolve: (settings: Settings, server: ServerProcess | null) => Config;
  /** Returns the parts of the server that the process uses; null: it uses the built-in fabric. */
  readonly useOf: (config: Config) => ServerUse | null;
  /** See `IdleMemoryOptions`. */
  readonly heapBytesMax?: number;
  /** Returns what this role may have created on a server. */
  readonly removals: (server: ServerProcess) => readonly Removal[];
}

export interface RoleProcess<Config> {
  readonly env: NodeEnv;
  readonly config: Config;
  readonly mayListenBeyondLoopback: boolean;
  readonly place: ServerPlace;
  /** Undefined: the server has not joined a site. */
  readonly serverFolder: string | undefined;
  /** Reads the settings again. Throws INVALID_ARGUMENT or FAILED_PRECONDITION if they cannot be used. */
  readonly reread: () => Config;
  /** As `reread`, with the settings of the start and the present values of the system. */
  readonly resolveAgain: () => Config;
}

const NO_LOG = { write: (): void => undefined };
const NO_PLACE: ServerPlace = { leave: () => undefined };

/**
 * Resolves when the component can be created. With `--check` or `--remove` it runs the command and ends the process.
 */
export async function startRole<Settings extends RoleSettings, Config extends RoleConfig>(
  role: Role<Settings, Config>,
): Promise<RoleProcess<Config>> {
  const { name, read, resolve, useOf, removals } = role;
  const { kind, isJson, settings: words } = serverCommand(process.argv.slice(2));
  if (kind === "remove") {
    const server = await loadServerProcess();
    await server.checkStopped(name);
    process.exit(await printRemoval(removals(server), isJson));
  }
  const settings = withKnownManagers(read(words));
  const { insecure, logLevel } = settings;
  const mayListenBeyond = mayListenBeyondLoopback(settings);
  const server = settings.io.kind === "fabric" ? null : await loadServerProcess();
  /** The steps of a start that change nothing. They read the interface, passwords and certificates. */
  const prepare = (): { config: Config; env: NodeEnv; use: ServerUse | null } => {
    const config = resolve(settings, server);
    const log = kind === "check" ? { logTo: NO_LOG } : {};
    const env = createNodeEnv({ name: config.name, logLevel, insecure, tls: settings, ...log });
    return { config, env, use: useOf(config) };
  };
  if (kind === "check") {
    if (server === null)
      throw new AnantaError("INVALID_ARGUMENT", "--check: io.kind fabric uses no interface of this server");
    const findings = await server.inspectServer(name, () => {
      const { config, use } = prepare();
      // `use` is null only with the fabric, which was refused above.
      return { use: use!, opsAddress: config.opsAddress, mayListenBeyondLoopback: mayListenBeyond };
    });
    process.exit(printFindings(findings, isJson));
  }
  server?.saveMemory(role);
  const { config, env, use } = prepare();
  // Renew in the background: the process serves with its stored certificate meanwhile.
  if (settings.serverFolder !== undefined && env.tls !== null)
    void new Renewal(env, { folder: settings.serverFolder, store: env.tls.store }).run();
  const place = use === null ? undefined : await server?.occupyServer(name, use, env.log);
  return {
    env,
    config,
    mayListenBeyondLoopback: mayListenBeyond,
    place: place ?? NO_PLACE,
    serverFolder: settings.serverFolder,
    reread: () => resolve(read(words), server),
    resolveAgain: () => resolve(settings, server),
  };
}

/** Adds the Managers that have joined after this server. */
function withKnownManagers<Settings extends RoleSettings>(settings: Settings): Settings {
  const { serverFolder, managers } = settings;
  if (serverFolder === undefined) return settings;
  return { ...settings, managers: [...new Set([...knownManagers(serverFolder), ...managers])] };
}
