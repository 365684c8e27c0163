/** Decodes and checks the MUXes' reports of host probes, and encodes them again for forwarding to the leader. */
import type { HostId } from "../../lib/core/brands.js";
import { AnantaError } from "../../lib/core/errors.js";
import { AGENT_STATES } from "../../lib/dataplane/host-probe.js";
import type { ananta } from "../../proto/gen/wire.js";
import type { HostsReport, HostReport } from "../stages/host-watch.js";

/** Maximum number of hosts in a report, more than a site has. */
const HOSTS_MAX = 131_072;
const MARKS_MAX = 4;

const VERDICTS: readonly HostReport["verdict"][] = ["good", "silent", "lossy"];

/** Decodes a report. Throws INVALID_ARGUMENT. */
export function hostsFromWire(
  mux: { readonly name: string; readonly bootId: string },
  report: ananta.v1.HostsReport,
): HostsReport {
  const hosts = report.hosts;
  if (hosts.length > HOSTS_MAX)
    throw new AnantaError("INVALID_ARGUMENT", `hosts: ${hosts.length} given; use at most ${HOSTS_MAX}`);
  return {
    mux: mux.name,
    bootId: mux.bootId,
    hearsOthers: report.hearsOthers,
    hosts: hosts.flatMap(({ hostId, verdict, marks, formats, agent }) => {
      const known = VERDICTS[verdict];
      if (known === undefined) return []; // value of a later build
      return [
        {
          hostId: hostId as HostId,
          verdict: known,
          marks: marks.slice(0, MARKS_MAX),
          ...(formats ? { formats } : {}),
          ...(agent ? { agent: AGENT_STATES[agent] ?? "late" } : {}),
        },
      ];
    }),
  };
}

export const hostsToWire = ({ hearsOthers, hosts }: HostsReport): ananta.v1.HostsReport.$Properties => ({
  hearsOthers,
  hosts: hosts.map(({ verdict, marks, agent, ...host }) => ({
    ...host,
    verdict: VERDICTS.indexOf(verdict),
    marks: [...marks],
    ...(agent === undefined ? {} : { agent: AGENT_STATES.indexOf(agent) }),
  })),
});
