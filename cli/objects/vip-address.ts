/** Finds VIPs that are given on the command line by address or by name. */
import { parseIpAddress } from "../../lib/core/address.js";
import { AnantaError } from "../../lib/core/errors.js";
import { DEFAULT_TENANT, type ObjectKind } from "../../lib/objects/kinds.js";
import type { Client } from "../../lib/client/client.js";
import { operator } from "../../lib/client/methods.js";
import { metadataOf } from "../../lib/client/message-parts.js";
import { readObjects } from "./read-objects.js";

interface NamedVip {
  /** Address or name. */
  readonly vip: string;
  /** Tenant of the name. An address belongs to only one VIP, of any tenant. */
  readonly tenant?: string;
  readonly stale?: boolean;
}

/** Returns the address of a VIP given by address or name; "" for "". Throws NOT_FOUND. */
export async function vipAddressOf(client: Client, { vip, tenant = "", stale = false }: NamedVip): Promise<string> {
  const address = parseIpAddress(vip);
  if (vip === "" || address !== null) return address ?? "";
  const { response } = await client.read(operator.get, { ref: { kind: "Vip", tenant, name: vip }, stale });
  return response.object?.vip?.address ?? "";
}

/** Reference to an object by name; to a VIP also by its address. */
export async function refOf(
  client: Client,
  kind: ObjectKind,
  { name, tenant, stale }: { readonly name: string; readonly tenant: string; readonly stale: boolean },
): Promise<{ readonly kind: ObjectKind; readonly tenant: string; readonly name: string }> {
  return { kind, ...(kind === "Vip" ? await vipRefOf(client, { vip: name, tenant, stale }) : { tenant, name }) };
}

/** Returns tenant and name of a VIP given by address or name. Throws NOT_FOUND for an address without a VIP. */
export async function vipRefOf(
  client: Client,
  { vip, tenant = DEFAULT_TENANT, stale = false }: NamedVip,
): Promise<{ readonly tenant: string; readonly name: string }> {
  const address = parseIpAddress(vip);
  if (address === null) return { tenant, name: vip };
  const vips = await readObjects(client, { kind: "Vip", tenant: "", stale });
  const found = vips.find((object) => object.vip?.address === address);
  if (found === undefined) throw new AnantaError("NOT_FOUND", `no Vip has the address ${address}`);
  return { tenant: metadataOf(found).tenant, name: metadataOf(found).name };
}
