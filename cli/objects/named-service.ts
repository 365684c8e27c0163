/** Finds the service that a user names: a VIP by name or address, or a GlobalEndpoint by name or DNS name. */
import type { Client } from "../../lib/client/client.js";
import type { DecodedObject } from "../../lib/client/object-client.js";
import { parseIpAddress } from "../../lib/core/address.js";
import { AnantaError } from "../../lib/core/errors.js";
import { readObjects } from "./read-objects.js";

export async function listObjects(client: Client, kind: "Vip" | "GlobalEndpoint"): Promise<readonly DecodedObject[]> {
  return readObjects(client, { kind, tenant: "", stale: false });
}

export interface NamedService {
  /** The GlobalEndpoint; null: the user has named a VIP. */
  readonly global: DecodedObject | null;
  /** VIPs of the site that belong to the service. */
  readonly vips: readonly DecodedObject[];
}

/** Throws NOT_FOUND if nothing matches. A VIP takes precedence over a GlobalEndpoint with the same name. */
export async function namedService(client: Client, name: string, tenant: string): Promise<NamedService> {
  const [vips, globals] = await Promise.all([listObjects(client, "Vip"), listObjects(client, "GlobalEndpoint")]);
  const isNamed = ({ metadata }: DecodedObject): boolean => metadata?.name === name && metadata.tenant === tenant;
  const address = parseIpAddress(name);
  const vip = vips.find((one) => (address === null ? isNamed(one) : one.vip?.address === address));
  if (vip !== undefined) return { global: null, vips: [vip] };
  const dnsName = name.toLowerCase().replace(/\.$/, "");
  const global = globals.find((one) => isNamed(one) || one.globalEndpoint?.dnsName === dnsName);
  if (global === undefined)
    throw new AnantaError("NOT_FOUND", `no Vip or GlobalEndpoint of tenant "${tenant}" is named "${name}"`);
  const addresses = new Set((global.globalEndpoint?.endpoints ?? []).map((endpoint) => endpoint.address));
  return { global, vips: vips.filter((one) => one.vip && addresses.has(one.vip.address)) };
}
