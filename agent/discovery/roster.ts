/**
 * The roster: a file in which an orchestrator names the backends of a host, and says which of their connections may
 * leave only through a VIP.
 */
import { z } from "zod";
import { AnantaError } from "../../lib/core/errors.js";
import { isPrefix } from "../../lib/core/prefix.js";

const prefixes = z.array(z.string().refine(isPrefix, "is not a prefix")).readonly();

/** Destinations that a backend reaches through an outbound VIP, or not at all. */
const hold = z.object({ destinations: prefixes, except: prefixes });

export const rosterSchema = z.object({
  /** Applies to all addresses in `sources` that belong to no listed backend. */
  hold: hold.extend({ sources: prefixes }),
  /** Addresses of the cluster's nodes. Present if the backends' networks may be others than `hold.sources`. */
  nodes: prefixes.exactOptional(),
  /** Names and held destinations of the backends, by identity. */
  machines: z.record(z.string(), z.object({ name: z.string(), hold: z.array(hold).readonly() })),
});

export type Roster = z.infer<typeof rosterSchema>;

/** Throws if the text is no roster. The message names the first wrong field. */
export function parseRoster(text: string): Roster {
  const parsed = rosterSchema.safeParse(JSON.parse(text));
  if (parsed.success) return parsed.data;
  const [first = ""] = parsed.error.issues.map(({ path, message }) => `${path.join(".")}: ${message}`);
  throw new AnantaError("INVALID_ARGUMENT", first);
}
