/** A secret that only the owner of one key can read: ephemeral ECDH on P-256, HKDF-SHA-256, and AES-256-GCM. */
import {
  createCipheriv,
  createDecipheriv,
  createPrivateKey,
  createPublicKey,
  diffieHellman,
  hkdfSync,
} from "node:crypto";
import { keyOfText, keyText, newKey } from "./key-proof.js";

const CIPHER = "aes-256-gcm";
const TAG = { authTagLength: 16 };
/** An all-zero nonce is safe, because each key encrypts only one message. */
const NONCE = new Uint8Array(12);

function sharedKey(own: string, other: string, ephemeral: string): Uint8Array {
  const secret = diffieHellman({ privateKey: createPrivateKey(own), publicKey: keyOfText(other) });
  return new Uint8Array(hkdfSync("sha256", secret, ephemeral, "ananta sealed", 32));
}

/** Encrypts `secret` for `recipient`, a public key as `keyText`. */
export function seal(secret: string, recipient: string): string {
  const key = newKey();
  const ephemeral = keyText(createPublicKey(key));
  const cipher = createCipheriv(CIPHER, sharedKey(key, recipient, ephemeral), NONCE, TAG);
  const bytes = Buffer.concat([cipher.update(secret), cipher.final()]);
  return [ephemeral, bytes.toString("base64"), cipher.getAuthTag().toString("base64")].join(".");
}

/** Decrypts with the recipient's private key, as PEM. Throws if the key is wrong or the text is damaged. */
export function unseal(sealed: string, key: string): string {
  const [ephemeral = "", bytes = "", tag = ""] = sealed.split(".");
  const decipher = createDecipheriv(CIPHER, sharedKey(key, ephemeral, ephemeral), NONCE, TAG);
  decipher.setAuthTag(Buffer.from(tag, "base64"));
  return decipher.update(bytes, "base64", "utf8") + decipher.final("utf8");
}
