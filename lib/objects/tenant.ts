/** Tenant: the owner of objects, with its weight and limits. */
import type { IpAddress } from "../core/brands.js";
import { LEVEL_OF } from "../core/feature-level.js";
import { parsePrefix, prefixContains } from "../core/prefix.js";
import type { Definition } from "./definition.js";
import { integer, list, prefix, record, since, type ValueOf } from "./fields.js";

const prefixes = (description: string) => list("prefixes", prefix("10.0.0.0/8"), { max: 64, default: [], description });

const spec = record("a mapping with weight, addressSpaces, maxVips and maxRulesPerVip", {
  weight: integer("a weight", 1, 1_000, {
    default: 1,
    description:
      "Weight relative to other tenants, 1 to 1000. An overloaded MUX divides its capacity by weighted max-min between VIPs, each with its tenant's weight, and drops what exceeds the share. The last sixteenth of the MUXes' SNAT tables is shared by weighted max-min between tenants, minPorts first. SNAT requests per second, where the Managers limit them, are the setting times the weight.",
  }),
  addressSpaces: prefixes(
    "Prefixes that contain the tenant's DIPs; flows between them keep their source. May overlap with other tenants'. Left out: any address, and no prefix is internal.",
  ),
  maxVips: integer("a number of Vips", 0, 32_768, { default: 0, description: "Maximum number of Vips; 0: no limit." }),
  maxRulesPerVip: integer("a number of rules", 1, 1_500, {
    default: 1_500,
    description: "Maximum number of rules and inbound NAT ports in one Vip, 1 to 1500.",
  }),
  regionNetworks: since(
    LEVEL_OF.regions,
    prefixes(
      "Networks of this region, whose clients may use Vips with reach region, besides the backends of the site. Needs feature level 4 of the cluster.",
    ),
  ),
  agentlessNetworks: since(
    LEVEL_OF.agentlessMembers,
    prefixes(
      "Prefixes in which the tenant may have agentless members, also outside addressSpaces. The address of a server of the site is allowed only by a prefix of exactly that address. Left out: none; in tenant default, operators of the site may name any address. Needs feature level 10 of the cluster.",
    ),
  ),
});

export type TenantSpec = ValueOf<typeof spec>;

/** True if the address lies in the tenant's `agentlessNetworks`. */
export const isInNetworks = ({ agentlessNetworks = [] }: TenantSpec, address: IpAddress): boolean =>
  agentlessNetworks.flatMap((text) => parsePrefix(text) ?? []).some((network) => prefixContains(network, address));

/** Settings of a tenant without an object. The replicated state machine uses them, so they must not change. */
export const TENANT_DEFAULTS: TenantSpec = { weight: 1, addressSpaces: [], maxVips: 0, maxRulesPerVip: 1_500 };

export const TENANT: Definition<TenantSpec> = {
  description:
    "Owner of objects, with its share of the site, address spaces and limits. A tenant without an object has the defaults.",
  level: 1,
  aliases: [],
  spec,
  columns: { WEIGHT: ({ weight }) => weight, "MAX-VIPS": ({ maxVips }) => maxVips || "none" },
  wideColumns: { "ADDRESS-SPACES": ({ addressSpaces }) => addressSpaces },
};
