/** Transport state of another replica: the streams in both directions, and whether its process is alive. */
import type { NodeId } from "../../../lib/core/brands.js";
import type { MessageStream } from "../../../lib/runtime/env.js";
import type { RaftFrame, WireWelcome } from "./methods.js";
import type { PeerLane } from "./peer-lane.js";
import type { Lane } from "./transport.js";

export const LANES: readonly Lane[] = ["control", "bulk"];

export class Peer {
  readonly id: NodeId;
  readonly address: string;
  /** False for a connected replica that is not in this replica's membership. */
  member: boolean;
  readonly lanes: Record<Lane, PeerLane>;
  /** Streams that the peer opened, with the boot id of its process. */
  readonly incoming = new Map<MessageStream<WireWelcome, RaftFrame>, string>();
  bootId: string | null = null;
  /** Highest feature level that the peer's build supports; null: not yet reported. */
  featureLevel: number | null = null;
  /** Boot id of the process that last accepted each lane. */
  readonly laneBootIds: Record<Lane, string | null> = { control: null, bulk: null };
  /** True when a connection to the peer was refused and no stream has opened since. */
  refused = false;
  /** Reason why the peer refuses this replica; null: it accepts it, or nothing is known. */
  refusal: string | null = null;
  /** Total number of streams opened from or to the peer. */
  contacts = 0;
  /** True while a plain connection attempt is in progress. */
  probing = false;
  /** True when `gone` was reported and no stream opened since. */
  goneReported = false;
  /** Time in ms since which messages were sent without an answer; null: none are unanswered. */
  unansweredSinceMs: number | null = null;

  constructor(id: NodeId, address: string, member: boolean, lanes: Record<Lane, PeerLane>) {
    this.id = id;
    this.address = address;
    this.member = member;
    this.lanes = lanes;
  }

  get isConnected(): boolean {
    return this.incoming.size > 0 || LANES.some((lane) => this.lanes[lane].open);
  }

  /** Notes that a stream from or to the peer has opened. */
  contacted(): void {
    this.refused = false;
    this.contacts++;
    this.goneReported = false;
  }

  stop(): void {
    for (const lane of LANES) this.lanes[lane].stop();
    for (const stream of this.incoming.keys()) stream.end();
    this.incoming.clear();
  }
}
