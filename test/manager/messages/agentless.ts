/** The refusals of agentless members, for `refused.test.ts`. */
import type { Port } from "../../../lib/core/brands.js";
import { LEVEL_OF } from "../../../lib/core/feature-level.js";
import type { BackendPoolSpec } from "../../../lib/objects/backend-pool.js";
import type { ApplyObject } from "../../../lib/objects/kinds.js";
import { TENANT_DEFAULTS, type TenantSpec } from "../../../lib/objects/tenant.js";
import type { Command } from "../../../manager/state/commands/commands.js";
import { ip, pool, type Site, vip } from "../state/fixture.js";
import { memberSpec, healthCheckSpec } from "../state/specs.js";

const agentless = (dip: string) => memberSpec({ dip: ip(dip), port: 0 as Port, weight: 100, agentless: true });
const applying = (...objects: readonly ApplyObject[]): Command => ({ kind: "apply-objects", objects });
const tenant = (spec: Partial<TenantSpec>, name = "default"): ApplyObject => ({
  ref: { kind: "Tenant", tenant: name, name },
  labels: {},
  object: { kind: "Tenant", spec: { ...TENANT_DEFAULTS, ...spec } },
  expectedGeneration: null,
});

/** Applies the pool "db" with an agentless member, and the other objects. */
function carried(site: Site, spec: Partial<BackendPoolSpec>, ...others: readonly ApplyObject[]): Command {
  site.apply({ kind: "raise-level", level: LEVEL_OF.agentlessMembers });
  return applying(pool("db", [], { spec: { members: [agentless("10.9.0.1")], ...spec } }), ...others);
}

export const AGENTLESS_REFUSALS: Readonly<Record<string, (site: Site) => Command>> = {
  "BackendPool default/db: 10.9.0.1 lies in none of the agentlessNetworks of tenant default; an operator of the site can add it there":
    (site) => carried(site, {}, tenant({ agentlessNetworks: ["10.8.0.0/16"] })),
  "BackendPool default/db: 192.0.2.1 belongs to a server of this site; to allow it, add 192.0.2.1/32 to the agentlessNetworks of tenant default":
    (site) => carried(site, { members: [agentless("192.0.2.1")] }),
  "BackendPool blue/db: 10.0.0.1 belongs to a backend of another tenant": (site) =>
    carried(
      site,
      {},
      tenant({ agentlessNetworks: ["10.0.0.0/8"] }, "blue"),
      pool("db", [], { tenant: "blue", spec: { members: [agentless("10.0.0.1")] } }),
    ),
  "BackendPool default/db: 127.0.0.1 is a loopback address": (site) =>
    carried(site, { members: [agentless("127.0.0.1")] }),
  "Tenant default: agentless member 10.9.0.1 of BackendPool default/db would lie in none of them; remove it first": (
    site,
  ) => {
    site.apply(carried(site, {}));
    return applying(tenant({ agentlessNetworks: ["10.8.0.0/16"] }));
  },
  "BackendPool default/db: only an agent knows the identity of a backend; leave out identity or agentless": (site) =>
    carried(site, { members: [{ ...agentless("10.9.0.1"), identity: "a" }] }),
  "BackendPool default/db: fenced needs the lease of one agent, and agentless members have none": (site) =>
    carried(site, { singleActive: "fenced" }),
  "BackendPool default/db: commands are run by a member's agent, and agentless members have none": (site) =>
    carried(site, {
      singleActive: "available",
      commands: { promote: "up", demote: "", timeoutSeconds: 5, coldStandby: false },
    }),
  "BackendPool default/db: a command check is run by a member's agent, and agentless members have none": (site) =>
    carried(site, { probe: healthCheckSpec({ protocol: "command", port: 0 as Port }) }),
  "BackendPool default/web: VIP default/web has outbound, which needs an agent, and agentless members have none": (
    site,
  ) => carried(site, {}, pool("web", [], { spec: { members: [agentless("10.9.0.1")] } })),
  'VIP default/db: outbound needs an agent on each backend, and pool "db" has agentless members': (site) =>
    carried(site, {}, vip("db", "198.51.100.2", { outbound: ["db"] })),
  "BackendPool default/db: there would be 1025 agentless members in all pools; a site holds at most 1024": (site) =>
    carried(site, { members: Array.from({ length: 1_025 }, (_, at) => agentless(`10.9.${at >> 7}.${at & 127}`)) }),
};
