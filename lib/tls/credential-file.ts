/**
 * A credential: one file with everything that a client needs. It is PEM with leading text (RFC 7468 §5.2), so curl and
 * other tools accept it as their certificate, key and CA file:
 *
 *     Identity: operator/anna
 *     Endpoints: 10.0.0.11:7400,10.0.0.12:7400
 *     PEM blocks: the client's certificate, the CA's certificate, the client's key
 */
import { readFileSync } from "node:fs";
import { AnantaError } from "../core/errors.js";
import { decodeFileText } from "../core/file-text.js";

interface CredentialParts {
  readonly identity: string;
  readonly endpoints: readonly string[];
  readonly certificate: string;
  readonly authority: string;
  readonly key: string;
}

export const credentialText = ({ identity, endpoints, certificate, authority, key }: CredentialParts): string =>
  `Identity: ${identity}\nEndpoints: ${endpoints.join(",")}\n${certificate}${authority}${key}`;

/** Returns the options for `connect`. Throws INVALID_ARGUMENT if the file is no credential. */
export function readCredential(path: string) {
  const endpoints = /^Endpoints:[ \t]*(\S.*)$/m
    .exec(textOf(path))?.[1]
    ?.split(/[\s,]+/)
    .filter(Boolean);
  if (endpoints === undefined)
    throw new AnantaError(
      "INVALID_ARGUMENT",
      `${path} has no line "Endpoints:"; ananta credential create makes such a file`,
    );
  return { endpoints, tls: "required", certificateFile: path, keyFile: path, caFile: path } as const;
}

function textOf(path: string): string {
  try {
    return decodeFileText(readFileSync(path));
  } catch (cause) {
    throw new AnantaError("INVALID_ARGUMENT", `cannot read ${path}: ${(cause as Error).message}`, { path }, { cause });
  }
}
