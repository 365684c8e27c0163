/** Keys of servers, and the signatures by which a server shows that it has its key (`KeyProof` in servers.proto). */
import { createHash, createPublicKey, generateKeyPairSync, type KeyObject, sign, verify } from "node:crypto";

/** `successor` is signed by the key of a CA, with the pin of the next one. `role-keys.ts` explains `grant`. */
export type ProofPurpose = "join" | "renew" | "leave" | "credential" | "successor" | "grant" | "separate";

export interface KeyProof {
  readonly publicKey: Uint8Array;
  readonly signature: Uint8Array;
}

const derOf = (key: KeyObject): Buffer => key.export({ type: "spki", format: "der" });
const sha256 = (data: string | Uint8Array): string => createHash("sha256").update(data).digest("hex");

/** A proof is good for one purpose at one site. */
const signedText = (purpose: ProofPurpose, pin: string): Buffer => Buffer.from(`ananta ${purpose} ${pin}`);

/** A public key as the state of the Managers has it. */
export const keyText = (publicKey: KeyObject): string => derOf(publicKey).toString("base64");

export const pinOf = (publicKey: KeyObject): string => sha256(derOf(publicKey)).slice(0, 32);

/** Returns the key of a `keyText`. */
export const keyOfText = (text: string): KeyObject =>
  createPublicKey({ key: Buffer.from(text, "base64"), type: "spki", format: "der" });

/** Returns a private key as PEM. */
export const newKey = (): string =>
  generateKeyPairSync("ec", { namedCurve: "P-256" }).privateKey.export({ type: "pkcs8", format: "pem" }).toString();

export const secretHashOf = (secret: string): string => sha256(secret);

/** `key` is a private key as PEM. */
export const proofOf = (key: string, purpose: ProofPurpose, pin: string): KeyProof => ({
  publicKey: derOf(createPublicKey(key)),
  signature: sign("sha256", signedText(purpose, pin), key),
});

/** Length of a SubjectPublicKeyInfo of P-256 with the point in full. Other forms would give one key several texts. */
const KEY_BYTES = 91;
const FULL_POINT = { at: 26, mark: 4 };

/** Returns the text of the key; null: the proof is wrong. Never throws. */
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
