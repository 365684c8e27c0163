/**
 * `managers-state` prints one line of JSON, a `ManagersState`, for each line on stdin. It stays connected, so an answer
 * costs a small part of what the commands `status`, `get` and `capture list` would.
 */
import { createInterface } from "node:readline";
import { clusterView } from "../../../cli/status/cluster-view.js";
import { connect, operator } from "../../../lib/client/index.js";
import { KINDS } from "../../../lib/objects/kinds.js";

/** `SharedSite` explains facts and problems. */
export interface ManagersState {
  readonly facts: readonly string[];
  readonly problems: readonly string[];
  /** Addresses of all VIPs. */
  readonly vips: readonly string[];
}

const endpoints = process.env["ANANTA_ENDPOINTS"]?.split(",") ?? [];
const client = connect({ endpoints, certificates: process.env["ANANTA_CERTIFICATES"] });

async function read(): Promise<ManagersState> {
  const [surveys, captures, ...lists] = await Promise.all([
    client.survey(),
    client.read(operator.listCaptures, {}),
    ...KINDS.map((kind) => client.list(kind)),
  ]);
  const { health, problems: ofStatus, featureLevel, muxes, hosts } = clusterView(surveys, Date.now());
  const facts = [
    `feature level ${featureLevel ?? "unknown"}`,
    ...muxes.map(({ mux }) => `MUX ${mux.name}${mux.drain ? ", drained" : ""}`),
    ...hosts.map(({ host }) => `host ${host.name} with ${host.dips.toSorted().join(", ")}`),
  ];
  const problems = health === "healthy" ? [] : [`status: ${health}`, ...ofStatus];
  for (const { metadata, status, ...spec } of lists.flat()) {
    const name = `${metadata?.tenant ?? ""}/${metadata?.name ?? ""}`;
    facts.push(`${name} ${JSON.stringify(spec)}`);
    for (const { type, status: holds, message } of status?.conditions ?? [])
      if (!holds) problems.push(`${name} is not ${type}: ${message}`);
    for (const { dip, health } of status?.members ?? [])
      if (health !== "up") problems.push(`${dip} of ${name} is ${health}`);
  }
  for (const { name, captures: own } of captures.response.places)
    for (const capture of own) if (capture.ended === "") problems.push(`${name} still captures ${capture.name}`);
  return { facts, problems, vips: lists.flat().flatMap(({ vip }) => vip?.address ?? []) };
}

for await (const _ of createInterface({ input: process.stdin })) {
  const state = await read().catch((caught: unknown) => ({ facts: [], problems: [String(caught)], vips: [] }));
  process.stdout.write(`${JSON.stringify(state)}\n`);
}
client.close();
