/** The MUXes' side of the fake Managers: joins, leaves and leases, each of which tests can lose or refuse. */
import type { IpAddress, LogIndex, MuxId } from "../../../lib/core/brands.js";
import { muxItemKey, type MuxChange, type MuxItem } from "../../../lib/dataplane/mux-items.js";
import { encodeMuxItem } from "../../../lib/projection/mux-item-codec.js";
import { MUX_FOLLOW } from "../../../manager/api/methods.js";
import type { ananta } from "../../../proto/gen/wire.js";
import { FakeCluster, ItemLog, type Session } from "../../kit/fake-managers.js";

type FromMux = ananta.v1.MuxToManager.$Properties;
type ToMux = ananta.v1.ManagerToMux.$Properties;
type MuxSession = Session<FromMux, ToMux>;

export class MuxCluster extends FakeCluster<FromMux, ToMux> {
  readonly method = MUX_FOLLOW;
  readonly beatMs = 100;
  /** Time in ms since a quorum last was known to work, as all replicas report it. */
  quorumAgeMs = 5;
  /** True confirms the newest acknowledgement in heartbeats; false confirms none any more. */
  confirms = true;
  /** True commits joins and leaves; false loses them. */
  commitsRequests = true;
  /** Refusal that is returned instead of a commit. */
  refusal: { code: string; reason: string } | null = null;
  readonly log = new ItemLog<MuxItem>(muxItemKey, (items) => ({ muxItems: items.map(encodeMuxItem) }));
  readonly items = this.log.items;
  readonly requests: {
    readonly kind: "join" | "leave";
    readonly session: string;
    readonly sequence: number;
    readonly replica: string;
    /** Membership that a leave ends. */
    readonly incarnation?: number;
  }[] = [];
  readonly #joins = new Set<string>();
  readonly #incarnations = new Map<string, number>();
  readonly #renewals = new WeakMap<MuxSession, number>();

  commit(...changes: readonly MuxChange[]): number {
    return this.append(this.log, changes);
  }

  /** Simulates a restore: another epoch, in which the log begins again. */
  restore(items: readonly MuxItem[], index: number): void {
    this.epoch++;
    this.index = index;
    this.log.reset(items);
  }

  receive(session: MuxSession, { hello, ack, join, leave }: FromMux): void {
    const { replica, stream, first } = session;
    if (hello && !replica.isSilent)
      replica.welcome(session, this.log, { welcome: { identity: replica.identity, appliedIndex: replica.applied } });
    if (ack) this.#renewals.set(session, Math.max(this.#renewals.get(session) ?? 0, ack.renewal ?? 0));
    const origin = (join ?? leave)?.origin;
    if (!origin) return;
    const request = { session: origin.session ?? "", sequence: origin.sequence ?? 0 };
    const ended = leave?.incarnation ? { incarnation: leave.incarnation } : {};
    this.requests.push({ kind: join ? "join" : "leave", ...request, replica: replica.address, ...ended });
    const mux = { name: first.hello?.identity?.node ?? "", bootId: first.hello?.identity?.bootId ?? "" };
    if (this.refusal !== null) stream.send({ refused: this.refusal });
    else if (!this.commitsRequests) return;
    else if (join) this.#join(`${request.session}/${request.sequence}`, mux, first.hello?.address as IpAddress);
    else
      for (const [key, item] of this.items)
        if (item.kind === "mux" && item.name === mux.name && item.bootId === mux.bootId)
          this.commit({ op: "remove", key });
  }

  beat(session: MuxSession): ToMux {
    const { applied, quorumAgeMs } = session.replica;
    return {
      beat: {
        appliedIndex: applied,
        quorumAgeMs: Math.round(quorumAgeMs ?? this.quorumAgeMs),
        leaderInOfficeMs: 60_000,
        confirmedRenewal: this.confirms ? (this.#renewals.get(session) ?? 0) : 0,
        leader: this.leader,
      },
    };
  }

  #join(origin: string, { name, bootId }: { name: string; bootId: string }, address: IpAddress): void {
    if (this.#joins.has(origin)) return;
    this.#joins.add(origin);
    const incarnation = (this.#incarnations.get(name) ?? 0) + 1;
    this.#incarnations.set(name, incarnation);
    const muxId = ([...this.#incarnations.keys()].indexOf(name) + 1) as MuxId;
    const joinedIndex = (this.index + 1) as LogIndex;
    this.commit({ op: "upsert", item: { kind: "mux", muxId, name, incarnation, address, bootId, joinedIndex } });
  }
}
