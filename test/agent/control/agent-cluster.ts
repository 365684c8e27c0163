/** The Host Agents' side of the fake Managers: hosts and SNAT ports, whose requests tests can lose or refuse. */
import type { DipId, HostId, IpAddress, MuxId, VipId } from "../../../lib/core/brands.js";
import { hostItemKey, type HostChange, type HostItem } from "../../../lib/dataplane/host-items.js";
import { encodeHostItem } from "../../../lib/projection/host-item-codec.js";
import { AGENT_FOLLOW } from "../../../manager/api/methods.js";
import type { ananta } from "../../../proto/gen/wire.js";
import { FakeCluster, ItemLog, type Session } from "../../kit/fake-managers.js";

type FromAgent = ananta.v1.AgentToManager.$Properties;
type ToAgent = ananta.v1.ManagerToAgent.$Properties;
type AgentSession = Session<FromAgent, ToAgent>;
type Request = ananta.v1.SnatRequest.$Properties;

export const VIP = "203.0.113.10" as IpAddress;
const VIP_ID = 1 as VipId;
const FIRST_RANGE = 128;

class Host extends ItemLog<HostItem> {
  readonly hostId: HostId;
  incarnation = 0;
  bootId = "";

  constructor(hostId: HostId) {
    super(hostItemKey, (items) => ({ hostItems: items.map(encodeHostItem) }));
    this.hostId = hostId;
  }
}

export class AgentCluster extends FakeCluster<FromAgent, ToAgent> {
  readonly method = AGENT_FOLLOW;
  readonly beatMs = 3_000;
  override index = 1;
  /** True executes requests; false loses them in transit. */
  executes = true;
  /** True sends answers; false executes requests without an answer. */
  answers = true;
  /** Refusal that is returned instead of executing. `index`: log entry that refused it; default: it reached none. */
  refusal: { code: string; reason: string; retryAfterMs: number; index?: number } | null = null;
  /** Declared ranges that the answer refuses. */
  refusedRanges: ananta.v1.OwnedBlock.$Properties[] = [];
  /** Window that welcomes name; 0: these Managers have none, like those of the releases. */
  initialWindow = 0;
  /** All windows that agents have asked for. */
  readonly wantedWindows: ananta.v1.SnatWindow.$Properties[] = [];
  readonly hosts = new Map<string, Host>();
  /** DIP by range. */
  readonly owners = new Map<string, DipId>();
  readonly hellos: ananta.v1.AgentHello.$Properties[] = [];
  /** All received requests, with the replica and the time. */
  readonly requests: { readonly request: Request; readonly replica: string; readonly atMs: number }[] = [];
  /** Answers of executed requests by origin, once each. */
  readonly executed = new Map<string, ananta.v1.SnatAnswer.$Properties>();
  readonly #dips = new Map<string, DipId>();
  #nextRange = FIRST_RANGE;
  /** Term of the leader that each stream was last told. */
  readonly #toldTerms = new WeakMap<AgentSession, number>();

  commit(host: Host, ...changes: readonly HostChange[]): number {
    return this.append(host, changes);
  }

  host(name: string): Host {
    const host = this.hosts.get(name);
    if (host === undefined) throw new Error(`no host ${name}`);
    return host;
  }

  receive(session: AgentSession, { hello, requests }: FromAgent): void {
    const { replica, stream, first, log } = session;
    if (replica.isSilent) return;
    if (hello) {
      const host = this.#register(hello);
      const dips = [...host.items.values()].filter((item) => item.kind === "dip");
      const { hostId, incarnation } = host;
      const { refusedRanges, index, initialWindow } = this;
      const welcome = { identity: replica.identity, hostId, incarnation, dips, refusedRanges, index, initialWindow };
      replica.welcome(session, host, { welcome });
    }
    this.wantedWindows.push(...(requests?.wantedWindows ?? []));
    for (const request of requests?.requests ?? []) {
      this.requests.push({ request, replica: replica.address, atMs: replica.env.clock.nowMs() });
      if (!this.executes || log === null) continue;
      const answer = this.execute(this.host(first.hello?.identity?.node ?? ""), request);
      if (this.answers) stream.send({ answers: { answers: [answer] } });
    }
  }

