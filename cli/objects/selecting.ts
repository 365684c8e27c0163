/** Finds objects by their labels, for `delete -l`, `apply --prune` and `wait -l`. */
import type { Client } from "../../lib/client/client.js";
import type { DecodedObject } from "../../lib/client/object-client.js";
import { DEFAULT_TENANT, type ObjectKind, type ObjectRef } from "../../lib/objects/kinds.js";
import { metadataOf } from "../../lib/client/message-parts.js";
import { UsageError } from "../terminal/exit-codes.js";
import { parseLabelSelector } from "./label-selector.js";
import { readObjects } from "./read-objects.js";
import { objectType, parseTargets } from "./resource-types.js";

export const SELECTOR_FLAGS = "-l, --selector <selector>";

export interface Selected {
  /** Includes the generation at which the labels matched. */
  readonly ref: ObjectRef & { readonly generation: number };
  readonly object: DecodedObject;
}

/** Kinds that the words of a command with `--selector` name. `verb` is a participle, such as "deleted". */
export function selectedKinds(words: readonly string[], verb: string): readonly ObjectKind[] {
  return parseTargets(words).map(({ type, name }) => {
    if (name !== null) throw new UsageError("--selector chooses by labels: give no names with it");
    return objectType(type, verb).kind;
  });
}

/** Lists the matching objects. Filters on the client, because older Managers ignore selectors. */
export async function select(
  client: Client,
  kinds: readonly ObjectKind[],
  { tenant, selector }: { readonly tenant: string; readonly selector: string },
): Promise<readonly Selected[]> {
  const selects = parseLabelSelector(selector);
  const found: Selected[] = [];
  for (const kind of kinds) {
    // An empty tenant means the default tenant, as in Get. The List RPC would read it as all tenants.
    const objects = await readObjects(client, { kind, tenant: tenant || DEFAULT_TENANT });
    for (const object of objects) {
      const { tenant: own, name, labels, generation } = metadataOf(object);
      if (selects(labels)) found.push({ ref: { kind, tenant: own, name, generation }, object });
    }
  }
  return found;
}
