/**
 * Keys of servers that were removed from the site. A key is refused instead of a name or a serial number: the name may
 * come back with another key, and nobody has a list of the certificates that a key got.
 */
import type { Socket } from "node:net";

/** Time in ms that open connections have for their last answers, such as that to the removal itself. */
const LAST_ANSWERS_MS = 1_000;

export class RevokedKeys {
  /** Names of the servers, by key. */
  readonly #servers = new Map<string, string>();
  readonly #open = new Map<Socket, string>();

  /** Returns why the key is refused; null: it is not, and the connection is closed once it is. */
  admit(socket: Socket, key: string): string | null {
    const name = this.#servers.get(key);
    if (name !== undefined) return `server ${name} was removed from the site: run ananta leave there, and join again`;
    this.#open.set(socket, key);
    socket.once("close", () => this.#open.delete(socket));
    return null;
  }

  add(keys: ReadonlyMap<string, string>): void {
    for (const [key, name] of keys) this.#servers.set(key, name);
    for (const [socket, key] of this.#open)
      if (keys.has(key)) setTimeout(() => socket.destroy(), LAST_ANSWERS_MS).unref();
  }
}
