/**
 * Keys of a server's MUX and Host Agent (decision 175). Each is derived from the server's key, and does not reveal it.
 * A *grant* is a signature by the server's key that binds a derived key to a role. The role's certificate carries the
 * grant, so the Managers store nothing about derived keys, and revoking the server's key revokes them too.
 */
import { createECDH, createPrivateKey, createPublicKey, hkdfSync } from "node:crypto";
import { keyText, proofOf, provenKey } from "./key-proof.js";

/** Roles that get their own key, because they parse packets from untrusted sources. */
export const KEYED_ROLES = ["mux", "host"] as const;
export type KeyedRole = (typeof KEYED_ROLES)[number];

export const isKeyedRole = (role: string): role is KeyedRole => KEYED_ROLES.some((one) => one === role);

const SCALAR_BYTES = 32;
const textOf = (bytes: Uint8Array): string => Buffer.from(bytes).toString("base64url");

export interface RoleKey {
  /** PEM. */
  readonly key: string;
  /** Public key, encoded by `keyText`. */
  readonly publicKey: string;
  readonly grant: string;
}

/** Derives the key of a role from `serverKey`, the server's private key as PEM. */
export function roleKeyOf(serverKey: string, role: KeyedRole): RoleKey {
  const secret = Buffer.from(createPrivateKey(serverKey).export({ format: "jwk" }).d!, "base64url"); // set if private
  const scalar = Buffer.from(hkdfSync("sha256", secret, "", `ananta role key ${role}`, SCALAR_BYTES));
  scalar[0]! &= 0x7f; // below the order of the curve
  const curve = createECDH("prime256v1");
  curve.setPrivateKey(scalar);
  const point = curve.getPublicKey().subarray(1);
  const [x, y] = [textOf(point.subarray(0, SCALAR_BYTES)), textOf(point.subarray(SCALAR_BYTES))];
  const key = createPrivateKey({ format: "jwk", key: { kty: "EC", crv: "P-256", d: textOf(scalar), x, y } });
  const publicKey = keyText(createPublicKey(key));
  const proof = proofOf(serverKey, "grant", `${role} ${publicKey}`);
  const grant = `${textOf(proof.publicKey)}.${textOf(proof.signature)}`;
  return { key: key.export({ type: "pkcs8", format: "pem" }), publicKey, grant };
}

/** Returns the key of the server that has granted the role to `publicKey`; null: the grant is wrong. Never throws. */
export function grantorOf(grant: string, role: string, publicKey: string): string | null {
  const [, grantor, signature] = /^([\w-]{1,128})\.([\w-]{1,128})$/.exec(grant) ?? [];
  if (grantor === undefined || signature === undefined || !isKeyedRole(role)) return null;
  const proof = { publicKey: Buffer.from(grantor, "base64url"), signature: Buffer.from(signature, "base64url") };
  return provenKey(proof, "grant", `${role} ${publicKey}`);
}
