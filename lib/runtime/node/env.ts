/** The real environment: clock, network, disk and log of this machine. */
import { randomBytes } from "node:crypto";
import type { DestinationStream } from "pino";
import { createRandom } from "../../core/random.js";
import type { Env, Log } from "../env.js";
import { nodeClock } from "./clock.js";
import { createNodeDatagrams } from "./datagrams.js";
import { createNodeDisk } from "./disk.js";
import { rememberedEpoch, rememberLevel, rememberManagers } from "../../identity/server-folder.js";
import { GrpcNetwork } from "../../rpc/grpc-network.js";
import { createNodeServices } from "./services.js";
import { createNodeLog, type LogLevel } from "./log.js";
import { trustEvents } from "../../tls/trust-events.js";
import { openTls, type TlsOptions } from "../../tls/certificate-store.js";
import { mayListenBeyondLoopback, type TlsSettings } from "../../tls/settings.js";

export { nodeClock };

export interface NodeEnvOptions {
  /** Name of the process on every log line, for example "manager-1". */
  readonly name?: string;
  /** Base folder for relative paths of `disk`. Default: the current folder. */
  readonly dataFolder?: string;
  readonly logLevel?: LogLevel;
  /** File or stream for log lines. Default: stdout. */
  readonly logTo?: string | DestinationStream;
  /** Seed that repeats the random choices of an earlier run. Default: random. */
  readonly seed?: number;
  /** Allows listening beyond loopback without TLS. */
  readonly insecure?: boolean;
  /** Settings of TLS. Default: plain text only. */
  readonly tls?: TlsSettings;
}

export interface NodeEnv extends Env {
  /** Null: plain text only. */
  readonly tls: TlsOptions | null;
}

/** Throws INVALID_ARGUMENT for certificates that cannot be used. */
export function createNodeEnv(options: NodeEnvOptions = {}): NodeEnv {
  const tls = options.tls ?? { tls: "off" };
  const insecure = mayListenBeyondLoopback({ insecure: options.insecure ?? false, tls: tls.tls });
  const log = createNodeLog({
    ...(options.name === undefined ? {} : { name: options.name }),
    level: options.logLevel ?? "info",
    ...(options.logTo === undefined ? {} : { to: options.logTo }),
  });
  const seed = options.seed ?? randomBytes(4).readUInt32LE();
  if (insecure && tls.tls !== "required") log.warn("listening beyond loopback is allowed without TLS");
  const secured = openTls(tls, nodeClock, log);
  return {
    clock: nodeClock,
    random: createRandom(seed),
    entropy: (byteCount) => new Uint8Array(randomBytes(byteCount)),
    network: new GrpcNetwork({ clock: nodeClock, log, insecure, tls: secured }),
    datagrams: createNodeDatagrams(insecure, log),
    services: createNodeServices(),
    disk: createNodeDisk(options.dataFolder ?? "", log),
    log,
    tls: secured,
    certificateExpiresAtMs: () => secured?.store.current.expiresAtMs ?? 0,
    certificateLifetimeMs: () => secured?.store.current.lifetimeMs ?? 0,
    cpuMs: () => {
      const { user, system } = process.cpuUsage();
      return Math.round((user + system) / 1_000);
    },
    ...(tls.serverFolder === undefined
      ? {}
      : {
          rememberManagers: inOrder(tls.serverFolder, rememberManagers, log),
          rememberLevel: inOrder(tls.serverFolder, rememberLevel, log),
          announceCa: (certificate) => void trustEvents.emit("announced", certificate),
          rememberedEpoch: rememberedEpoch(tls.serverFolder),
        }),
  };
}

/** Returns a function that serializes the writes, so that an older value never overwrites a newer one. */
function inOrder<Value>(folder: string, write: (folder: string, value: Value) => Promise<void>, log: Log) {
  let written = Promise.resolve();
  return (value: Value): void => {
    written = written
      .then(() => write(folder, value))
      .catch((caught: unknown) =>
        log.warn("the Managers cannot be remembered", { problem: (caught as Error).message }),
      );
  };
}