  /** Names the leader only if it is new on this stream. */
  beat(session: AgentSession): ToAgent {
    const leader = this.leader?.term === this.#toldTerms.get(session) ? null : this.leader;
    if (leader !== null) this.#toldTerms.set(session, leader.term);
    return { beat: { appliedIndex: this.index, leader } };
  }

  #register(hello: ananta.v1.AgentHello.$Properties): Host {
    this.hellos.push(hello);
    const name = hello.identity?.node ?? "";
    const bootId = hello.identity?.bootId ?? "";
    const known = this.hosts.get(name);
    if (known?.bootId === bootId) return known;
    const host = known ?? new Host((this.hosts.size + 1) as HostId);
    this.hosts.set(name, host);
    host.incarnation++;
    host.bootId = bootId;
    const changes: HostChange[] = [
      { op: "upsert", item: { kind: "site", hashKey: Uint8Array.of(1, 2, 3, 4, 5, 6, 7, 8) } },
      { op: "upsert", item: { kind: "mux", muxId: 1 as MuxId, address: "10.255.0.1" as IpAddress } },
    ];
    for (const dip of hello.dips ?? []) {
      const dipId = this.#dips.get(dip.address ?? "") ?? ((this.#dips.size + 1) as DipId);
      this.#dips.set(dip.address ?? "", dipId);
      const address = dip.address as IpAddress;
      changes.push({
        op: "upsert",
        item: { kind: "dip", dipId, address, locator: (dip.locator ?? address) as IpAddress, tenant: dip.tenant ?? "" },
      });
      changes.push({ op: "upsert", item: { kind: "outbound", dipId, vipId: VIP_ID, vip: VIP } });
    }
    const declared = new Set((hello.heldRanges ?? []).flatMap(({ block }) => each(block)));
    for (const [key, item] of host.items)
      if (item.kind === "range" && !declared.has(`${item.protocol}/${item.range}`)) changes.push({ op: "remove", key });
    this.commit(host, ...changes);
    return host;
  }

  execute(host: Host, request: Request): ananta.v1.SnatAnswer.$Properties {
    const key = `${request.origin?.session ?? ""}/${request.origin?.sequence ?? 0}`;
    const remembered = this.executed.get(key);
    if (remembered !== undefined) return remembered;
    const sequence = request.origin?.sequence ?? 0;
    const dipId = request.dipId as DipId;
    let answer: ananta.v1.SnatAnswer.$Properties;
    if (this.refusal !== null) answer = { sequence, index: 0, ...this.refusal };
    else if (request.allocate) {
      const protocol = request.allocate.protocol as 6 | 17;
      const count = Math.ceil((request.allocate.ports ?? 0) / 8);
      const range = this.#nextRange;
      this.#nextRange += count;
      answer = {
        sequence,
        index: this.grant(host, dipId, protocol, range, count),
        blocks: [{ vip: VIP, protocol, range, count }],
      };
    } else {
      const keys = (request.release?.blocks ?? []).flatMap((block) =>
        each(block).map((one) => `range/${VIP_ID}/${one}`),
      );
      for (const one of keys) this.owners.delete(one);
      answer = { sequence, index: this.commit(host, ...keys.map((one): HostChange => ({ op: "remove", key: one }))) };
    }
    this.executed.set(key, answer);
    return answer;
  }

  grant(host: Host, dipId: DipId, protocol: 6 | 17, range: number, count: number): number {
    const items = Array.from({ length: count }, (_, n): HostItem => ({
      kind: "range",
      vipId: VIP_ID,
      vip: VIP,
      protocol,
      range: range + n,
      dipId,
    }));
    for (const item of items) this.owners.set(hostItemKey(item), dipId);
    return this.commit(host, ...items.map((item): HostChange => ({ op: "upsert", item })));
  }

  dips(host: Host): readonly DipId[] {
    return [...host.items.values()].flatMap((item) => (item.kind === "dip" ? [item.dipId] : []));
  }
}

const each = (block: ananta.v1.RangeBlock.$Properties | null | undefined): readonly string[] =>
  Array.from({ length: block?.count ?? 0 }, (_, n) => `${block?.protocol ?? 0}/${(block?.range ?? 0) + n}`);
