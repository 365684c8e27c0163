/** Explains why an outbound flow used its VIP, if that VIP has `destinations`, `except` or a `priority`. */
import type { Client } from "../../lib/client/client.js";
import { operator } from "../../lib/client/methods.js";
import type { IpAddress } from "../../lib/core/brands.js";
import { nullIf } from "../../lib/core/errors.js";
import { parsePrefix, prefixContains } from "../../lib/core/prefix.js";
import type { FlowRecord } from "./record.js";

/** Explains the choice from the VIP's current spec. Null: the flow is inbound, or the VIP is gone or unrestricted. */
export async function whyThisVip(
  client: Client,
  { isOutbound, tenant, vip, flow }: FlowRecord,
): Promise<string | null> {
  if (!isOutbound || vip === "") return null;
  const outbound = await client
    .read(operator.get, { ref: { kind: "Vip", tenant, name: vip }, stale: true })
    .then(({ response }) => response.object?.vip?.outbound, nullIf("NOT_FOUND"));
  if (!outbound || outbound.destinations.length + outbound.except.length + outbound.priority === 0) return null;
  const longestOf = (prefixes: readonly string[]): string | undefined =>
    prefixes
      .flatMap((text) => {
        const prefix = parsePrefix(text);
        return prefix !== null && prefixContains(prefix, flow.destination as IpAddress) ? { text, ...prefix } : [];
      })
      .sort((a, b) => b.length - a.length)[0]?.text;
  const match = outbound.destinations.length === 0 ? "all addresses" : longestOf(outbound.destinations);
  if (match === undefined || longestOf(outbound.except) !== undefined)
    return `VIP ${tenant}/${vip}, which has since stopped serving this destination`;
  return `VIP ${tenant}/${vip}, which serves ${match}${outbound.priority === 0 ? "" : ` with priority ${outbound.priority}`}`;
}
