/** Operator who edits the configuration during a chaos run, and repeats a command until it is in force. */
import { AnantaError } from "../../lib/core/errors.js";
import { ObjectClient } from "../../lib/client/object-client.js";
import type { EmbeddedSite } from "../../sandbox/embedded-site.js";
import { FIRST_SHOP, POP_UP, type Shop, shopObjects } from "./shop.js";

/** Time limit in ms for one attempt; longer than an election on a busy machine. */
const ATTEMPT_MS = 20_000;
const ATTEMPTS = 4;

export class Operator {
  readonly #site: EmbeddedSite;
  readonly #client: ObjectClient;
  #shop = FIRST_SHOP;

  constructor(site: EmbeddedSite) {
    this.#site = site;
    const { env, api } = site;
    this.#client = new ObjectClient({ env, endpoints: api.endpoints, timeoutMs: ATTEMPT_MS, waitForReady: true });
  }

  /** The configuration in force. */
  get shop(): Shop {
    return this.#shop;
  }

  /** Returns null when all MUXes use the change, else the reason why they do not. */
  async change(to: Partial<Shop>): Promise<string | null> {
    const next = { ...this.#shop, ...to };
    const objects = shopObjects(this.#site.plan, next);
    const problem =
      (await this.#repeat(() => this.#client.apply(objects))) ??
      (next.hasPopUp ? null : await this.#repeat(() => this.#client.delete([{ kind: "Vip", name: POP_UP }])));
    this.#shop = next;
    return problem;
  }

  close(): void {
    this.#client.close();
  }

  async #repeat(command: () => Promise<{ readonly inForce: boolean }>): Promise<string | null> {
    let problem = "";
    for (let attempt = 0; attempt < ATTEMPTS; attempt++) {
      try {
        if ((await command()).inForce) return null;
        problem = "not in force on all MUXes";
      } catch (caught) {
        const { code, message } = AnantaError.from(caught);
        if (code === "NOT_FOUND") return null; // deleted before, by an attempt without an answer
        problem = `${message} (${code})`;
      }
    }
    return `${ATTEMPTS} attempts, the last one: ${problem}`;
  }
}
