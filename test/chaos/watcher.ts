/** A client that watches all pools through every fault, keeps its view of them, and records what it is sent. */
import { ObjectClient, type EditableObject } from "../../lib/client/object-client.js";
import { sleep } from "../../lib/client/watch.js";
import { AnantaError } from "../../lib/core/errors.js";
import type { Env } from "../../lib/runtime/env.js";
import type { Version, WatchRecord } from "./promises/watch-rules.js";

/** Time in ms without a working replica after which the library gives a watch up. */
const TIMEOUT_MS = 30_000;
const AGAIN_MS = 500;

export class Watcher {
  readonly records: WatchRecord[] = [];
  /** Number of errors after which it had to list again. */
  errors = 0;
  readonly #view = new Map<string, Version>();
  readonly #client: ObjectClient;
  readonly #end = new AbortController();

  /** It begins at the first endpoint. */
  constructor(env: Env, endpoints: readonly string[]) {
    this.#client = new ObjectClient({ env, endpoints, timeoutMs: TIMEOUT_MS, waitForReady: true });
  }

  async run(): Promise<void> {
    const { signal } = this.#end;
    while (!signal.aborted) {
      try {
        await this.#client.watch(
          { kind: "BackendPool", signal },
          {
            connecting: (_, fromIndex) => this.#record({ kind: "stream", fromIndex }),
            startingOver: () => this.errors++,
            event: ({ type, index, object }) => {
              const isOfObject = type === "added" || type === "modified" || type === "deleted";
              this.#record(isOfObject ? { kind: type, index, ...versionOf(object) } : { kind: "progress", index });
            },
          },
        );
      } catch (caught) {
        if (!(caught instanceof AnantaError)) throw caught;
        this.errors++;
        await sleep(this.#client.clock, AGAIN_MS);
      }
    }
  }

  stop(): void {
    this.#end.abort();
    this.#client.close();
  }

  /** Returns a pool on which its view and a linearizable listing differ; null: they are equal. */
  async difference(): Promise<string | null> {
    const textOf = ({ name, generation, weight }: Version): string => `${name} (${generation}, weight ${weight})`;
    const listed = (await this.#client.list("BackendPool")).map((object) => textOf(versionOf(object)));
    const seen = [...this.#view.values()].map(textOf);
    const [lacking, extra] = [listed.find((one) => !seen.includes(one)), seen.find((one) => !listed.includes(one))];
    if (lacking !== undefined) return `its view lacks ${lacking}`;
    return extra === undefined ? null : `its view has ${extra}, and the site does not`;
  }

  #record(record: WatchRecord): void {
    this.records.push(record);
    if (record.kind === "stream" && record.fromIndex === 0) this.#view.clear();
    else if (record.kind === "deleted") this.#view.delete(record.name);
    else if (record.kind === "added" || record.kind === "modified") this.#view.set(record.name, record);
  }
}

const versionOf = (object: EditableObject | null | undefined): Version => ({
  name: object?.metadata?.name ?? "",
  generation: object?.metadata?.generation ?? 0,
  weight: object?.backendPool?.members?.[0]?.weight ?? 100,
});
