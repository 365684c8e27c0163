/**
 * The locators and the interface of the Host Agent on a MUX's own server. The MUX needs them to leave the agent's
 * tunnel packets alone, and to send its own ones to the agent. It must not wait for the agent's process, which may hang
 * or be gone while its eBPF programs forward. Until the agent has sent its locators, the MUX therefore uses:
 *
 * - those that a former MUX process has received since the server's boot, if the MUX has a data folder;
 * - the MUX's own addresses, if backends have them as their locator, or while it knows no backend.
 */
import type { IpAddress } from "../../lib/core/brands.js";
import { followLocators, keepLocators, keptLocators, type LocalLocators } from "../../lib/linux/local-locators.js";
import { addressWords } from "../../lib/packet/address-words.js";
import type { Log } from "../../lib/runtime/env.js";
import type { Hosts } from "./routes.js";

export class OwnAgent {
  readonly #log: Log;
  readonly #file: string | null;
  readonly #kept: LocalLocators | null;
  #told: LocalLocators | null = null;
  #writing = Promise.resolve();

  constructor(log: Log, dataFolder: string | null) {
    this.#log = log;
    this.#file = dataFolder === null ? null : `${dataFolder}/agent-locators`;
    this.#kept = this.#file === null ? null : keptLocators(this.#file);
  }

  /** Calls `changed` whenever the agent sends its locators. Returns a function that unsubscribes. */
  follow(changed: () => void): () => void {
    return followLocators((told) => {
      this.#told = told;
      this.#writing = this.#writing.then(() => this.#keep(told));
      changed();
    });
  }

  /** Returns the agent's locators, or the fallback above. `own`: the MUX's addresses at the interface `uplink`. */
  locators(uplink: string, own: readonly IpAddress[], hosts: Hosts): LocalLocators {
    if (this.#told !== null) return this.#told;
    const candidates = own.map((address) => ({ address, words: addressWords(address)!, isUsed: false }));
    let knowsBackend = false;
    hosts((locator, at) => {
      knowsBackend = true;
      for (const each of candidates) each.isUsed ||= each.words.every((word, n) => (word | 0) === locator[at + n]);
    });
    const used = candidates.filter(({ isUsed }) => isUsed || !knowsBackend);
    const locators = new Set([...(this.#kept?.locators ?? []), ...used.map(({ address }) => address)]);
    return { interface: this.#kept?.interface ?? uplink, locators: [...locators] };
  }

  async #keep(told: LocalLocators): Promise<void> {
    if (this.#file === null) return;
    try {
      await keepLocators(this.#file, told);
    } catch (caught) {
      this.#log.warn("the locators of this server's agent cannot be stored", { reason: String(caught) });
    }
  }
}
