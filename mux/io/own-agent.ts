/**
 * What a MUX knows of the Host Agent on its server. Without that it would take the agent's tunnel packets, and send its
 * own ones past the agent. It must not wait for the agent's process, which may hang or be gone while its kernel serves.
 * So the first of these counts:
 *
 * 1. what the agent has told this process;
 * 2. what it has told a former one since the server's boot, if the MUX has a data folder;
 * 3. the MUX's own addresses, if backends have them as their locator, or while it knows no backend.
 */
import { readFileSync } from "node:fs";
import { mkdir, writeFile } from "node:fs/promises";
import { dirname } from "node:path";
import type { IpAddress } from "../../lib/core/brands.js";
import { serverBootId } from "../../lib/linux/boot-id.js";
import { followLocators, type LocalLocators, parseLocators } from "../../lib/linux/local-locators.js";
import { addressWords } from "../../lib/packet/address-words.js";
import type { Log } from "../../lib/runtime/env.js";
import type { Hosts } from "./routes.js";

export class OwnAgent {
  readonly #log: Log;
  readonly #file: string | null;
  #told: LocalLocators | null;
  #writing = Promise.resolve();

  constructor(log: Log, dataFolder: string | null) {
    this.#log = log;
    this.#file = dataFolder === null ? null : `${dataFolder}/agent-locators`;
    this.#told = this.#file === null ? null : readKept(this.#file);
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
    return { interface: uplink, locators: used.map(({ address }) => address) };
  }

  async #keep(told: LocalLocators): Promise<void> {
    if (this.#file === null) return;
    try {
      await mkdir(dirname(this.#file), { recursive: true });
      await writeFile(this.#file, `${serverBootId()}\n${JSON.stringify(told)}\n`);
    } catch (caught) {
      this.#log.warn("the locators of this server's agent cannot be stored", { reason: String(caught) });
    }
  }
}

function readKept(file: string): LocalLocators | null {
  try {
    const [bootId, line = ""] = readFileSync(file, "utf8").split("\n");
    return bootId === serverBootId() ? parseLocators(line) : null;
  } catch {
    return null; // no agent has told anything
  }
}
