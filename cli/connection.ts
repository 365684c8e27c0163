/** Connection settings for the Managers. Precedence: flag, environment, credential or joined server, default. */
import { Command, Option } from "commander";
import { isEndpoint } from "../lib/client/endpoints.js";
import { given as onlyGiven } from "../lib/core/present.js";
import { readCredential } from "../lib/tls/credential-file.js";
import { clientTls, type ClientTlsSettings, TLS_MODES, type TlsMode, type TlsSettings } from "../lib/tls/settings.js";
import { environmentName } from "../lib/settings/settings.js";
import { UsageError } from "./terminal/exit-codes.js";
import type { Shell } from "./terminal/shell.js";

/** Addresses of an embedded cluster of five replicas. */
export const DEFAULT_ENDPOINTS = [7401, 7402, 7403, 7404, 7405].map((port) => `127.0.0.1:${port}`);
export const DEFAULT_TIMEOUT = "10s";

export interface ConnectionOptions extends ClientTlsSettings {
  readonly endpoints?: string;
  readonly timeout?: string;
  readonly credential?: string;
}

type Variables = Shell["variables"];
type Joined = Shell["joinedServer"];

export function addConnectionOptions(program: Command): Command {
  return program
    .option("--endpoints <list>", `Manager replicas, "host:port,..." (ANANTA_ENDPOINTS; default ${endpointsText()})`)
    .option("--timeout <span>", `longest time for one request (ANANTA_TIMEOUT; default ${DEFAULT_TIMEOUT})`)
    .option(
      "--credential <file>",
      "file from `ananta credential create`, with Managers and certificates (ANANTA_CREDENTIAL)",
    )
    .option("--certificates <folder>", "folder with node.crt, node.key and ca.crt (ANANTA_CERTIFICATES)")
    .addOption(
      new Option("--tls <mode>", "encryption (ANANTA_TLS; default required with certificates, else off)").choices(
        TLS_MODES,
      ),
    )
    .option("--certificate-file <path>", "other place of node.crt (ANANTA_CERTIFICATE_FILE)")
    .option("--key-file <path>", "other place of node.key (ANANTA_KEY_FILE)")
    .option("--ca-file <path>", "other place of ca.crt (ANANTA_CA_FILE)");
}

/** Options with which another command reaches the same Managers as the same caller. */
export function connectionWords(options: ConnectionOptions): readonly string[] {
  return addConnectionOptions(new Command()).options.flatMap((option) => {
    const value = options[option.attributeName() as keyof ConnectionOptions];
    return value === undefined ? [] : [`--${option.name()}`, value];
  });
}

/** Returns the TLS settings from options, environment and joined server. Throws `UsageError` for an unknown mode. */
export function tlsSettingsOf(options: ConnectionOptions, variables: Variables, joinedServer?: Joined): TlsSettings {
  // `--credential` overrides all TLS environment variables.
  const inherited = options.credential === undefined ? variables : {};
  const value = (key: keyof ClientTlsSettings): string | undefined =>
    options[key] ?? (inherited[environmentName(key)] || undefined);
  const tls = value("tls");
  if (tls !== undefined && !isTlsMode(tls))
    throw new UsageError(`ANANTA_TLS: "${tls}" is not a mode; use ${TLS_MODES.join(", ")}`);
  const given = {
    tls,
    certificates: value("certificates"),
    certificateFile: value("certificateFile"),
    keyFile: value("keyFile"),
    caFile: value("caFile"),
  };
  const credential = credentialOf(options, variables);
  if (credential !== null && given.certificates === undefined) return { ...credential, ...onlyGiven(given) };
  const isUnset = Object.values(given).every((one) => one === undefined);
  return (isUnset ? joinedServer?.()?.operator() : undefined) ?? clientTls(given);
}

export function endpointsOf(
  options: ConnectionOptions,
  variables: Variables,
  joinedServer?: Joined,
): readonly string[] {
  const text = options.endpoints ?? variables["ANANTA_ENDPOINTS"];
  return (text ? undefined : (credentialOf(options, variables) ?? joinedServer?.())?.endpoints) ?? parseEndpoints(text);
}

function credentialOf(options: ConnectionOptions, variables: Variables) {
  const path = options.credential ?? (variables["ANANTA_CREDENTIAL"] || undefined);
  if (path === undefined) return null;
  const credential = readCredential(path);
  return { ...credential, endpoints: parseEndpoints(credential.endpoints.join()) };
}

const isTlsMode = (text: string): text is TlsMode => (TLS_MODES as readonly string[]).includes(text);

export function parseEndpoints(text: string | undefined): readonly string[] {
  if (text === undefined || text === "") return DEFAULT_ENDPOINTS;
  const endpoints = text.split(",").map((endpoint) => endpoint.trim());
  const wrong = endpoints.find((endpoint) => !isEndpoint(endpoint));
  if (wrong !== undefined) {
    throw new UsageError(
      `--endpoints: "${wrong}" is not host:port; write for example ${DEFAULT_ENDPOINTS.slice(0, 2).join(",")}`,
    );
  }
  return [...new Set(endpoints)];
}

/** Text such as "127.0.0.1:7401 to 7405". */
function endpointsText(): string {
  const last = DEFAULT_ENDPOINTS.at(-1) ?? "";
  return `${DEFAULT_ENDPOINTS[0] ?? ""} to ${last.slice(last.indexOf(":") + 1)}`;
}
