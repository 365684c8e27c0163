/**
 * Settings and files of mutual TLS, the same for Managers, MUXes, Host Agents, `ananta` and `ananta/client`.
 *
 *     node.crt   certificateFile   PEM: own certificate, then intermediate CAs if there are any
 *     node.key   keyFile           PEM: its private key, not encrypted, readable by the process's user only (mode 0600)
 *     ca.crt     caFile            PEM: certificates of all trusted CAs, one or more
 *
 * The certificate has exactly one URI name, the SPIFFE ID of its owner (lib/core/identity.ts). It is used by clients
 * and servers: with an extended key usage, it needs both `clientAuth` and `serverAuth`. Host names are not compared.
 *
 * Files may change at any time, in any order. A process reads them again within `CHECK_MS`, and keeps the old ones in
 * use until the new ones fit together.
 */
import { join } from "node:path";
import { z } from "zod";
import { AnantaError } from "../core/errors.js";

export const TLS_MODES = ["off", "both", "required"] as const;
export type TlsMode = (typeof TLS_MODES)[number];

/** Schema parts for the settings of a process. */
export const tlsSettings = {
  /** [TLS](security.md). off: plain text. both: TLS, and plain text with peers that lack it. required: only TLS. */
  tls: z.enum(TLS_MODES).default("off"),
  /** Folder with the certificate `node.crt`, its key `node.key`, and the CAs `ca.crt`. */
  certificates: z.string().min(1).optional(),
  /** Path of the certificate. Default: `node.crt` in `certificates`. */
  certificateFile: z.string().min(1).optional(),
  /** Path of the certificate's key. Default: `node.key` in `certificates`. */
  keyFile: z.string().min(1).optional(),
  /** Path of the CAs. Default: `ca.crt` in `certificates`. */
  caFile: z.string().min(1).optional(),
  /**
   * Folder of a server that has [joined a site](security.md#servers-that-join). The process renews the certificates in
   * it, and remembers the Managers there. `ananta init` and `ananta join` set it.
   */
  serverFolder: z.string().min(1).optional(), // see ../enrolment/server-folder.ts
};

export type TlsSettings = Readonly<z.output<z.ZodObject<typeof tlsSettings>>>;

/**
 * True if a process may listen beyond loopback. With `tls: required`, gRPC is safe there; messages between MUXes are
 * signed, and the metrics and health endpoints are read-only.
 */
export const mayListenBeyondLoopback = ({ insecure, tls }: Pick<TlsSettings, "tls"> & { readonly insecure: boolean }) =>
  insecure || tls === "required";

export type ClientTlsSettings = Omit<TlsSettings, "tls" | "serverFolder"> & { readonly tls?: TlsMode | undefined };

/** Settings of a client, whose default for `tls` is `required` if it has certificates. */
export function clientTls(settings: ClientTlsSettings): TlsSettings {
  const { certificates, certificateFile } = settings;
  const hasCertificate = certificates !== undefined || certificateFile !== undefined;
  return { ...settings, tls: settings.tls ?? (hasCertificate ? "required" : "off") };
}

/** Names of the files in the folder `certificates`. */
export const CERTIFICATE_FILES = { certificate: "node.crt", key: "node.key", caBundle: "ca.crt" } as const;

/** Paths of the PEM files. */
export interface CertificatePaths {
  readonly certificate: string;
  readonly key: string;
  /** Certificates of the trusted CAs. */
  readonly caBundle: string;
}

/** Returns null with `tls: off`. Throws INVALID_ARGUMENT if a path is missing. */
export function certificatePaths(settings: TlsSettings): CertificatePaths | null {
  if (settings.serverFolder !== undefined && settings.tls !== "required")
    throw new AnantaError("INVALID_ARGUMENT", `serverFolder: needs tls: required, not ${settings.tls}`);
  if (settings.tls === "off") return null;
  const { certificates: folder, certificateFile, keyFile, caFile } = settings;
  const inFolder = (name: string): string | undefined => (folder === undefined ? undefined : join(folder, name));
  const certificate = certificateFile ?? inFolder(CERTIFICATE_FILES.certificate);
  const key = keyFile ?? inFolder(CERTIFICATE_FILES.key);
  const caBundle = caFile ?? inFolder(CERTIFICATE_FILES.caBundle);
  if (certificate !== undefined && key !== undefined && caBundle !== undefined) return { certificate, key, caBundle };
  throw new AnantaError(
    "INVALID_ARGUMENT",
    `tls: ${settings.tls} needs certificates; name their folder in the setting certificates, ` +
      "or the files in certificateFile, keyFile and caFile",
  );
}
