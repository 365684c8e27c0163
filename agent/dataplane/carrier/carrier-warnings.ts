/** Warnings of a carrier for `ananta status`: backends that it cannot reach, and sources that run short. */
import { listed } from "../../../lib/core/listed.js";
import { groupBy } from "../../../lib/core/group-by.js";
import { memberName } from "../../../lib/objects/member-names.js";
import { PROTOCOL_TCP } from "../../../lib/packet/ipv4.js";
import type { HostParts } from "../host-parts.js";
import { isEvictable } from "./source-ports.js";

/** Share of sources in use at which a warning begins. At 70 % the kernel finds no free one for 1 flow in 300. */
const WARNING_SHARE = 0.7;
/** Share of sources in use below which the warning ends. */
const CALM_SHARE = 0.6;
/** Minimum time in ms between two updates of the warnings. An update scans all flows. */
const COUNT_MS = 1_000;
const SHORTAGES_MAX = 3;

export class CarrierWarnings {
  readonly #parts: Pick<HostParts, "tables" | "nat" | "sources">;
  #warnings: readonly string[] = [];
  /** Backend ports that have a warning. */
  #short = new Set<number>();
  #dueMs = 0;

  constructor(parts: Pick<HostParts, "tables" | "nat" | "sources">) {
    this.#parts = parts;
  }

  list(nowMs: number): readonly string[] {
    if (nowMs < this.#dueMs) return this.#warnings;
    this.#dueMs = nowMs + COUNT_MS;
    this.#warnings = this.#parts.tables.carriers.size === 0 ? [] : [...this.#faults(), ...this.#shortages()];
    return this.#warnings;
  }

  /** Lists unreachable backends, except former members: their DIPs have no endpoints and need no new sources. */
  #faults(): readonly string[] {
    const { tables, sources } = this.#parts;
    if (sources.plan.faults.size === 0) return [];
    const items = [...tables.items()].flatMap((item) => (item.kind === "endpoint" && tables.dipItem(item.dipId)) || []);
    const served = new Set(items.filter(({ memberId }) => memberId !== undefined).map(({ address }) => address));
    const faults = [...sources.plan.faults].filter(([backend]) => served.has(backend));
    return [...groupBy(faults, ([, reason]) => reason)].map(
      ([reason, backends]) => `it cannot carry ${listed(backends.map(([backend]) => backend))}: ${reason}`,
    );
  }

  #shortages(): readonly string[] {
    const { tables, nat, sources } = this.#parts;
    const services = new Map<number, { readonly entry: number; used: number }>();
    for (let entry = 0; entry < nat.end; entry++) {
      if (!nat.isLive(entry) || !tables.carriers.has(nat.dipSlot(entry)) || isEvictable(nat, entry)) continue;
      const key = (tables.carriers.slotAt(nat.dip(entry)) * 65_536 + nat.dipPort(entry)) * 2;
      const name = key + Number(nat.protocol(entry) === PROTOCOL_TCP);
      services.getOrInsert(name, { entry, used: 0 }).used++;
    }
    const before = this.#short;
    this.#short = new Set();
    const warnings = [...services].flatMap(([name, { entry, used }]) => {
      const capacity = sources.capacityOf(nat.dipSlot(entry));
      if (capacity === 0 || used < capacity * (before.has(name) ? CALM_SHARE : WARNING_SHARE)) return [];
      this.#short.add(name);
      const backend = memberName({ dip: tables.addresses.format(nat.dip(entry)), port: nat.dipPort(entry) });
      const ports = `${capacity} ${nat.protocol(entry) === PROTOCOL_TCP ? "TCP" : "UDP"} source ports`;
      return `most of its ${ports} for ${backend} are in use; give the server more addresses, and list all in the agent's setting carrierAddresses`;
    });
    return warnings.slice(0, SHORTAGES_MAX);
  }
}
