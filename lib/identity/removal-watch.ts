/**
 * Stops the MUX of a server that was removed from its site. Otherwise the MUX would get no messages from its peers,
 * assume that it is the last MUX, and announce all VIPs, while the hosts drop its packets.
 *
 * The MUX asks all Managers, because the local one may not know of the removal. The answer is stored in the folder, so
 * it also applies while no Manager is reachable. A MUX with a lease does not poll: a removed server gets no lease. But
 * the MUX asks as soon as its certificate is refused: seconds later the site may rotate to a CA unknown here.
 */
import { join } from "node:path";
import { AnantaError } from "../core/errors.js";
import type { Env } from "../runtime/env.js";
import { untilNext } from "../runtime/periodic.js";
import { trustEvents } from "../tls/trust-events.js";
import { renewalCall } from "./renewal.js";
import { knownManagers, readServerFile, SERVER_FILES, writeServerFile } from "./server-folder.js";

/** Intervals in ms: `LOOK_MS` for checking the lease, `CHECK_MS` for asking the Managers while there is no lease. */
const LOOK_MS = 4_000;
const CHECK_MS = 10_000;
/** Time limit in ms for a Manager's answer. A dead Manager delays the MUX's start by this time. */
const CALL_MS = 1_000;

type WatchEnv = Pick<Env, "clock" | "log">;

/** Rejects with FAILED_PRECONDITION if the server is removed. Calls `removed` if that happens later. */
export async function watchRemoval(
  env: WatchEnv,
  folder: string,
  removed: () => void,
  hasLease = (): boolean => false,
): Promise<void> {
  const reason = readServerFile(folder, SERVER_FILES.removed) ?? (await removalReason(env, folder));
  if (reason !== null) throw new AnantaError("FAILED_PRECONDITION", reason.trim());
  let isRemoved = false;
  const ask = async (): Promise<void> => {
    const problem = await removalReason(env, folder).catch(() => null); // `ananta leave` may be deleting the folder
    if (problem === null || isRemoved) return;
    isRemoved = true;
    env.log.error("this MUX ends", { problem });
    removed();
  };
  const refused = (): void => void ask();
  const checkAfter = (ms: number): void => {
    trustEvents.off("refused", refused).once("refused", refused);
    if (!isRemoved) setTimeout(check, ms).unref();
  };
  const check = (): void => {
    if (hasLease()) checkAfter(untilNext(env.clock, LOOK_MS));
    else void ask().then(() => checkAfter(CHECK_MS));
  };
  checkAfter(CHECK_MS);
}

/** Returns null unless a Manager says that the server was removed. */
async function removalReason(env: WatchEnv, folder: string): Promise<string | null> {
  const ask = renewalCall(env, folder);
  const asked = knownManagers(folder).map((address) => ask(address, { dryRun: true, deadlineMs: CALL_MS }));
  const refusal = (await Promise.allSettled(asked))
    .flatMap((one) => (one.status === "rejected" ? [AnantaError.from(one.reason)] : []))
    .find(({ facts }) => facts["removed"] === true);
  if (refusal === undefined) return null;
  await writeServerFile(folder, SERVER_FILES.removed, `${refusal.message}\n`).catch(() => {
    env.log.warn("the removal cannot be noted", { path: join(folder, SERVER_FILES.removed) });
  });
  return refusal.message;
}
