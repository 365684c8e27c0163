/**
 * The health check of MySQL and MariaDB. It completes the login, because a server blocks an address after 100 aborted
 * handshakes (`max_connect_errors`). A refused login does not count as one.
 *
 *     greeting --> login --> [another plugin --> its answer] --> [RSA key --> password] --> OK --> quit, or an error
 *
 * If no login is configured, the check passes whether the server accepts or refuses: both show that it runs.
 * Source: https://dev.mysql.com/doc/dev/mysql-server/latest/page_protocol_connection_phase.html
 */
import { createHash, publicEncrypt } from "node:crypto";
import { type CheckOutcome, unasked } from "../../lib/core/http-check.js";
import type { Login } from "./logins.js";

const DEFAULT_USER = "ananta";
const HEADER_BYTES = 4;
/** Maximum length of a login packet. The first bytes of a text protocol decode as a much greater length. */
const PACKET_BYTES_MAX = 4_096;
const SALT_BYTES = 20;

/** First bytes of the server's packets. */
const [OK, MORE, GREETING, OTHER_PLUGIN, ERROR] = [0, 1, 10, 0xfe, 0xff];
/** The client's capability flags: LONG_PASSWORD, PROTOCOL_41, SECURE_CONNECTION and PLUGIN_AUTH. */
const CAPABILITIES = 0x8_8201;
const UTF8 = 45;
const QUIT = 1;
const [NATIVE, SHA2] = ["mysql_native_password", "caching_sha2_password"];
/** Messages of caching_sha2_password. */
const [ASK_FOR_KEY, WAS_CACHED, NEEDS_PASSWORD] = [2, 3, 4];

/** Fixed texts for error codes, because the server's own messages contain addresses and numbers that vary. */
const ERRORS: Readonly<Record<number, string>> = {
  1040: "too many connections",
  1045: "access denied",
  1129: "it blocks this address; run FLUSH HOSTS",
  1130: "no account is for the address of health checks",
  1698: "access denied",
  3159: "it requires TLS",
};
const NOT_MYSQL = unasked("the answer is not that of MySQL");

const digest = (name: string, ...parts: readonly Uint8Array[]): Buffer =>
  createHash(name).update(Buffer.concat(parts)).digest();
const xor = (bytes: Uint8Array, key: Uint8Array): Uint8Array => bytes.map((byte, at) => byte ^ key[at % key.length]!);
const terminated = (text: string): Buffer => Buffer.from(`${text}\0`);
const textAt = (packet: Buffer, at: number): string => packet.toString("latin1", at).split("\0", 1)[0] ?? "";

function framed(sequence: number, payload: Uint8Array): Buffer {
  const header = Buffer.alloc(HEADER_BYTES, sequence);
  header.writeUIntLE(payload.length, 0, 3);
  return Buffer.concat([header, payload]);
}

export class MysqlLogin {
  readonly request = new Uint8Array(0);
  readonly #login: Login | undefined;
  #readBytes = 0;
  #plugin = "";
  #salt: Uint8Array = new Uint8Array(0);
  readonly #replies: Uint8Array[] = [];

  constructor(login?: Login) {
    this.#login = login;
  }

  judge(received: Uint8Array): CheckOutcome | null {
    for (;;) {
      const rest = Buffer.from(received.subarray(this.#readBytes));
      if (rest.length <= HEADER_BYTES) return null;
      const end = HEADER_BYTES + rest.readUIntLE(0, 3);
      if (end > PACKET_BYTES_MAX) return NOT_MYSQL;
      if (rest.length < end) return null;
      const next = this.#answer(rest.subarray(HEADER_BYTES, end));
      this.#readBytes += end;
      if (next instanceof Uint8Array) this.#replies.push(framed(rest[3]! + 1, next));
      else if (next !== null) return next;
    }
  }

  takeReply(): Uint8Array {
    return Buffer.concat(this.#replies.splice(0));
  }

  /** Returns the next packet to send, or the result. Null: wait for another packet from the server. */
  #answer(packet: Buffer): Uint8Array | CheckOutcome | null {
    const [kind, step] = packet;
    if (kind === ERROR && packet.length >= 3) return this.#refused(packet.readUInt16LE(1));
    if (this.#readBytes === 0) return kind === GREETING ? this.#greeted(packet) : NOT_MYSQL;
    if (kind === OK) {
      this.#replies.push(framed(0, Uint8Array.of(QUIT)));
      return { ok: true };
    }
    if (kind === OTHER_PLUGIN) {
      this.#plugin = textAt(packet, 1);
      this.#salt = packet.subarray(this.#plugin.length + 2).subarray(0, SALT_BYTES);
      return this.#proof();
    }
    if (kind !== MORE || this.#plugin !== SHA2) return new Uint8Array(0); // the server then refuses the login
    if (step === WAS_CACHED) return null;
    return step === NEEDS_PASSWORD ? Uint8Array.of(ASK_FOR_KEY) : this.#encrypted(packet.subarray(1));
  }

  #greeted(packet: Buffer): Uint8Array {
    const saltAt = textAt(packet, 1).length + 6; // after the version and the connection's id
    this.#salt = Buffer.concat([packet.subarray(saltAt, saltAt + 8), packet.subarray(saltAt + 27, saltAt + 39)]);
    this.#plugin = textAt(packet, saltAt + 40) === SHA2 ? SHA2 : NATIVE;
    const fixed = Buffer.alloc(32);
    fixed.writeUInt32LE(CAPABILITIES, 0);
    fixed.writeUInt32LE(PACKET_BYTES_MAX, 4);
    fixed[8] = UTF8;
    const [user, proof] = [this.#login?.user ?? DEFAULT_USER, this.#proof()];
    return Buffer.concat([fixed, terminated(user), Uint8Array.of(proof.length), proof, terminated(this.#plugin)]);
  }

  /** Returns the scrambled password. Empty without a password, and for unsupported authentication plugins. */
  #proof(): Uint8Array {
    const password = Buffer.from(this.#login?.password ?? "");
    if (password.length === 0 || ![NATIVE, SHA2].includes(this.#plugin)) return new Uint8Array(0);
    const hash = this.#plugin === NATIVE ? "sha1" : "sha256";
    const once = digest(hash, password);
    const twice = digest(hash, once);
    return xor(once, this.#plugin === NATIVE ? digest(hash, this.#salt, twice) : digest(hash, twice, this.#salt));
  }

  #encrypted(publicKey: Buffer): Uint8Array | CheckOutcome {
    try {
      return publicEncrypt(publicKey, xor(terminated(this.#login?.password ?? ""), this.#salt));
    } catch {
      return unasked("the password cannot be encrypted with the server's RSA key");
    }
  }

  #refused(code: number): CheckOutcome {
    if (this.#login === undefined) return { ok: true };
    return unasked([`MySQL error ${code}`, ERRORS[code] ?? []].flat().join(": "));
  }
}
