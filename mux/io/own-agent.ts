/**
 * The locators and the interface of the Host Agent on a MUX's own server. The MUX needs them to leave the agent's
 * tunnel packets alone, and to send its own ones to the agent. It must not wait for the agent's process, which may hang
 * or be gone while its kernel serves. Until the agent has told this process, the MUX therefore goes by:
 *
 * - what the agent has told a former one since the server's boot, if the MUX has a data folder;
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

  /** Listens to the agent. Returns a function that ends that. */
  follow(changed: () => void): () => void {
    return followLocators((told) => {
      this.#told = told;
      this.#writing = this.#writing.then(() => this.#keep(told));
      changed();
    });
  }

  /** `own`: the MUX's addresses, at the interface `uplink`. */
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
