/** Says why packets do not get through hosts, for `ananta status`, `get hosts` and `scope`. */
import type { HostRow } from "./cluster-rows.js";

const HOSTS_NAMED_MAX = 5;

const LATE_AGENTS: Readonly<Record<string, string>> = {
  late: "agent is late",
  stalled: "agent has not run for more than 5 s",
  missing: "agent is not running",
};

const lateText = (state: string): string =>
  state
    ? `${LATE_AGENTS[state] ?? `agent is ${state}`}; the kernel serves without health checks and changes, and begins outbound flows only in the first 100 s`
    : "";

/** Returns the most specific of the host's faults, without the host's name; "": it has none. */
export const hostFault = ({ problem, unreached, silent, lateAgent }: HostRow["host"]): string =>
  (problem ? `host cannot forward: ${problem}` : "") || unreached || silent || lateText(lateAgent);

/** One sentence for each fault. Hosts with the same fault share it. */
export function hostProblems(hosts: readonly HostRow[]): readonly string[] {
  const names = new Map<string, string[]>();
  for (const { host } of hosts) {
    const fault = hostFault(host);
    if (fault === "") continue;
    const text = host.silent ? `${fault}; its DIPs get no new connections` : fault;
    names.getOrInsert(text, []).push(host.name);
  }
  return [...names].map(([text, all]) => {
    const more = all.length > HOSTS_NAMED_MAX ? ` and ${all.length - HOSTS_NAMED_MAX} more hosts` : "";
    return `${all.slice(0, HOSTS_NAMED_MAX).join(", ")}${more}: ${text}`;
  });
}
