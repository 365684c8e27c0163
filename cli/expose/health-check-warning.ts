/** Warns of exposed TCP ports that no health check covers, and of health checks that harm their service. */
import type { Client } from "../../lib/client/client.js";
import { LEVEL_OF } from "../../lib/core/feature-level.js";
import type { ApplyObject } from "../../lib/objects/kinds.js";
import { vipSpecOf } from "../../lib/client/message-parts.js";
import { isRange } from "../../lib/core/rule-ports.js";
import { readObjects } from "../objects/read-objects.js";
import { poolSpecIn, vipSpecIn } from "../objects/written.js";
import { type Exposure, serves } from "./objects.js";
import { isSeveral } from "./ports.js";
import { leadsToMysql } from "./health-check.js";

/** The objects after the change, and the cluster's feature level. */
interface Exposed {
  readonly pool: ApplyObject;
  readonly vip: ApplyObject;
  readonly featureLevel: number;
}

/** Returns a warning with its remedy, or null. */
export async function healthCheckWarning(
  client: Client,
  exposure: Exposure,
  { pool, vip, featureLevel }: Exposed,
): Promise<string | null> {
  const spec = poolSpecIn(pool);
  const rules = exposure.ports
    .filter((port) => port.protocol === "tcp" && !isRange(port))
    .flatMap((port) => vipSpecIn(vip)?.rules.find((rule) => serves(rule, port)) ?? []);
  if (spec === null || exposure.probe === "none") return null;
  const { name } = pool.ref;
  const isMysql = rules.some((rule) => leadsToMysql(rule, spec.members));
  const upgrade = featureLevel >= LEVEL_OF.databaseProbes ? "" : "run ananta cluster upgrade, and ";
  const useMysql = `${upgrade}add --probe mysql://${spec.probe?.port ? `:${spec.probe.port}` : ""}`;
  const unchecked = `pool ${name} has no health check, so a service that stops goes unnoticed`;
  if (spec.probe === null && exposure.ports.some(isSeveral))
    return `${unchecked}; name a port, as in --probe tcp://:21`;
  if (rules.length === 0) return null;
  if (spec.probe === null) return `${unchecked}; ${isMysql ? useMysql : "add --probe tcp"}`;
  const { protocol, port: checkedPort } = spec.probe;
  const firstPort = vipSpecIn(vip)?.rules.find((rule) => rule.pool === name && !isSeveral(rule))?.backendPort ?? -1;
  const checksMysql = (ownPort = 0) => [3306, isMysql && ownPort].includes(checkedPort || ownPort || firstPort);
  if (protocol === "tcp" && spec.members.some(({ port }) => checksMysql(port)))
    return `after 100 TCP checks, MySQL and MariaDB block the clients on their own server; ${useMysql}`;
  if (spec.probe.allPorts === true || exposure.probe?.fields.allPorts === false) return null;
  // A member with its own port serves all rules on that port, so one health check covers them.
  if (spec.members.every(({ port }) => port)) return null;
  const checked = spec.probe.port === 0 ? await firstPorts(client, pool) : [spec.probe.port];
  const others = rules.filter(({ backendPort }) => checked.some((port) => port !== backendPort));
  if (others.length === 0) return null;
  const ports = others.map(({ port }) => port).join(", ");
  const remedy =
    featureLevel >= LEVEL_OF.serviceProbes
      ? `to watch all ports, set probe.allPorts with ananta edit pool ${name}`
      : "for a health check of its own, expose a port with --pool NAME --to BACKENDS";
  return (
    `pool ${name} checks only port ${checked.join(" or ")} of its backends, so a failure of ${ports} alone goes ` +
    `unnoticed; ${remedy}`
  );
}

/** Backend ports of each Vip's first rule for the pool. A health check with port 0 uses the oldest Vip's. */
async function firstPorts(client: Client, { ref }: ApplyObject): Promise<readonly number[]> {
  const vips = await readObjects(client, { kind: "Vip", tenant: ref.tenant });
  const ports = vips
    .flatMap(
      (vip) =>
        vipSpecOf(vip).rules.find((rule) => rule.pool === ref.name && rule.backendPort > 0 && !isRange(rule)) ?? [],
    )
    .map(({ backendPort }) => backendPort);
  return [...new Set(ports)];
}
