/**
 * The certificates in use. They are reloaded when a file changes; open connections are not affected. Unusable files,
 * such as half-written ones, are logged and ignored.
 */
import { readFileSync, statSync } from "node:fs";
import { readFile, stat } from "node:fs/promises";
import { AnantaError } from "../core/errors.js";
import { decodeFileText } from "../core/file-text.js";
import { identityUri } from "../core/identity.js";
import type { Clock, Log } from "../runtime/env.js";
import { type Certificates, type CertificateTexts, isoTime, parseCertificates } from "./certificates.js";
import { type CertificatePaths, certificatePaths, type TlsMode, type TlsSettings } from "./settings.js";

/** Interval in ms for checking whether the files have changed. */
const CHECK_MS = 2_000;

/** Permission of a file that lets every user of the machine read it. */
const READABLE_BY_ALL = 0o004;

interface FileStatus {
  readonly ino: number;
  readonly size: number;
  readonly mtimeMs: number;
  readonly ctimeMs: number;
  readonly mode: number;
}

export class CertificateStore {
  readonly #paths: CertificatePaths;
  readonly #clock: Clock;
  readonly #log: Log;
  #current: Certificates;
  #warnings: readonly string[] = [];
  /** Inodes, sizes and times of the files when they were last read. */
  #version: string;
  /** Last problem that was reported; "": none. */
  #problem = "";
  #interval: NodeJS.Timeout | null = null;

  /** Reads the files. Throws INVALID_ARGUMENT if they cannot be used. */
  constructor(paths: CertificatePaths, clock: Clock, log: Log) {
    this.#paths = paths;
    this.#clock = clock;
    this.#log = log;
    const statuses = attempt(() => inOrder(paths).map((path) => statSync(path)));
    const [certificate = "", key = "", caBundle = ""] = attempt(() =>
      inOrder(paths).map((path) => decodeFileText(readFileSync(path))),
    );
    this.#version = versionOf(statuses);
    this.#current = this.#parse({ certificate, key, caBundle }, statuses);
  }

  get current(): Certificates {
    return this.#current;
  }

  /** Problems that do not prevent the use of the current files. They are also in the log. */
  get warnings(): readonly string[] {
    return this.#warnings;
  }

  /** Polls the files for changes, without keeping the process alive. */
  watch(): this {
    this.#interval ??= setInterval(() => void this.refresh(), CHECK_MS).unref();
    return this;
  }

  stop(): void {
    if (this.#interval !== null) clearInterval(this.#interval);
    this.#interval = null;
  }

  /** Reads the files again if they have changed. Never rejects. */
  async refresh(): Promise<void> {
    try {
      // Stat before reading, so that the next check detects a change made in between.
      const statuses = await Promise.all(inOrder(this.#paths).map((path) => stat(path)));
      const version = versionOf(statuses);
      if (version === this.#version) {
        this.#problem = "";
        return;
      }
      const [certificate = "", key = "", caBundle = ""] = await Promise.all(
        inOrder(this.#paths).map((path) => readFile(path).then(decodeFileText)),
      );
      this.#current = this.#parse({ certificate, key, caBundle }, statuses);
      this.#version = version;
      this.#problem = "";
      this.#log.info("certificates were read again", {
        identity: identityUri(this.#current.identity),
        expires: isoTime(this.#current.expiresAtMs),
      });
    } catch (caught) {
      const problem = readable(caught).message;
      if (problem !== this.#problem) this.#log.warn("new certificates cannot be used; the old ones stay", { problem });
      this.#problem = problem;
    }
  }

  #parse(texts: CertificateTexts, [, keyStatus]: readonly FileStatus[]): Certificates {
    const { key } = this.#paths;
    const certificates = parseCertificates(this.#paths, texts, this.#clock.wallMs());
    const isOpen = ((keyStatus?.mode ?? 0) & READABLE_BY_ALL) !== 0;
    this.#warnings = [
      ...certificates.warnings,
      ...(isOpen ? [`all users of this machine can read the private key in ${key}; run chmod 600 ${key}`] : []),
    ];
    for (const problem of this.#warnings) this.#log.warn("certificates have a problem", { problem });
    return certificates;
  }
}

/** Mode and certificates of a process that speaks TLS. */
export interface TlsOptions {
  readonly mode: Exclude<TlsMode, "off">;
  readonly store: CertificateStore;
  /** Numbers of open connections that the servers of this process have accepted. */
  readonly accepted: { encrypted: number; plain: number };
}

/** Reads the certificates and follows their changes. Null with `tls: off`. Throws INVALID_ARGUMENT like the store. */
export function openTls(settings: TlsSettings, clock: Clock, log: Log): TlsOptions | null {
  const paths = certificatePaths(settings);
  if (paths === null || settings.tls === "off") return null;
  return {
    mode: settings.tls,
    store: new CertificateStore(paths, clock, log).watch(),
    accepted: { encrypted: 0, plain: 0 },
  };
}

const inOrder = ({ certificate, key, caBundle }: CertificatePaths): readonly string[] => [certificate, key, caBundle];

const versionOf = (statuses: readonly FileStatus[]): string =>
  statuses.map(({ ino, size, mtimeMs, ctimeMs }) => `${ino}:${size}:${mtimeMs}:${ctimeMs}`).join();

function attempt<T>(read: () => T): T {
  try {
    return read();
  } catch (caught) {
    throw readable(caught);
  }
}

function readable(caught: unknown): AnantaError {
  if (caught instanceof AnantaError) return caught;
  const { code, path, message } = caught as NodeJS.ErrnoException; // thrown by node:fs
  const problem =
    code === "ENOENT" && path !== undefined
      ? `${path} does not exist; ananta certs makes it, and the setting certificates names its folder`
      : `cannot read a certificate: ${message}`;
  return new AnantaError("INVALID_ARGUMENT", problem, {}, { cause: caught });
}
