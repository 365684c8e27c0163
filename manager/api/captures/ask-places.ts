/** Asks MUXes and hosts about captures. */
import type { ananta } from "../../../proto/gen/wire.js";
import { replicas } from "../methods.js";
import { type Answers, gather, keyOfHost, keyOfMux, type Question } from "../other-replicas.js";
import type { Parts } from "../parts.js";

export type Answer = ananta.v1.CaptureAnswer.$Properties;

/** Names of MUXes and hosts. */
export interface Places {
  readonly muxes: readonly string[];
  readonly hosts: readonly string[];
}

const CAPTURES: Question<typeof replicas.askCaptures, Answer> = {
  method: replicas.askCaptures,
  deadlineMs: 3_000, // covers confirming the ticket (`tickets.ts`), plus 1 s for a MUX or host to answer
  answersIn: ({ muxes, hosts }) => [
    ...Object.entries(muxes ?? {}).map(([name, answer]) => [keyOfMux(name), answer] as const),
    ...Object.entries(hosts ?? {}).map(([name, answer]) => [keyOfHost(name), answer] as const),
  ],
  narrow: (request, here) => ({
    ...request,
    muxes: (request.muxes ?? []).filter((name) => !here.has(keyOfMux(name))),
    hosts: (request.hosts ?? []).filter((name) => !here.has(keyOfHost(name))),
  }),
};

/** Returns the answers by `keyOfMux` and `keyOfHost`. */
export async function askPlaces(
  parts: Parts,
  { muxes, hosts }: Places,
  question: ananta.v1.CaptureQuestion.$Properties,
): Promise<Answers<Answer>> {
  const request = { muxes: [...muxes], hosts: [...hosts], question };
  const here = new Map(CAPTURES.answersIn(await askPlacesHere(parts, request)));
  const isComplete = (): boolean => [...muxes.map(keyOfMux), ...hosts.map(keyOfHost)].every((key) => here.has(key));
  return parts.tickets.during((passedOnBy) => {
    const passed = { ...request, passedOnBy };
    return gather(parts.replica, CAPTURES, passed, { here, isComplete });
  });
}

/** Asks only the MUXes and hosts that have a stream to this replica. */
export async function askPlacesHere(
  { replica, muxStreams, agentStreams }: Parts,
  request: ananta.v1.AskCapturesRequest.$Properties,
): Promise<ananta.v1.AskCapturesResponse.$Properties> {
  const question = request.question ?? {};
  const wanted = new Set(request.hosts);
  const names = new Map(
    replica.state.hosts().flatMap(({ hostId, name }) => (wanted.has(name) ? [[hostId, name] as const] : [])),
  );
  const [muxes, hosts] = await Promise.all([
    muxStreams.askCaptures(new Set(request.muxes), question),
    agentStreams.askCaptures(new Set(names.keys()), question),
  ]);
  return {
    muxes: Object.fromEntries(muxes),
    hosts: Object.fromEntries([...hosts].map(([id, answer]) => [names.get(id) ?? "", answer])),
  };
}
