/**
 * Passes addresses of members from the log to the transport, and identities of data folders from the transport to the
 * log.
 *
 * (U1) Members that an uncommitted membership removes stay connected: the leader may be one of them and waits for
 * acknowledgements.
 * (U2) An address in the settings overrides that in the log, which cannot be updated after a majority has moved.
 * (U3) With `joinedWith`, the address in a member's hello overrides both, and the leader writes it into the log. The
 * member's API moves to the same host (decision 171).
 */
import type { LogIndex, NodeId } from "../../lib/core/brands.js";
import { membersOf } from "./core/membership.js";
import type { RaftCore } from "./core/raft.js";
import type { RaftMember, RaftNodeConfig } from "./raft-node.js";
import type { RaftTransport } from "./transport/transport.js";

type Addresses = Pick<RaftNodeConfig, "id" | "voters" | "services" | "address" | "service" | "joinedWith">;

/** Returns the address, or undefined for a wildcard address (0.0.0.0 or [::]). */
const reachable = (address: string | undefined): string | undefined =>
  /^(0\.0\.0\.0|\[::\]):/.test(address ?? "") ? undefined : address;

const hostOf = (address: string): string => address.slice(0, address.lastIndexOf(":"));

export class MemberDirectory {
  readonly #config: Addresses;
  #located: { readonly of: readonly RaftMember[]; readonly members: readonly RaftMember[] } | null = null;
  readonly #transport: Pick<RaftTransport, "setMembers">;
  /** Raft addresses of the members, and of members whose removal is not yet committed. */
  readonly #addresses = new Map<NodeId, string>();
  /** (U3) Raft addresses from the hellos of peers, and from the log at the last `updateTransport`. */
  readonly #heard = new Map<NodeId, string>();
  #logged = new Map<NodeId, string>();
  /** Data folders that peers have reported. */
  readonly #folders = new Map<NodeId, string>();
  /** Index of the newest membership that was passed to the transport as committed. */
  #settledIndex: LogIndex | null = null;

  constructor(transport: Pick<RaftTransport, "setMembers">, config: Addresses) {
    this.#transport = transport;
    this.#config = config;
  }

  /** (U2) Returns the members with their effective addresses. The result is cached for the same array. */
  located(members: readonly RaftMember[]): readonly RaftMember[] {
    if (this.#located?.of !== members)
      this.#located = { of: members, members: members.map((one) => this.#locate(one)) };
    return this.#located.members;
  }

  #locate<One extends Pick<RaftMember, "id" | "address" | "service">>(member: One): One {
    const { id, voters, services, address: ownAddress, service: ownService, joinedWith } = this.#config;
    const isChosen = joinedWith?.includes(voters.get(member.id) ?? "") !== true;
    const [address, service] =
      member.id === id
        ? [ownAddress ?? voters.get(id), ownService ?? services?.get(id)]
        : isChosen
          ? [voters.get(member.id), services?.get(member.id)]
          : [];
    const known = { address: reachable(address) ?? member.address, service: reachable(service) ?? member.service };
    const heard = this.#heard.get(member.id) ?? known.address;
    if (heard === known.address) return { ...member, ...known };
    return { ...member, address: heard, service: hostOf(heard) + known.service.slice(hostOf(known.service).length) };
  }

  /** (U3) Records the Raft address from a peer's hello, and updates the transport if it is new. */
  heardAt(peer: NodeId, address: string, core: RaftCore): void {
    if (this.#config.joinedWith === undefined || !reachable(address) || this.#heard.get(peer) === address) return;
    this.#heard.set(peer, address);
    this.#located = null;
    this.updateTransport(core);
  }

  /**
   * Drops an address from a peer's hello when the log changes that peer's address. The leader's is kept: its hello
   * always precedes its entries.
   */
  #forgetOvertaken({ membership, leader }: RaftCore["state"]): void {
    for (const { id, address } of membership.members)
      if (id !== leader && (this.#logged.get(id) ?? address) !== address && this.#heard.delete(id))
        this.#located = null;
    this.#logged = new Map(membership.members.map(({ id, address }) => [id, address]));
  }

  identified(peer: NodeId, folder: string): void {
    this.#folders.set(peer, folder);
  }

  /** Updates the transport after a change of membership, role or commit index. */
  updateTransport({ state }: RaftCore): void {
    const { membership, memberships, role, log } = state;
    this.#forgetOvertaken(state);
    for (const member of membership.members) this.#addresses.set(member.id, this.#locate(member).address);
    const committed = memberships.inForceIndex <= log.commitIndex;
    const departing = role.kind === "leader" ? role.peers.keys() : [];
    const wanted = new Set<NodeId>([...membersOf(membership), ...departing]);
    this.#transport.setMembers({
      addresses: committed ? new Map([...this.#addresses].filter(([id]) => wanted.has(id))) : new Map(this.#addresses),
      removed: committed ? membership.removed.filter((id) => !wanted.has(id)) : [],
    }); // (U1)
    if (!committed) return;
    this.#settledIndex = memberships.inForceIndex;
    for (const id of [...this.#addresses.keys()]) if (!wanted.has(id)) this.#addresses.delete(id);
  }

  /** Calls `updateTransport` if the current membership is committed and the transport does not know that yet. */
  settle(core: RaftCore): void {
    const { memberships, log } = core.state;
    if (memberships.inForceIndex === this.#settledIndex || memberships.inForceIndex > log.commitIndex) return;
    this.updateTransport(core);
  }

  /** On the leader, writes the data folders and new addresses that members have reported into the log. */
  record(core: RaftCore): void {
    if (core.state.role.kind !== "leader") return;
    if (core.state.membership.learners.length > 0) this.#recordFolders(core);
    if (this.#config.joinedWith !== undefined) this.#recordMoves(core);
  }

  /** (U3) Writes members' changed addresses into the log. */
  #recordMoves(core: RaftCore): void {
    for (const member of core.state.membership.members) {
      const address = member.id === this.#config.id ? this.#addresses.get(member.id) : this.#heard.get(member.id);
      if (address !== undefined && address !== member.address)
        core.changeMembership({ kind: "move", member: this.#locate(member) });
    }
  }

  /** Records a learner's data folder in the log once the learner has reported it (`Member.folder`). */
  #recordFolders(core: RaftCore): void {
    const { membership } = core.state;
    for (const { id, folder: named } of membership.members) {
      const folder = this.#folders.get(id);
      if (named === "" && folder !== undefined && membership.learners.includes(id))
        core.changeMembership({ kind: "name-folder", id, folder });
    }
  }
}
