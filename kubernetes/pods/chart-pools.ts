/** The AddressPools that the values of the chart name. */
import { z } from "zod";
import type { ApiObject, ObjectClient } from "../../lib/client/index.js";
import { processName } from "../../lib/runtime/setting-parts.js";

const [MANAGED_BY, KEEPER] = ["app.kubernetes.io/managed-by", "ananta-keeper"];
const metadataOf = (name: string) => ({ name, labels: { [MANAGED_BY]: KEEPER } });

/** The Managers check the values. */
export const chartPools = z.record(
  processName,
  z.strictObject({
    addresses: z.array(z.string()),
    namespaces: z.array(z.string()).exactOptional(),
    shareAcrossNamespaces: z.boolean().exactOptional(),
    automatic: z.boolean().exactOptional(),
    restSeconds: z.number().exactOptional(),
  }),
);

export type ChartPools = z.infer<typeof chartPools>;

/**
 * Applies the pools, and deletes those that the chart no longer has. An operator's `announce` stays. A pool that a
 * Service names cannot be deleted: the others are then applied, and the refusal is thrown. If the new pools are
 * refused, the former ones come back.
 */
export async function applyPools(client: ObjectClient, pools: ChartPools): Promise<void> {
  const stored = new Map((await client.list("AddressPool")).map((pool) => [pool.metadata?.name ?? "", pool]));
  const former = [...stored].filter(
    ([name, { metadata }]) => metadata?.labels?.[MANAGED_BY] === KEEPER && !Object.hasOwn(pools, name),
  );
  // Deletions come first, because their addresses may be in another pool now.
  const deletions = former.map(([name]) => client.delete([{ kind: "AddressPool", name }]));
  await Promise.allSettled(deletions);
  const objects = Object.entries(pools).map(
    ([name, { namespaces = [], shareAcrossNamespaces = false, ...spec }]): ApiObject => ({
      metadata: metadataOf(name),
      addressPool: {
        ...spec,
        addresses: spec.addresses.map((range) => range.replaceAll(" ", "")),
        announce: stored.get(name)?.addressPool?.announce ?? null,
        kubernetes: namespaces.length > 0 || shareAcrossNamespaces ? { namespaces, shareAcrossNamespaces } : null,
      },
    }),
  );
  try {
    if (objects.length > 0) await client.apply(objects);
  } catch (caught) {
    const back = former.map(([name, { addressPool = null }]) => ({ metadata: metadataOf(name), addressPool }));
    if (back.length > 0) await client.apply(back);
    throw caught;
  }
  await Promise.all(deletions);
}
