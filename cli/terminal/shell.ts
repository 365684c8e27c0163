/** The commands' access to files, terminal and environment. `main.ts` implements it; tests use fakes. */
import type { Env, Network } from "../../lib/runtime/env.js";
import type { Visitor } from "../../sandbox/visitor.js";
import type { ServiceClient } from "../../lib/runtime/service-client.js";
import type { TlsSettings } from "../../lib/tls/settings.js";

/** Reason of `Shell.interrupted` when output can no longer be written, such as after `ananta get vips -w | head`. */
export const OUTPUT_LOST = "output lost";

export interface Shell {
  readonly env: Pick<Env, "clock" | "entropy" | "network" | "disk">;
  /** Network with the certificates of the caller. Throws INVALID_ARGUMENT if they cannot be used. */
  secured(tls: TlsSettings): SecuredNetwork;
  /** Returns null unless this machine has joined a site. */
  readonly joinedServer?: () => JoinedServer | null;
  /** Test traffic to services. */
  readonly services: ServiceClient;
  /** Joins the simulated network of `npm start` as a client. `portBase`: the first port of that network. */
  joinNetwork(portBase: number): Promise<Visitor>;
  /** Environment variables. */
  readonly variables: Readonly<Record<string, string | undefined>>;
  /** Standard output, for data only. */
  readonly out: Terminal;
  /** Standard error, for errors, warnings and progress. */
  readonly err: Terminal;
  readonly files: Files;
  /** Opens the text in the user's editor, as a file of this name. Resolves when the editor has ended. */
  edit(name: string, text: string): Promise<Draft>;
  /** Asks a yes/no question. Ctrl-C and Ctrl-D abort `interrupted`. Absent if the session is not interactive. */
  readonly confirm?: ((question: string) => Promise<boolean>) | undefined;
  /** Aborted by Ctrl-C, or with the reason `OUTPUT_LOST`. */
  readonly interrupted: AbortSignal;
  readonly version: string;
  /** Turns this process into the launcher of a whole site, which ends the process. */
  startSite(args: readonly string[]): Promise<never>;
}

export interface JoinedServer {
  /** API addresses of the site's Managers. */
  readonly endpoints: readonly string[];
  /** Warning that the server no longer has the IP address with which it joined. */
  readonly warning?: string | null;
  /** Throws FAILED_PRECONDITION if the server has no operator's identity. */
  operator(): TlsSettings;
}

/** An edited file. It stays until it is discarded. */
export interface Draft {
  readonly path: string;
  discard(): Promise<void>;
}

export interface SecuredNetwork {
  readonly network: Network;
  /** Tenant of the certificate, if it is that of a tenant's operator. */
  readonly tenant?: string | null | undefined;
  /** Problems of the certificates that do not prevent their use. */
  readonly warnings: readonly string[];
}

export interface Terminal {
  write(text: string): void;
  readonly isTty: boolean;
  /** Present width in characters. Undefined or 0: unknown. */
  readonly columns?: number | undefined;
  /** Current height in lines. Undefined or 0: unknown. */
  readonly rows?: number | undefined;
}

export interface Files {
  /** Reads a file; "-" is standard input. Rejects when it cannot be read. */
  read(path: string): Promise<string>;
  /** Sorted paths of the manifests in a folder; null when `path` is not a folder. */
  manifestsIn(path: string): Promise<readonly string[] | null>;
  /** Replaces a file as a whole, and makes missing folders. */
  write(path: string, text: string): Promise<void>;
  /** Removes a file, and any parent folders that become empty. */
  remove(path: string): Promise<void>;
}
