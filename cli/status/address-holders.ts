/** [pure] Says which MUX answers ARP and neighbour discovery for an address, since when and why. */
import { timeText } from "../terminal/times.js";
import type { ClusterView } from "./cluster-view.js";
import type { Survival } from "./survival.js";

/** Number of addresses in the short form of `ananta status`. */
const SHOWN_MAX = 10;

export interface Holder {
  readonly address: string;
  readonly mux: string;
  readonly interface: string;
  /** RFC 3339, by the clock of the MUX. */
  readonly since: string;
  readonly reason: string;
}

/** Returns the holders, newest first. An address has two while their MUXes cannot reach each other. */
export const holdersOf = ({ muxes }: Pick<ClusterView, "muxes">): readonly Holder[] =>
  muxes
    .flatMap(({ mux }) =>
      mux.state === "live" ? (mux.counters?.held ?? []).map((held) => ({ mux: mux.name, held })) : [],
    )
    .sort((a, b) => b.held.sinceMs - a.held.sinceMs)
    .map(({ mux, held: { address, interface: at, sinceMs, reason } }) => ({
      address,
      mux,
      interface: at,
      since: timeText(sinceMs).replace(/\.\d+/, ""),
      reason,
    }));

export const holderText = ({ mux, interface: at, since, reason }: Holder): string =>
  `${mux} (${at}) since ${since}: ${reason}`;

/** The section of `ananta status`; "": no MUX answers for an address. */
export function holderLines(view: Pick<ClusterView, "muxes">, isWide: boolean): string {
  const all = holdersOf(view);
  const shown = isWide ? all : all.slice(0, SHOWN_MAX);
  const width = Math.max(...shown.map(({ address }) => address.length));
  const lines = shown.map((holder) => `  ${holder.address.padEnd(width)}  ${holderText(holder)}\n`);
  if (all.length > shown.length) lines.push(`  and ${all.length - shown.length} more: ananta status -o wide\n`);
  return all.length === 0 ? "" : `\nAddresses:\n${lines.join("")}`;
}

/** Adds to the single points of failure each server whose MUX is the only one that can announce some VIP. */
export const withSoleMuxes = (survival: Survival, { leader }: ClusterView): Survival => ({
  ...survival,
  traffic: survival.traffic && [...new Set([...survival.traffic, ...(leader?.answer?.soleMuxes ?? [])])],
});
