/**
 * Sticky clients: in a pool with `affinitySeconds`, rules with client affinity keep a client at its member when the
 * Maglev table changes. A client is identified by the hash that selects its slot. Only the host can distinguish a real
 * client from a forged source address, so hosts write the stick tables of all MUXes:
 *
 *     host: a handshake, or a flow's second datagram --STICKY_CLIENTS--> every MUX: entry in its stick table
 *     host: all its clients, when a MUX starts and every minute --STICKY_CLIENTS--> every MUX
 *     host that has started --STICKY_REQUEST--> every MUX --the member's clients, to STICKY_PORT--> host
 *
 * Hosts sign their messages (`host-message.ts`). A request has the id of a pool. The other messages have a list:
 *
 *     0   4  id of the pool
 *     4   4  id of the member's DIP
 *     8   8  per client: hash (4 bytes); age in ms times two, plus one for UDP (4 bytes)
 *
 * An empty list ends a member's full report. A MUX that has started waits for the full reports before it announces.
 *
 * (A1) A client belongs to the member that it used last. Ages make that independent of the order of messages.
 * (A2) No client is evicted for another. A client that finds no room in the table follows the hash alone.
 */

/** UDP port at both ends of a MUX's answer. */
export const STICKY_PORT = 46_807;
/** Maximum number of clients in one message, which then fits 1,280 bytes with all headers. */
const CLIENTS_MAX = 128;
const HEAD_BYTES = 8;
const CLIENT_BYTES = 8;

export interface StickyClient {
  readonly hash: number;
  /** Time in ms since the last flow of the client that its host has reported. */
  readonly ageMs: number;
  readonly isUdp: boolean;
}

export interface ClientList {
  readonly poolId: number;
  readonly dipId: number;
  readonly clients: readonly StickyClient[];
}

/** Interval in ms of a host's reports. A report lists a client once, however many flows the client has begun. */
export const REPORT_MS = 100;

/** Age in ms at which a sticky client expires. */
export const lifetimeMsOf = (affinitySeconds: number): number => affinitySeconds * 1_000 + REPORT_MS;

/** Returns the contents of as many messages as the list needs, which is at least one. */
export function writeClientLists({ poolId, dipId, clients }: ClientList): readonly DataView[] {
  return Array.from({ length: Math.ceil(clients.length / CLIENTS_MAX) || 1 }, (_, part) => {
    const some = clients.slice(part * CLIENTS_MAX, (part + 1) * CLIENTS_MAX);
    const content = new DataView(new ArrayBuffer(HEAD_BYTES + some.length * CLIENT_BYTES));
    content.setUint32(0, poolId);
    content.setUint32(4, dipId);
    for (const [index, { hash, ageMs, isUdp }] of some.entries()) {
      content.setInt32(HEAD_BYTES + index * CLIENT_BYTES, hash);
      content.setUint32(HEAD_BYTES + index * CLIENT_BYTES + 4, Math.max(0, Math.floor(ageMs)) * 2 + Number(isUdp));
    }
    return content;
  });
}

/** Returns null if the content is no list. */
export function readClientList(content: DataView): ClientList | null {
  const count = (content.byteLength - HEAD_BYTES) / CLIENT_BYTES;
  if (count < 0 || !Number.isInteger(count)) return null;
  const clients = Array.from({ length: count }, (_, index): StickyClient => {
    const word = content.getUint32(HEAD_BYTES + index * CLIENT_BYTES + 4);
    return { hash: content.getInt32(HEAD_BYTES + index * CLIENT_BYTES), ageMs: word >>> 1, isUdp: (word & 1) === 1 };
  });
  return { poolId: content.getUint32(0), dipId: content.getUint32(4), clients };
}

/** Returns the id of an *account*, a quota of clients. A pool has one for TCP, and one for UDP, which can be forged. */
export const accountOf = (poolId: number, isUdp: boolean): number => poolId * 2 + Number(isUdp);
export const poolOfAccount = (account: number): number => account >>> 1;
export const isUdpAccount = (account: number): boolean => (account & 1) === 1;

/**
 * Shares a table among accounts (`accountOf`). An account grows only while it is smaller than the free room, so a flood
 * fills at most half of the table. UDP accounts also share half of the table by the same rule.
 */
export class ClientQuotas {
  /** Number of clients in all accounts. */
  size = 0;
  #udpSize = 0;
  readonly #capacity: number;
  readonly #sizes = new Map<number, number>();

  constructor(capacity: number) {
    this.#capacity = capacity;
  }

  /** Counts a further client. Returns false if the account has no room (A2). */
  take(account: number): boolean {
    const size = this.#sizes.get(account) ?? 0;
    if (size >= this.#capacity - this.size) return false;
    if (isUdpAccount(account) && size >= this.#capacity / 2 - this.#udpSize) return false;
    this.#sizes.set(account, size + 1);
    this.#udpSize += Number(isUdpAccount(account));
    this.size++;
    return true;
  }

  release(account: number): void {
    const size = this.#sizes.get(account) ?? 0;
    if (size > 1) this.#sizes.set(account, size - 1);
    else this.#sizes.delete(account);
    this.#udpSize -= Number(isUdpAccount(account));
    this.size--;
  }
}
