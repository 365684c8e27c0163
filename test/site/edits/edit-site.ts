/**
 * A site in which every row of a table has its own VIP, so that one `apply` makes all edits and no row disturbs
 * another.
 *
 *     connections open -> all edits -> new connections -> a MUX dies -> all agents are killed and start again
 */
import { expect } from "vitest";
import type { ApiObject } from "../../../sandbox/control/manager-api.js";
import type { FlowPlan } from "../../../sandbox/flow-generator.js";
import { destination, type WholeSite } from "../whole-site.js";
import type { Edit, Protocol } from "./edit.js";
import type { Traffic } from "./traffic.js";
import { UdpFlows } from "./udp-flows.js";

const SETTLE_MS = 2_500;
/** Time in ms for a lost segment, which is sent again after 1 and 3 s. */
const FINISH_MS = 5_000;

export interface Row {
  readonly edit: Edit;
  readonly before: readonly ApiObject[];
  readonly after: readonly ApiObject[];
  /** Starts connections as they are before the edit, or after it. */
  readonly connect: (site: WholeSite, isAfter: boolean) => Traffic;
}

type Ends = Pick<FlowPlan, "direction" | "sources"> & { readonly destination: FlowPlan["destinations"][number] };

/** Starts six connections or UDP flows. */
export function startTraffic(site: WholeSite, protocol: Protocol, { destination: to, ...ends }: Ends): Traffic {
  if (protocol === "udp") {
    const flows = new UdpFlows({ flows: 6, destination: to, ...ends });
    site.add(flows);
    return flows;
  }
  const flows = site.flows({ flows: 6, requestIntervalMs: 1_000, destinations: [to], ...ends });
  return {
    get open() {
      return flows.statistics().open;
    },
    get isAnswered() {
      return flows.statistics().answeredOnce > 0;
    },
    trouble: () => {
      const { opened, answeredOnce, brokenCount, broken } = flows.statistics();
      if (brokenCount > 0) return `${brokenCount} of ${opened} ended (${broken[0]?.because ?? ""})`;
      return answeredOnce < opened ? `${opened - answeredOnce} of ${opened} had no answer` : null;
    },
    finish: () => flows.finish(),
  };
}

/** Returns connections from clients to a VIP. */
export const inbound =
  (protocol: Protocol, vip: string, port: number, freshPort = port) =>
  (site: WholeSite, isAfter: boolean): Traffic =>
    startTraffic(site, protocol, {
      direction: "inbound",
      sources: site.clients,
      destination: destination(vip, isAfter ? freshPort : port),
    });

const isKept = ({ edit }: Row): boolean => edit.open !== "end";
const mayMove = ({ edit }: Row, hasLostMux: boolean): boolean =>
  edit.open === "move" || (hasLostMux && edit.movesSlots === true);
const works = ({ edit }: Row): boolean => (edit.fresh ?? "work") === "work";

/** Closes all connections. Those that still work close in order; the others hang. */
async function finish(site: WholeSite, all: readonly Traffic[]): Promise<ReadonlyMap<Traffic, string>> {
  for (const flows of all) flows.finish();
  await site.advance(FINISH_MS);
  return new Map(all.filter(({ open }) => open > 0).map((flows) => [flows, `${flows.open} hang`]));
}

/** Runs all rows. Returns a sentence for each row whose connections behaved differently from what the row says. */
export async function runEdits(site: WholeSite, rows: readonly Row[]): Promise<readonly string[]> {
  const found = new Map<Row, string>();
  const note = (row: Row, what: string | null): void => {
    if (what !== null && !found.has(row)) found.set(row, `${row.edit.field}: ${what}`);
  };
  const open = new Map(rows.map((row) => [row, row.connect(site, false)]));
  await site.advance(SETTLE_MS);
  for (const [{ edit }, flows] of open) expect(flows.trouble(false), `${edit.field}: before the edit`).toBe(null);
  await site.apply(...rows.flatMap(({ after }) => after));
  const tried = rows.filter(({ edit }) => edit.fresh !== "untried");
  const fresh = new Map(tried.map((row) => [row, row.connect(site, true)]));
  const look = (when: string, hasLostMux: boolean): void => {
    for (const [row, flows] of open) {
      const isLost = hasLostMux && row.edit.movesSlots === true && !works(row); // no backend takes new flows
      const what = isKept(row) && !isLost ? flows.trouble(mayMove(row, hasLostMux)) : null;
      note(row, what && `of the open connections, ${what} ${when}`);
    }
    for (const [row, flows] of fresh) {
      const what = works(row) ? flows.trouble(false) : flows.isAnswered ? "some were answered" : null;
      note(row, what && `of the new connections, ${what} ${when}`);
    }
  };
  await site.advance(SETTLE_MS);
  look("after the edit", false);
  site.killMux(1);
  await site.advance(SETTLE_MS);
  look("after the death of a MUX", true);
  for (const host of site.plan.hosts.keys()) await site.restartAgent(host + 1);
  await site.advance(SETTLE_MS);
  look("after all agents were killed", true);
  const kept = [...open, ...fresh].filter(([row, flows]) => (flows === open.get(row) ? isKept(row) : works(row)));
  const hanging = await finish(
    site,
    kept.map(([, flows]) => flows),
  );
  for (const [row, flows] of kept) note(row, hanging.get(flows) ?? null);
  await site.stopHost(1);
  await site.startHost(1);
  const again = new Map(tried.filter(works).map((row) => [row, row.connect(site, true)]));
  await site.advance(SETTLE_MS);
  for (const [row, flows] of again) {
    const what = flows.trouble(false);
    note(row, what && `of the next connections, ${what} after a restart of an agent`);
  }
  return [...found.values()];
}
