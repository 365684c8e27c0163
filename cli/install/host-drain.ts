/** Drains this host while its Host Agent is stopped. Without the drain, new connections would wait for the agent. */
import { AnantaError } from "../../lib/core/errors.js";
import type { Setup } from "./setup.js";
import type { Dependencies } from "./dependencies.js";

/** Reason of the drain. It distinguishes this drain from an operator's, also after an interrupted run. */
const REASON = "for a moment; if this stays, run on the server: ananta restart";
/** Time in ms to wait after the drain, so that handshakes which began before it can finish. */
const HANDSHAKES_MS = 500;

/**
 * Drains the host if other hosts can serve its new connections. Returns true if the caller must `undrain` it. Only a
 * server with the role `manager` may drain. Without a majority of the Managers, it only warns.
 */
export async function drainIfSpare(
  { site, processes, warn }: Dependencies,
  { name: host, roles }: Setup,
): Promise<boolean> {
  if (!roles.includes("host") || !roles.includes("manager")) return false;
  try {
    const reason = await site.drainOf(host);
    if (reason !== null) return reason === REASON;
    if (!(await site.canSpare(host))) return false;
    await site.drain(host, REASON);
  } catch (caught) {
    if (!(caught instanceof AnantaError)) throw caught;
    warn(`${host} cannot be drained, so some new connections wait for a moment: ${caught.message}`);
    return caught.outcomeUnknown;
  }
  await processes.pause(HANDSHAKES_MS);
  return true;
}
