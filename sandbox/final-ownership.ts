/** Check at the end of the demo: every granted port still has its owner, and only one, on every replica. */
import { messageOf } from "../lib/core/errors.js";
import type { SnatListing } from "./control/manager-api.js";
import type { EmbeddedSite } from "./embedded-site.js";
import { changedOwners, doublyOwned, type GrantLedger } from "./ownership.js";

export interface FinalOwnership {
  /** Granted ranges that no longer belong to the DIP that received them. */
  readonly lost: readonly string[];
  readonly doubled: readonly string[];
  /** Reason why the check is incomplete; null: it is complete. */
  readonly failure: string | null;
}

/** Lists the owners of all ranges in the state of one replica; `endpoint` null: in the committed state. */
export const listPorts = (site: EmbeddedSite, endpoint: number | null): Promise<SnatListing> =>
  site.wait.answer("the list of SNAT ports", () => site.api.snatList({ endpoint, stale: endpoint !== null }));

export async function finalOwnership(site: EmbeddedSite, ledger: GrantLedger): Promise<FinalOwnership> {
  const doubled = new Set(ledger.conflicts);
  let lost: readonly string[] = ["the state could not be read"];
  try {
    const final = await listPorts(site, null);
    await site.wait.until("all replicas to have applied everything", async () => {
      const { replicas } = await site.watch.ask();
      const behind = replicas.filter((replica) => replica === null || replica.appliedIndex < final.index).length;
      return behind === 0 ? null : { text: `${behind} are behind index ${final.index}`, count: behind };
    });
    lost = ledger.lost(final.blocks);
    for (const [endpoint] of site.api.endpoints.entries()) {
      const listing = await listPorts(site, endpoint);
      for (const range of doublyOwned(listing.blocks)) doubled.add(range);
      // A replica at a later index may lack idle ranges, which Host Agents can release at any time.
      const differences =
        listing.index === final.index ? changedOwners(final.blocks, listing.blocks) : ledger.lost(listing.blocks);
      for (const range of differences) doubled.add(`replica ${endpoint + 1} differs: ${range}`);
    }
    return { lost, doubled: [...doubled], failure: null };
  } catch (caught) {
    return { lost, doubled: [...doubled], failure: messageOf(caught) };
  }
}
