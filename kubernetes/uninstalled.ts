/**
 * `ananta-kubernetes uninstalled`: marks the Services and EgressAddresses of a class as no longer served. The
 * controller cannot do that, because its permissions are deleted with its pod. The addresses stay in the status, so
 * that the next installation or another load balancer can keep them.
 */
import { CONFLICT, hasStatus, type KubernetesApi, NOT_FOUND } from "./api/api.js";
import type { Resource } from "./api/reflector.js";
import { EGRESS_ADDRESSES, type RawEgressAddress, readEgressAddress } from "./egress/resources.js";
import type { Condition } from "./translate/resources.js";
import { conditionType, detailType } from "./translate/status.js";

const UNINSTALLED = { status: "False", reason: "Uninstalled", message: "Ananta has been removed from the cluster" };
/** Number of requests at a time. */
const WRITERS = 16;

interface WithConditions extends Resource {
  readonly status?: { readonly conditions?: readonly Condition[] };
}

/** `now` is a time in RFC 3339. Returns the number of resources that were changed. */
export async function markUninstalled(api: KubernetesApi, loadBalancerClass: string, now: string): Promise<number> {
  const list = async <Item>(path: string): Promise<readonly Item[]> => {
    try {
      return ((await api.request("GET", path)) as { items: readonly Item[] }).items;
    } catch (caught) {
      if (hasStatus(caught, NOT_FOUND)) return [];
      throw caught;
    }
  };
  const mark = async (path: string, type: string, { metadata, status }: WithConditions): Promise<boolean> => {
    const before = status?.conditions ?? [];
    if (!before.some((one) => one.type === type && one.reason !== UNINSTALLED.reason)) return false;
    // SharingKeyChanged stays, because the next installation needs it.
    const conditions = before
      .filter((one) => one.type !== detailType(conditionType(loadBalancerClass), "NoBgpSession"))
      .map((one) => (one.type === type ? { ...one, ...UNINSTALLED, lastTransitionTime: now } : one));
    try {
      const { resourceVersion } = metadata;
      await api.request("PATCH", `${path}/status`, { metadata: { resourceVersion }, status: { conditions } });
      return true;
    } catch (caught) {
      if (hasStatus(caught, CONFLICT)) return mark(path, type, (await api.request("GET", path)) as WithConditions);
      if (hasStatus(caught, NOT_FOUND)) return false;
      throw caught;
    }
  };
  const services = (await list<WithConditions>("/api/v1/services")).map((one) => {
    const { namespace = "", name } = one.metadata;
    return () => mark(`/api/v1/namespaces/${namespace}/services/${name}`, conditionType(loadBalancerClass), one);
  });
  const addresses = (await list<RawEgressAddress>(EGRESS_ADDRESSES))
    .filter((one) => readEgressAddress(one, loadBalancerClass) !== null)
    .map((one) => () => mark(`${EGRESS_ADDRESSES}/${one.metadata.name}`, "Ready", one));
  const { default: Queue } = await import("p-queue");
  const changed = await new Queue({ concurrency: WRITERS }).addAll([...services, ...addresses]);
  return changed.filter(Boolean).length;
}
