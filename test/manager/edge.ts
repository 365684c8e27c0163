/**
 * API and streams of one replica over a state machine that the test controls. Submitted commands are applied at once,
 * after encoding and decoding as in the real log.
 */
import { nodeId, type LogIndex } from "../../lib/core/brands.js";
import { AnantaError } from "../../lib/core/errors.js";
import type { CallContext, ServedStream, StreamListener } from "../../lib/runtime/env.js";
import { managerConfig } from "../../manager/config.js";
import type { Leader } from "../../manager/leader.js";
import { Acknowledgements } from "../../manager/projection/acknowledgements.js";
import { AgentStreams } from "../../manager/projection/agent-streams.js";
import { EffectLog } from "../../manager/projection/effect-log.js";
import { MuxSafeIndex } from "../../manager/projection/mux-safe-index.js";
import { SharedTicker } from "../../lib/runtime/periodic.js";
import { MuxStreams } from "../../manager/projection/mux-streams.js";
import type { ReplicaView } from "../../manager/replica-view.js";
import { refusal } from "../../manager/stages/submission.js";
import type { SubmittedCommand } from "../../manager/state/commands/commands.js";
import type { CommandResult } from "../../manager/state/commands/results.js";
import { silentLog } from "../kit/silent-log.js";
import { virtualTime } from "../kit/virtual-time.js";
import { Site } from "./state/fixture.js";
import { decoded, type MessageClass } from "../kit/decoded.js";
import { assert } from "../../lib/core/assert.js";

export const CLUSTER_ID = "c1".padEnd(32, "0");
export const CALL: CallContext = {
  peer: "test",
  identity: null,
  deadlineMs: 5_000,
  signal: new AbortController().signal,
};

const hex = (text: string): string => Buffer.from(text).toString("hex").padEnd(32, "0").slice(0, 32);
export const bootIdOf = hex;

/** One end of a stream: it records messages and the end, and the test opens and closes its flow-control window. */
export class FakeStream<Out, In> implements ServedStream<Out, In> {
  readonly peer = "test:1";
  readonly identity = null;
  readonly sent: Out[] = [];
  ended: AnantaError | null | undefined;
  reading = true;
  isPaused = false;
  #listener: StreamListener<In> | null = null;
  readonly #incoming: MessageClass<In, In> | null;

  /** `incoming`: class of the messages that `deliver` takes. The listener receives them decoded, as from a network. */
  constructor(incoming: MessageClass<In, NoInfer<In>> | null = null) {
    this.#incoming = incoming;
  }

  send(message: Out): boolean {
    if (this.ended !== undefined) return true;
    this.sent.push(message);
    return this.reading;
  }

  listen(listener: StreamListener<In>): void {
    this.#listener = listener;
  }

  setPaused(isPaused: boolean): void {
    this.isPaused = isPaused;
  }

  end(error?: AnantaError): void {
    this.ended ??= error ?? null;
  }

  deliver(message: In): void {
    assert(this.#incoming !== null, "a stream that delivers messages knows their class");
    this.#listener?.message(decoded(this.#incoming, message));
  }

  close(): void {
    this.#listener?.closed(null);
  }

  drain(): void {
    this.reading = true;
    this.#listener?.drained?.();
  }

  take(): readonly Out[] {
    return this.sent.splice(0);
  }
}

export function edge() {
  const { time, clock } = virtualTime();
  const site = new Site();
  const effects = new EffectLog(0 as LogIndex);
  const muxSafeIndex = new MuxSafeIndex();
  const submitted: SubmittedCommand[] = [];
  const poisoned: string[] = [];
  let readPoints = 0;
  let committed = 0;
  let atReadPoint = (): void => undefined;
  let role: "leader" | "follower" = "leader";
  const term = 1;

  const submit = ({ origin, command }: SubmittedCommand): CommandResult => {
    submitted.push({ origin, command });
    try {
      const result = site.apply(command, origin);
      if (site.last !== null) effects.append(site.last);
      muxSafeIndex.advance(site.machine.appliedIndex);
      return result;
    } catch (caught) {
      poisoned.push(AnantaError.from(caught).message);
      return refusal(AnantaError.from(caught));
    }
  };
  const raft = {
    status: () => ({ role, term }),
    membershipIndex: () => 0,
    readIndex: () => {
      readPoints += 1;
      atReadPoint();
      return Promise.resolve(Math.max(committed, site.machine.appliedIndex) as LogIndex);
    },
  };
  const replica = {
    env: { clock, log: silentLog, entropy: (bytes: number) => new Uint8Array(bytes) },
    config: managerConfig({ nodeId: nodeId(1), clusterId: CLUSTER_ID, dataFolder: "/data", replicas: [] }),
    ticker: new SharedTicker(clock),
    bootId: hex("replica"),
    incarnation: () => 1,
    state: site.machine,
    effects,
    muxSafeIndex,
    raft: () => raft,
    leader: () => null,
    submit: (command: SubmittedCommand) => Promise.resolve(submit(command)),
    whenApplied: () => Promise.resolve(),
    whenCaughtUp: () => Promise.resolve(),
    appliedIndex: () => site.machine.appliedIndex,
    quorumAgeMs: () => 0,
  } as unknown as ReplicaView;

  const reports: string[] = [];
  const leader: Leader = {
    openMax: { snat: Infinity, others: Infinity },
    submit: () => undefined,
    muxReported: ({ name, bootId, index }) =>
      reports.push(`${name}/${Buffer.from(bootId, "hex").toString().replaceAll("\0", "")} ${index}`),
    hostReported: (host, index) => reports.push(`host ${host} ${index}`),
    overloadReported: ({ mux, topTalkers }) => reports.push(`overload ${mux} ${topTalkers.length}`),
    hostsReported: ({ mux, hosts }) => reports.push(`hosts ${mux} ${hosts.length}`),
    hostAnswered: (host) => reports.push(`answer of host ${host}`),
    confirmedRenewal: () => 0,
    leadingMs: () => 0,
  };
  const acknowledgements = new Acknowledgements(() => leader);
  const agents = new AgentStreams({ replica, acknowledgements, leader: () => leader });
  const muxes = new MuxStreams({ replica, acknowledgements, leader: () => leader });
  submit({
    origin: null,
    command: {
      kind: "bootstrap",
      clusterId: CLUSTER_ID,
      clusterEpoch: 1,
      hashKey: "0123456789abcdef",
      muxKey: "f".repeat(32),
    },
  });

  return {
    time,
    site,
    replica,
    effects,
    submit,
    submitted,
    poisoned,
    acknowledgements,
    reports,
    agents,
    muxes,
    identity: (node: string, boot: string) => ({ clusterId: CLUSTER_ID, clusterEpoch: 1, node, bootId: hex(boot) }),
    get readPoints() {
      return readPoints;
    },
    /** Called when this replica asks the leader for the commit index. `learn` delivers it. */
    onReadPoint: (learn: () => void) => {
      atReadPoint = learn;
    },
    /** Entries up to this index are committed, and not applied here yet. */
    commit: (index: number) => {
      committed = index;
    },
    setRole: (to: typeof role) => {
      role = to;
    },
  };
}

/** New origins for the requests of one client. */
export function origins(session: string): () => { session: string; sequence: number } {
  let sequence = 0;
  return () => ({ session: hex(session), sequence: ++sequence });
}
