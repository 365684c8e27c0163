/**
 * Asks MUXes and hosts about captures. Each has streams to two replicas only, so the other replicas are asked for those
 * that have none here.
 */
import type { HostId } from "../../../lib/core/brands.js";
import type { ananta } from "../../../proto/gen/wire.js";
import type { AgentStreams } from "../../projection/agent-streams.js";
import type { MuxStreams } from "../../projection/mux-streams.js";
import type { ReplicaView } from "../../replica-view.js";
import { REPLICA_ASK_CAPTURES } from "../methods.js";
import { askOtherReplicas } from "../other-replicas.js";

/** Time limit in ms for other replicas. A MUX or host answers its replica within 1 s or not at all. */
const OTHERS_DEADLINE_MS = 1_500;

type Question = ananta.v1.CaptureQuestion.$Properties;
export type Answer = ananta.v1.CaptureAnswer.$Properties;

/** Names of MUXes and hosts. */
export interface Places {
  readonly muxes: readonly string[];
  readonly hosts: readonly string[];
}

/** Answers by name. Places that did not answer in time are missing. */
export interface Answers {
  readonly muxes: ReadonlyMap<string, Answer>;
  readonly hosts: ReadonlyMap<string, Answer>;
}

export class AskPlaces {
  readonly #replica: ReplicaView;
  readonly #muxStreams: MuxStreams;
  readonly #agentStreams: AgentStreams;

  constructor(replica: ReplicaView, muxStreams: MuxStreams, agentStreams: AgentStreams) {
    this.#replica = replica;
    this.#muxStreams = muxStreams;
    this.#agentStreams = agentStreams;
  }

  async ask(places: Places, question: Question): Promise<Answers> {
    const answers = await this.askHere(places, question);
    const muxes = new Map(answers.muxes);
    const hosts = new Map(answers.hosts);
    const missing = {
      muxes: places.muxes.filter((name) => !muxes.has(name)),
      hosts: places.hosts.filter((name) => !hosts.has(name)),
    };
    if (missing.muxes.length + missing.hosts.length === 0) return answers;
    const request = { ...missing, question };
    for (const other of await askOtherReplicas(this.#replica, REPLICA_ASK_CAPTURES, request, OTHERS_DEADLINE_MS)) {
      for (const [name, answer] of Object.entries(other.muxes ?? {})) muxes.set(name, answer);
      for (const [name, answer] of Object.entries(other.hosts ?? {})) hosts.set(name, answer);
    }
    return { muxes, hosts };
  }

  /** Asks only those with a stream to this replica. */
  async askHere({ muxes, hosts }: Places, question: Question): Promise<Answers> {
    const { state } = this.#replica;
    const wanted = new Set(hosts);
    const ids = new Map<HostId, string>(
      state.hosts().flatMap(({ hostId, name }) => (wanted.has(name) ? [[hostId, name] as const] : [])),
    );
    const [fromMuxes, fromHosts] = await Promise.all([
      this.#muxStreams.askCaptures(new Set(muxes), question),
      this.#agentStreams.askCaptures(new Set(ids.keys()), question),
    ]);
    return { muxes: fromMuxes, hosts: new Map([...fromHosts].map(([id, answer]) => [ids.get(id) ?? "", answer])) };
  }

  /** Answers another replica. */
  async answer(request: ananta.v1.AskCapturesRequest.$Properties): Promise<ananta.v1.AskCapturesResponse.$Properties> {
    const places = { muxes: request.muxes ?? [], hosts: request.hosts ?? [] };
    const { muxes, hosts } = await this.askHere(places, request.question ?? {});
    return { muxes: Object.fromEntries(muxes), hosts: Object.fromEntries(hosts) };
  }
}
