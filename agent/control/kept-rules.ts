/**
 * Copy of the host's rules on disk. With it a restarted agent serves its backends before it reaches a Manager.
 *
 *     in force --after 1 s, newest only--> on disk --start--> in force again, at index 0 --> the Managers' view
 *
 * (K1) Port ranges are not included, because only a Manager knows whether they are still ours (`held-ranges.ts`). Open
 *      flows have a copy of their own (`kept-flows.ts`).
 * (K2) The rules may be outdated. MUXes send only packets that match their own, newer rules, and the first view
 *      corrects the differences.
 * (K3) A record that is damaged, of another cluster or in an unknown format is not used, which is logged.
 * (K4) The host's key is written only if it must sign messages to the MUXes: for dispatched connections, sticky clients
 *      and `sendFirst`. Without its key the host accepts no FastPath messages until the first view.
 * (K5) The record also has the active members that MUXes chose without Managers, and the boot id of the server. Another
 *      boot id shows the next agent that nothing is known about the health of its backends.
 */
import { AnantaError } from "../../lib/core/errors.js";
import type { HostDipItem, HostItem } from "../../lib/dataplane/host-items.js";
import type { PoolTerm } from "../../lib/dataplane/member-facts.js";
import { decodeChecked, encodeChecked } from "../../lib/runtime/checked-json.js";
import { type Clock, type Disk, type Log, type Store, type Timer, SYNCED } from "../../lib/runtime/env.js";
import { carrierOf, type DipConfig } from "../config.js";
import type { KeptRole } from "../health/member-roles.js";

/** Delay in ms before a write, because rules change in bursts. After a crash the Managers resend lost changes. */
const WRITE_DELAY_MS = 1_000;
/** Version of the format below. Records of other versions are not used. */
const FORMAT_VERSION = 1;
const KEY = new TextEncoder().encode("rules");

/** State that is stored with the rules (K5). Records of earlier builds lack these fields. */
export interface KeptFacts {
  readonly terms?: readonly PoolTerm[];
  /** Roles that the `commands` of pools have given their members. They are void after a reboot of the server. */
  readonly roles?: readonly KeptRole[];
  readonly serverBootId?: string;
}

interface Record extends KeptFacts {
  readonly form: number;
  readonly clusterId: string;
  readonly items: readonly HostItem[];
}

type Content = () => KeptFacts & { readonly items: Iterable<HostItem> };

export class KeptRules {
  /** State that `read` has found with the rules. */
  facts: KeptFacts = {};
  readonly #store: Store;
  readonly #clock: Clock;
  readonly #log: Log;
  readonly #clusterId: string;
  #timer: Timer | null = null;
  #wasUsed = false;
  #writing: Promise<void> = Promise.resolve();

  private constructor(store: Store, clock: Clock, log: Log, clusterId: string) {
    this.#store = store;
    this.#clock = clock;
    this.#log = log;
    this.#clusterId = clusterId;
  }

  /** Rejects with STORAGE_LOCKED, STORAGE_DAMAGED or STORAGE_FAILED. */
  static async open(
    env: { readonly disk: Disk; readonly clock: Clock; readonly log: Log },
    folder: string,
    clusterId: string,
  ): Promise<KeptRules> {
    await env.disk.makeFolder(folder);
    return new KeptRules(await env.disk.openStore(`${folder}/rules`), env.clock, env.log, clusterId);
  }

  /** Returns the stored rules for those DIPs that the host still has. Empty: there are none that can be used (K3). */
  async read(dips: readonly DipConfig[]): Promise<readonly HostItem[]> {
    const bytes = await this.#store.get(KEY);
    if (bytes === undefined) return [];
    this.#wasUsed = true;
    const record = decodeChecked(bytes) as Record | null;
    if (record?.form !== FORMAT_VERSION || record.clusterId !== this.#clusterId) {
      this.#log.warn("the stored rules are not used", {
        reason: record === null ? "damaged" : record.form === FORMAT_VERSION ? "of another cluster" : "unknown format",
      });
      return [];
    }
    this.facts = record;
    const here = new Set(dips.map(({ tenant, address }) => `${tenant}/${address}`));
    const isHere = (dip: HostDipItem): boolean =>
      dip.memberId === undefined ? here.has(`${dip.tenant}/${dip.address}`) : carrierOf(dips, dip) !== null;
    const gone = new Set(record.items.flatMap((item) => (item.kind === "dip" && !isHere(item) ? [item.dipId] : [])));
    return record.items.filter((item) => !("dipId" in item) || !gone.has(item.dipId));
  }

  /** True if `read` found a record, even an unusable one. */
  get wasUsed(): boolean {
    return this.#wasUsed;
  }

  /** Schedules a write. `content` is called when the write begins, so it gets the newest rules. */
  writeSoon(content: Content): void {
    this.#timer ??= this.#clock.setTimer(WRITE_DELAY_MS, () => this.writeNow(content));
  }

  writeNow(content: Content): void {
    this.#timer?.cancel();
    this.#timer = null;
    this.#writing = this.#writing.then(() => this.#write(content()));
  }

  async close(): Promise<void> {
    this.#timer?.cancel();
    await this.#writing;
    await this.#store.close();
  }

  async #write({ items, ...facts }: ReturnType<Content>): Promise<void> {
    const rules = [...items].filter(({ kind }) => kind !== "range"); // (K1)
    const kept = rules.some(needsKey) ? rules : rules.map(withoutKey); // (K4)
    try {
      await this.#store.put(
        KEY,
        encodeChecked({ form: FORMAT_VERSION, clusterId: this.#clusterId, items: kept, ...facts }),
        SYNCED,
      );
    } catch (caught) {
      this.#log.error("the host's rules cannot be written to disk", { reason: AnantaError.from(caught).message });
    }
  }
}

/** True if the item makes the host send signed messages (K4). */
function needsKey(item: HostItem): boolean {
  if (item.kind === "endpoint") return item.sendFirst === true;
  return item.kind === "rule" && (item.dispatch ?? item.affinitySeconds) !== undefined;
}

/** Returns the item without its key (K4). */
function withoutKey(item: HostItem): HostItem {
  if (item.kind !== "dip" || item.fastpathKey === undefined) return item;
  const { fastpathKey: _, ...kept } = item;
  return kept;
}
