/** Derives the rows of an agentless member in its pool's item: one for each carrier DIP (`../carriers.ts`). */
import { given } from "../../../lib/core/present.js";
import type { MuxPoolMember } from "../../../lib/dataplane/mux-items.js";

const isWorking = ({ verdict, silent, order = "up" }: MuxPoolMember): boolean => !verdict && !silent && order === "up";

/**
 * Divides a member's `maxConnections` among its carriers, which count their connections separately. Working ones get
 * the remainder first.
 */
export function connectionShares(rows: readonly MuxPoolMember[], limit: number): ReadonlyMap<number, number> {
  const inOrder = rows.toSorted((a, b) => Number(isWorking(b)) - Number(isWorking(a)) || a.dipId - b.dipId);
  return new Map(inOrder.map(({ dipId }, at) => [dipId, Math.ceil((limit - at) / rows.length)]));
}

/**
 * Returns all rows of the member. Only those that receive new flows keep their weight: `own` if an agent runs the
 * member, else the `chosen` carriers, which also serve until that agent's first health check. `former` carriers run no
 * health checks, and count as down if all serving rows are down.
 */
export function carriedRows(
  own: MuxPoolMember | null,
  { chosen, former }: Readonly<Record<"chosen" | "former", readonly MuxPoolMember[]>>,
  limit: number,
): readonly MuxPoolMember[] {
  const isStarting = own?.verdict === "pending" && !own.silent && !own.order && chosen.some(isWorking);
  const shares = connectionShares(chosen, limit || chosen.length);
  const serving = own !== null && !isStarting ? [own] : chosen.filter(({ dipId }) => shares.get(dipId));
  const isDown = serving.every(({ verdict = "pending" }) => verdict !== "pending");
  const verdict = isDown ? serving[0]?.verdict : undefined;
  return [...(own ? [own] : []), ...chosen, ...former.map((row) => ({ ...row, ...given({ verdict }) }))].map((row) =>
    serving.includes(row) ? row : { ...row, weight: 0, order: row.order && row.order !== "up" ? row.order : "drain" },
  );
}
