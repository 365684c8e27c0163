/** The AddressPools that the values of the chart name. */
import { z } from "zod";
import { type ApiObject, type ObjectClient, operator } from "../../lib/client/index.js";
import { AnantaError } from "../../lib/core/errors.js";
import { FEATURE_LEVEL_MAX } from "../../lib/core/feature-level.js";
import { given } from "../../lib/core/present.js";
import { processName } from "../../lib/settings/setting-parts.js";
import { isRefusal } from "../reconcile/batches.js";
import { serverNameOf } from "./identities.js";
import { rangesFor } from "./pool-ranges.js";

const [MANAGED_BY, KEEPER] = ["app.kubernetes.io/managed-by", "ananta-keeper"];
/** Label of a pool whose `announce` comes from the chart, and was not set by hand. */
const CHART_ANNOUNCES = "ananta/announce-of-chart";

const texts = z.array(z.string());

/** The Managers check the values. */
export const chartPools = z.record(
  processName,
  z.strictObject({
    addresses: texts,
    avoidBuggyIPs: z.boolean().exactOptional(),
    mode: z.string().exactOptional(),
    nodes: texts.exactOptional(),
    interfaces: texts.exactOptional(),
    routers: texts.exactOptional(),
    communities: texts.exactOptional(),
    namespaces: texts.exactOptional(),
    shareAcrossNamespaces: z.boolean().exactOptional(),
    automatic: z.boolean().exactOptional(),
    restSeconds: z.number().exactOptional(),
  }),
);

export type ChartPools = z.infer<typeof chartPools>;

/** Returns the AddressPools for the values. An `announce` that was set by hand stays, unless the values have one. */
export function poolObjects(pools: ChartPools, stored: readonly ApiObject[] = []): readonly ApiObject[] {
  const byHand = stored.filter((pool) => !isOfChart(pool) && !Object.hasOwn(pools, nameOf(pool)));
  const others = [...Object.values(pools), ...byHand.map(({ addressPool }) => addressPool)];
  const ranges = others.flatMap((pool) => pool?.addresses ?? []);
  return Object.entries(pools).map(([name, pool]): ApiObject => {
    const { mode, nodes, interfaces, routers, communities, automatic, restSeconds } = pool;
    const { namespaces = [], shareAcrossNamespaces = false } = pool;
    const announce = given({ mode, muxes: nodes?.map(serverNameOf), interfaces, routers, communities });
    const isAnnounced = Object.keys(announce).length > 0;
    const before = stored.find((one) => nameOf(one) === name && !one.metadata?.labels?.[CHART_ANNOUNCES]);
    return {
      metadata: { name, labels: { [MANAGED_BY]: KEEPER, ...(isAnnounced ? { [CHART_ANNOUNCES]: "true" } : {}) } },
      addressPool: {
        ...given({ automatic, restSeconds }),
        addresses: [...rangesFor(pool, ranges)],
        announce: isAnnounced ? announce : (before?.addressPool?.announce ?? null),
        kubernetes: namespaces.length > 0 || shareAcrossNamespaces ? { namespaces, shareAcrossNamespaces } : null,
      },
    };
  });
}

const nameOf = ({ metadata }: ApiObject): string => metadata?.name ?? "";
const isOfChart = ({ metadata }: ApiObject): boolean => metadata?.labels?.[MANAGED_BY] === KEEPER;

/**
 * Rejects if the Managers would refuse the objects after the deletion of the `former` pools. A dry run cannot delete,
 * so it gives each pool that would go one address of the discard prefix (RFC 6666) instead.
 */
async function checkSuccessors(client: ObjectClient, objects: readonly ApiObject[], former: readonly ApiObject[]) {
  const all = [...objects];
  for (const name of former.map(nameOf)) {
    try {
      await client.read(operator.checkDelete, { refs: [{ kind: "AddressPool", name }] });
      all.push({ metadata: { name }, addressPool: { addresses: [`100::${all.length}`] } });
    } catch (caught) {
      if (!isRefusal(AnantaError.from(caught))) throw caught;
    }
  }
  await client.change(operator.apply, { objects: all, featureLevel: FEATURE_LEVEL_MAX, dryRun: true });
}

/**
 * Applies the pools, and deletes those that the chart no longer has. A pool that a Service names cannot be deleted: the
 * others are then applied, and the refusal is thrown. If the new pools are refused, the former ones stay.
 */
export async function applyPools(client: ObjectClient, pools: ChartPools): Promise<void> {
  const stored = await client.list("AddressPool");
  const former = stored.filter((pool) => isOfChart(pool) && !Object.hasOwn(pools, nameOf(pool)));
  const objects = poolObjects(pools, stored);
  if (former.length > 0 && objects.length > 0) await checkSuccessors(client, objects, former);
  // Deletions come first, because their addresses may be in another pool now.
  const deletions = former.map((pool) => client.delete([{ kind: "AddressPool", name: nameOf(pool) }]));
  await Promise.allSettled(deletions);
  try {
    if (objects.length > 0) await client.apply(objects);
  } catch (caught) {
    const back = former.map(({ metadata, addressPool = null }) => ({
      metadata: { name: metadata?.name ?? "", labels: metadata?.labels ?? {} },
      addressPool,
    }));
    if (back.length > 0) await client.apply(back);
    throw caught;
  }
  await Promise.all(deletions).catch((caught: unknown) => {
    const { code, message } = AnantaError.from(caught);
    const remedy = "keep the pool in the values, or remove the annotations and addressPool fields that name it";
    throw code === "FAILED_PRECONDITION" ? new AnantaError(code, `${message}; ${remedy}`) : caught;
  });
}
