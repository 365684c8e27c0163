/** [pure] Warns of tables of a MUX or host before they are full. `docs/reference/limits.md` names each. */
import type { GaugeSnapshot } from "./contract.js";

/** Share of a table's capacity from which it counts as nearly full. */
const NEARLY_FULL = 4 / 5;

/** Returns a warning per nearly full table. It omits the number of entries, so that reports seldom change. */
export const fullTables = ({ entries, capacities }: Pick<GaugeSnapshot, "entries" | "capacities">): readonly string[] =>
  Object.entries(capacities).flatMap(([table, capacity]) => {
    const used = entries[table] ?? 0;
    if (used <= capacity * NEARLY_FULL) return [];
    return `its table ${table} of ${capacity} entries is ${used >= capacity ? "full" : "more than 80 % full"}`;
  });
