/** The health check of Redis and Valkey: AUTH if there is a login, and then PING, or INFO if a text is expected. */
import { type CheckOutcome, unasked } from "../../lib/core/http-check.js";
import type { Login } from "./logins.js";
import { RECEIVED_MAX } from "./tcp-attempt.js";

const command = (...words: readonly string[]): string =>
  `*${words.length}\r\n${words.map((word) => `$${Buffer.byteLength(word)}\r\n${word}\r\n`).join("")}`;

export function redisRequest(asksInfo: boolean, login?: Login): Uint8Array {
  const auth = login && command("AUTH", ...(login.user === undefined ? [] : [login.user]), login.password);
  return new TextEncoder().encode((auth ?? "") + command(asksInfo ? "INFO" : "PING"));
}

/** Returns the text of the last reply, as far as it fits into `RECEIVED_MAX`, or a failure. Null: more must arrive. */
export function redisReply(received: Uint8Array, hasLogin: boolean): string | CheckOutcome | null {
  const all = Buffer.from(received).toString("latin1");
  if (hasLogin && "+OK\r\n".startsWith(all)) return null;
  const isLoggedIn = hasLogin && all.startsWith("+OK\r\n");
  const text = all.slice(isLoggedIn ? "+OK\r\n".length : 0);
  if (!/^([-+$]|$)/.test(text)) return unasked("the answer is not that of Redis");
  const [head, kind, line = ""] = /^(.)(.*)\r\n/.exec(text) ?? [];
  if (head === undefined) return null;
  // Only the code is quoted: the rest of an error may repeat the password.
  const code = /^[A-Z]{1,16}\b/.exec(line)?.[0] ?? "an error";
  if (kind === "-") return unasked(`Redis answers ${code}${hasLogin && !isLoggedIn ? " to AUTH" : ""}`);
  if (kind === "+") return line;
  const needsMore = text.length - head.length < Number(line) && received.length < RECEIVED_MAX;
  return needsMore ? null : Buffer.from(text.slice(head.length), "latin1").toString();
}
