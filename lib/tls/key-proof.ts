/** Server keys, and the signatures that prove possession of a private key (`KeyProof` in servers.proto). */
import { createHash, createPublicKey, generateKeyPairSync, type KeyObject, sign, verify } from "node:crypto";

/** Purpose of a proof. `successor`: a CA's key signs the next CA's pin. `grant`: see `role-keys.ts`. */
export type ProofPurpose = "join" | "renew" | "leave" | "credential" | "successor" | "grant" | "separate";

export interface KeyProof {
  readonly publicKey: Uint8Array;
  readonly signature: Uint8Array;
}

const derOf = (key: KeyObject): Buffer => key.export({ type: "spki", format: "der" });
const sha256 = (data: string | Uint8Array): string => createHash("sha256").update(data).digest("hex");

/** The signed text includes purpose and pin, so a proof is valid for only one purpose at one site. */
const signedText = (purpose: ProofPurpose, pin: string): Buffer => Buffer.from(`ananta ${purpose} ${pin}`);

/** Encodes a public key as the Managers store it: SubjectPublicKeyInfo in base64. */
export const keyText = (publicKey: KeyObject): string => derOf(publicKey).toString("base64");

export const pinOf = (publicKey: KeyObject): string => sha256(derOf(publicKey)).slice(0, 32);

/** Decodes a public key that `keyText` encoded. */
export const keyOfText = (text: string): KeyObject =>
  createPublicKey({ key: Buffer.from(text, "base64"), type: "spki", format: "der" });

/** Generates a P-256 private key, as PEM. */
export const newKey = (): string =>
  generateKeyPairSync("ec", { namedCurve: "P-256" }).privateKey.export({ type: "pkcs8", format: "pem" });

export const secretHashOf = (secret: string): string => sha256(secret);

/** Signs a proof that the caller has `key`, a private key as PEM. */
export const proofOf = (key: string, purpose: ProofPurpose, pin: string): KeyProof => ({
  publicKey: derOf(createPublicKey(key)),
  signature: sign("sha256", signedText(purpose, pin), key),
});

/** Length of a P-256 SubjectPublicKeyInfo with an uncompressed point. Other forms would give a key several texts. */
const KEY_BYTES = 91;
const FULL_POINT = { at: 26, mark: 4 };

/** Verifies a proof and returns its public key as `keyText`; null: the proof is invalid. Never throws. */
export function provenKey({ publicKey, signature }: KeyProof, purpose: ProofPurpose, pin: string): string | null {
  if (publicKey.length !== KEY_BYTES || publicKey[FULL_POINT.at] !== FULL_POINT.mark) return null;
  try {
    const key = createPublicKey({ key: Buffer.from(publicKey), type: "spki", format: "der" });
    const isCurve = key.asymmetricKeyDetails?.namedCurve === "prime256v1";
    return isCurve && verify("sha256", signedText(purpose, pin), key, signature) ? keyText(key) : null;
  } catch {
    return null; // not a key
  }
}
