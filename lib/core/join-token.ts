/**
 * Text of a token with which a server joins a site, and the roles that it may grant:
 *
 *     3fa91c.<32 hex digits>.<32 hex digits>
 *     id     secret          pin of the site's CA
 */
import { AnantaError } from "./errors.js";

/** Roles that run a process. A token grants these unless it names others. */
export const SERVER_ROLES = ["manager", "mux", "host"] as const;
/** The role `operator` gives only an identity, for a program that manages the site. */
export const ALL_ROLES = [...SERVER_ROLES, "operator"] as const;
export type ServerRole = (typeof ALL_ROLES)[number];

export const isServerRole = (text: unknown): text is ServerRole => (ALL_ROLES as readonly unknown[]).includes(text);

export interface JoinToken {
  /** Name of the token in lists and messages. It is no secret. */
  readonly id: string;
  readonly secret: string;
  /** First 128 bits of the SHA-256 of the CA's public key. */
  readonly pin: string;
}

export const TOKEN_ID_BYTES = 3;
export const TOKEN_SECRET_BYTES = 16;

export const isTokenId = (text: string): boolean => /^[0-9a-f]{6}$/.test(text);

export const tokenText = ({ id, secret, pin }: JoinToken): string => `${id}.${secret}.${pin}`;

/** Throws INVALID_ARGUMENT. The message does not repeat the text, which may be most of a secret. */
export function parseToken(text: string): JoinToken {
  const [, id, secret, pin] = /^([0-9a-f]{6})\.([0-9a-f]{32})\.([0-9a-f]{32})$/.exec(text.trim()) ?? [];
  if (id !== undefined && secret !== undefined && pin !== undefined) return { id, secret, pin };
  throw new AnantaError(
    "INVALID_ARGUMENT",
    "the token is cut off or mistyped; copy all its 72 characters, or make a new one with: ananta token create",
  );
}

/** Returns the roles in their usual order, each once. Throws INVALID_ARGUMENT for another word. */
export function checkRoles(words: readonly string[]): readonly ServerRole[] {
  const wrong = words.find((word) => !isServerRole(word));
  if (wrong === undefined) return ALL_ROLES.filter((role) => words.includes(role));
  const message = `roles: "${wrong.slice(0, 64)}" is no role; use manager, mux, host or operator`;
  throw new AnantaError("INVALID_ARGUMENT", message);
}
