/** Finds backends that are given on the command line by their address, or by the name of their server. */
import type { Client } from "../../lib/client/client.js";
import { operator } from "../../lib/client/methods.js";
import { familyOf, parseIpAddress } from "../../lib/core/address.js";
import type { IpAddress } from "../../lib/core/brands.js";
import { AnantaError } from "../../lib/core/errors.js";
import { listed } from "../../lib/core/listed.js";
import { DEFAULT_TENANT } from "../../lib/objects/kinds.js";
import { memberName } from "../../lib/objects/member-names.js";
import type { ananta } from "../../proto/gen/wire.js";
import { wholeNumber } from "../scope/arguments.js";

export interface BackendChoice {
  readonly tenant: string;
  /** Addresses of the pool or Vip. If a server has several DIPs, these are preferred, then their IP family. */
  readonly near: readonly IpAddress[];
  /** Members without a host. Once a server has left the site, only the address identifies its backend. */
  readonly withoutHost?: readonly string[];
}

/** Resolves each name or address to one DIP. Throws NOT_FOUND, or INVALID_ARGUMENT for an ambiguous name. */
export async function backendsOf(
  client: Client,
  words: readonly string[],
  choice: BackendChoice,
): Promise<readonly IpAddress[]> {
  const hasNames = words.some((word) => parseIpAddress(word) === null);
  const hosts = hasNames ? (await client.read(operator.clusterStatus, {})).response.hosts : [];
  return words.map((word) => parseIpAddress(word) ?? backendOf(word, hosts, choice));
}

/** Splits "web1:8080", "10.0.0.11:8080" or "[2001:db8::11]:8080". Port 0 means a member without a port. */
export function splitPort(word: string): { readonly backend: string; readonly port?: number } {
  const [, inBrackets, plain, digits] = /^(?:\[(.+)\]|([^:]+)):([^:]*)$/.exec(word) ?? [];
  if (digits === undefined) return { backend: word };
  return { backend: inBrackets ?? plain ?? "", port: wholeNumber(digits, 65_535, `the port of ${word}`, 0) };
}

/** Formats a backend for output as the user gave it: "web1 (10.0.0.11)", or only the address. */
export function asTyped(word: string, dip: string): string {
  const { backend, port } = splitPort(word);
  return parseIpAddress(backend) === null ? `${word} (${dip})` : memberName({ dip, port });
}

function backendOf(name: string, hosts: readonly ananta.v1.HostStatus[], choice: BackendChoice): IpAddress {
  const { tenant, near, withoutHost = [] } = choice;
  const host = hosts.find((one) => one.name === name);
  if (host === undefined && withoutHost.length > 0)
    throw new AnantaError(
      "NOT_FOUND",
      `"${name}" is neither an address nor a host; name members without a host by their address: ${listed(withoutHost)}`,
    );
  if (host === undefined)
    throw new AnantaError("NOT_FOUND", `"${name}" is neither an address nor a host; ananta get hosts lists them`);
  const all = host.dips.filter((_, at) => (host.dipTenants[at] ?? DEFAULT_TENANT) === tenant) as IpAddress[];
  const family = near[0] === undefined ? "ipv4" : familyOf(near[0]);
  const preferences = [all.filter((dip) => near.includes(dip)), all.filter((dip) => familyOf(dip) === family), all];
  const [only, ...others] = preferences.find(({ length }) => length > 0) ?? [];
  if (only === undefined) throw new AnantaError("NOT_FOUND", `host ${name} runs no backend of tenant "${tenant}"`);
  if (others.length === 0) return only;
  const addresses = listed([only, ...others]);
  throw new AnantaError(
    "INVALID_ARGUMENT",
    `host ${name} runs several backends; name one by its address: ${addresses}`,
  );
}
