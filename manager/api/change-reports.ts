/**
 * `ananta history`: changes by operators, from the history of the answering replica (proto/ananta/v1/operator.proto).
 */
import type { LogIndex } from "../../lib/core/brands.js";
import { AnantaError } from "../../lib/core/errors.js";
import type { ananta } from "../../proto/gen/wire.js";
import type { CallContext } from "../../lib/runtime/env.js";
import type { ChangeFilter } from "../history/change-history.js";
import type { StoredHistory } from "../history/stored-history.js";
import { noPage } from "./objects/pages.js";
import { budget } from "./commit.js";
import type { Parts } from "./parts.js";
import { readPoint } from "./read-state.js";

type Request = ananta.v1.HistoryRequest;
type Response = ananta.v1.HistoryResponse.$Properties;

/** Number of changes in a page, unless the request sets it. A log entry is never split, even with 1,000 objects. */
const PAGE_CHANGES = 500;

export async function readHistory({ replica }: Parts, request: Request, call: CallContext): Promise<Response> {
  const before = indexOfPage(request.page);
  const history = usableHistory(replica.changes(), "history of changes");
  const { index, ageMs } = await readPoint(replica, request.stale, budget(call));
  const limit = Math.min(request.limit || PAGE_CHANGES, PAGE_CHANGES);
  const { changes, next } = await history.find(filterOf(request), before, limit);
  const gaps = history.gaps().map((gap) => ({ ...gap, fromMs: gap.fromMs ?? 0 }));
  return { changes: [...changes], gaps, nextPage: next === null ? "" : String(next), index, ageMs };
}

/** Throws STORAGE_FAILED if the history is missing or has failed. */
export function usableHistory<History extends StoredHistory>(history: History | null, name: string): History {
  const failure = history === null ? "it cannot be opened" : history.failure?.message;
  if (history !== null && failure === undefined) return history;
  throw new AnantaError("STORAGE_FAILED", `this replica has no ${name}: ${failure ?? ""}; ask another one`);
}

function filterOf({ kind, tenant, name, actor, fromMs, untilMs }: Request): ChangeFilter {
  return {
    ...(kind ? { kind } : {}),
    ...(tenant ? { tenant } : {}),
    ...(name ? { name } : {}),
    ...(actor ? { actor } : {}),
    ...(fromMs ? { fromMs } : {}),
    ...(untilMs ? { untilMs } : {}),
  };
}

/** Parses a page token: the log index before which the page's entries lie. Null: the newest entries. */
function indexOfPage(page: string): LogIndex | null {
  if (page === "") return null;
  if (/^[1-9][0-9]{0,15}$/.test(page)) return Number(page) as LogIndex;
  throw noPage(page);
}
