/** [pure] The part of prometheus.yml that scrapes the servers of a site. */
import { endpointText } from "../../lib/core/address.js";
import type { IpAddress } from "../../lib/core/brands.js";
import type { ananta } from "../../proto/gen/wire.js";
import { ROLE_FACTS } from "./process-settings.js";
import { ROLES } from "./site-schema.js";

interface Target {
  readonly job: string;
  readonly server: string;
  readonly address: string;
}

/** Returns one scrape target per process. A spare server (manager role, node id 0) runs no Manager. */
export const targetsOf = (servers: readonly ananta.v1.Server[]): readonly Target[] =>
  ROLES.flatMap((role) =>
    servers
      .filter(({ roles, nodeId, leaving }) => !leaving && roles.includes(role) && (role !== "manager" || nodeId > 0))
      .map(({ name, address }) => ({
        job: `ananta-${ROLE_FACTS[role].program}`,
        server: name,
        address: endpointText(address as IpAddress, ROLE_FACTS[role].opsPort),
      })),
  );

export function scrapeConfigs(targets: readonly Target[]): string {
  const lines = targets.flatMap(({ job, server, address }, at) => [
    ...(targets[at - 1]?.job === job ? [] : [`  - job_name: ${job}`, "    static_configs:"]),
    `      - { targets: ["${address}"], labels: { server: "${server}" } }`,
  ]);
  return ["scrape_configs:", ...lines, ""].join("\n");
}
