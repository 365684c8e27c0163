/** A host that ignores its window and all retry times: it sends requests as fast as its stream takes them. */
import { AnantaError } from "../../../lib/core/errors.js";
import type { Channel, MessageStream } from "../../../lib/runtime/env.js";
import type { ananta } from "../../../proto/gen/wire.js";
import { FOLLOW } from "../snat/agent-stream.js";
import { TCP, UDP } from "./asking.js";

const REQUESTS_PER_MESSAGE = 1_024;

export interface IgnoringSenderOptions {
  readonly channel: Channel;
  readonly clusterId: string;
  readonly host: string;
  /** Returns 32 random hex digits. */
  readonly newId: () => string;
  readonly tenant: string;
  readonly dips: readonly string[];
}

export class IgnoringSender {
  answerCount = 0;
  isOver = false;
  readonly #channel: Channel;
  readonly #stream: MessageStream<ananta.v1.AgentToManager.$Properties, ananta.v1.ManagerToAgent>;
  readonly #session: string;
  #dipIds: readonly number[] = [];
  #sequence = 0;

  /** Resolves when the Managers know the host and its DIPs. */
  static start({ channel, clusterId, host, newId, tenant, dips }: IgnoringSenderOptions): Promise<IgnoringSender> {
    const sender = new IgnoringSender(channel, newId());
    return new Promise((resolve, reject) => {
      sender.#stream.listen({
        message: ({ welcome, answers }) => {
          sender.answerCount += answers?.answers.length ?? 0;
          if (!welcome) return;
          sender.#dipIds = welcome.dips.map(({ dipId }) => dipId);
          resolve(sender);
        },
        drained: () => sender.flood(),
        closed: (error) => {
          sender.isOver = true;
          reject(error ?? new AnantaError("UNAVAILABLE", "the stream ended"));
        },
      });
      sender.#stream.send({
        hello: {
          identity: { clusterId, clusterEpoch: 1, node: host, bootId: newId() },
          dips: dips.map((address) => ({ tenant, address })),
          origin: { session: newId(), sequence: 1 },
        },
      });
    });
  }

  constructor(channel: Channel, session: string) {
    this.#channel = channel;
    this.#stream = channel.open(FOLLOW);
    this.#session = session;
  }

  /** Sends until flow control blocks the stream, and goes on whenever it is free again. */
  flood(): void {
    if (this.isOver) return;
    const requests = Array.from({ length: REQUESTS_PER_MESSAGE }, () => {
      const sequence = ++this.#sequence;
      const dipId = this.#dipIds[(sequence >> 1) % this.#dipIds.length]!; // in range
      const allocate = { protocol: sequence % 2 === 0 ? TCP : UDP, ports: 8 };
      return { origin: { session: this.#session, sequence }, dipId, allocate };
    });
    if (this.#stream.send({ requests: { requests } })) setImmediate(() => this.flood());
  }

  close(): void {
    this.isOver = true;
    this.#channel.close();
  }
}
