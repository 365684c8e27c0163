/**
 * Limits the memory that the clients of a listener hold, each and all together. A *holding* is one call or connection,
 * which can be cancelled to free its memory.
 *
 * (M1) A holding is cancelled if it would push its client above the client's own limit.
 * (M2) Above the total limit, the largest holding of the client that holds the most is cancelled. A client with few
 *      small calls is thus served, however many others fill the memory (decision 65).
 * (M3) A busy holding (its handler is running) counts even if its caller has gone, and cancelling it frees nothing.
 *      Busy holdings thus get only part of the total, and a client no more of that part than stays free (decision 59).
 */
import { totalmem } from "node:os";
import { getHeapStatistics } from "node:v8";

export const MEGABYTE = 1_048_576;

/**
 * Memory in bytes that this process may use: that of the machine or its control group, and at most twice the heap. It
 * is read once, because Node.js fixes the heap's limit at its start, too.
 */
export const PROCESS_BYTES = Math.min(
  totalmem(),
  process.constrainedMemory() || Infinity,
  2 * getHeapStatistics().heap_size_limit,
);

/** Share of the total for busy holdings. The rest is for streams, and for requests and answers in transit. */
const BUSY_PART = 3 / 4;

export interface Client {
  readonly name: string;
  readonly bytesMax: number;
}

interface Account {
  readonly client: Client;
  readonly holdings: Set<Holding>;
  bytes: number;
  /** Part of `bytes` in busy holdings. */
  busyBytes: number;
  isReported: boolean;
}

export interface Holding {
  readonly account: Account;
  readonly cancel: () => void;
  bytes: number;
  isOpen: boolean;
  isBusy: boolean;
}

export class MemoryLimit {
  readonly #bytesMax: number;
  readonly #exceeded: (client: Client) => void;
  /** Clients with holdings, by name. */
  readonly #accounts = new Map<string, Account>();
  #bytes = 0;
  #busyBytes = 0;

  /** `exceeded` is called at a client's first cancellation, and again only after all its holdings have ended. */
  constructor(bytesMax: number, exceeded: (client: Client) => void = () => {}) {
    this.#bytesMax = bytesMax;
    this.#exceeded = exceeded;
  }

  get bytes(): number {
    return this.#bytes;
  }

  open(client: Client, cancel: () => void): Holding {
    const account = this.#accounts.get(client.name) ?? {
      client,
      holdings: new Set(),
      bytes: 0,
      busyBytes: 0,
      isReported: false,
    };
    this.#accounts.set(client.name, account);
    const holding = { account, cancel, bytes: 0, isOpen: true, isBusy: false };
    account.holdings.add(holding);
    return holding;
  }

  /** Adds `byteCount`, which may be negative, to a holding. Returns false if the holding is closed or cancelled. */
  add(holding: Holding, byteCount: number): boolean {
    if (!holding.isOpen) return false;
    const { account } = holding;
    while (byteCount > 0 && holding.isOpen) {
      if (account.bytes + byteCount > account.client.bytesMax) this.#cancel(holding); // (M1)
      else if (this.#bytes + byteCount > this.#bytesMax) this.#cancel(this.#largest(holding, byteCount)); // (M2)
      else break;
    }
    if (holding.isOpen) this.#count(holding, byteCount);
    return holding.isOpen;
  }

  /** Marks the start of work that needs the memory of the holding. Returns false if it must not start (M3). */
  beginWork(holding: Holding): boolean {
    const { account, bytes } = holding;
    const free = this.#bytesMax * BUSY_PART - this.#busyBytes - bytes;
    if (!holding.isOpen || account.busyBytes + bytes > free) return false;
    this.#setBusy(holding, true);
    return true;
  }

  /** Marks the end of the work that `beginWork` started. Safe to call twice. */
  endWork(holding: Holding): void {
    this.#setBusy(holding, false);
    this.#releaseIfOver(holding);
  }

  /** Closes the holding. Its bytes are released as soon as it is not busy. Safe to call twice. */
  close(holding: Holding): void {
    holding.isOpen = false;
    this.#releaseIfOver(holding);
  }

  /** Returns the holding to cancel, so that `asking` may get `byteCount` more. */
  #largest(asking: Holding, byteCount: number): Holding {
    const idleBytes = ({ bytes, busyBytes }: Account): number => bytes - busyBytes;
    let account = asking.account;
    let most = idleBytes(account) + byteCount;
    for (const other of this.#accounts.values())
      if (idleBytes(other) > most) [account, most] = [other, idleBytes(other)];
    let largest = asking;
    most = account === asking.account ? asking.bytes + byteCount : 0;
    for (const other of account.holdings)
      if (!other.isBusy && other.bytes > most) [largest, most] = [other, other.bytes];
    return largest;
  }

  #cancel(holding: Holding): void {
    const { account } = holding;
    if (!account.isReported) this.#exceeded(account.client);
    account.isReported = true;
    this.close(holding);
    holding.cancel();
  }

  #releaseIfOver(holding: Holding): void {
    const { account } = holding;
    if (holding.isOpen || holding.isBusy || !account.holdings.delete(holding)) return;
    this.#count(holding, -holding.bytes);
    if (account.holdings.size === 0) this.#accounts.delete(account.client.name);
  }

  #setBusy(holding: Holding, isBusy: boolean): void {
    const { bytes } = holding;
    this.#count(holding, -bytes);
    holding.isBusy = isBusy;
    this.#count(holding, bytes);
  }

  #count(holding: Holding, byteCount: number): void {
    holding.bytes += byteCount;
    holding.account.bytes += byteCount;
    this.#bytes += byteCount;
    if (!holding.isBusy) return;
    holding.account.busyBytes += byteCount;
    this.#busyBytes += byteCount;
  }
}
