/** Finds open and ended flows for operators. A search compares all of them, which takes a few ms. */
import { NOT_FOUND } from "../../../lib/dataplane/word-index.js";
import { addressWords } from "../../../lib/packet/address-words.js";
import type { FiveTuple } from "../../../lib/packet/five-tuple.js";
import { hasBothFins, isAborted, isRemnant } from "../flows/tcp-track.js";
import type { DroppedFlows } from "./dropped-flows.js";
import type { EndedFlows } from "./ended-flows.js";
import { endOf } from "./flow-ends.js";
import {
  dipIdOf,
  hasEventIn,
  hasFailed,
  type HostFlow,
  isBetween,
  isOfRemote,
  isOfVip,
  lastEventAtMs,
  protocolOf,
  RECORD_WORDS,
  readRecord,
  type RecordParts,
  writeRecord,
} from "./flow-record.js";

/** A flow matches if it has all given fields. */
export interface FlowFilter {
  /** A packet of the flow, as the outside or as the backend sees it, in either direction. */
  readonly flow?: FiveTuple;
  readonly protocol?: number;
  /** Address of the VIP. */
  readonly vip?: string;
  readonly dipIds?: ReadonlySet<number>;
  /** Address of the other end. */
  readonly remote?: string;
  /** Period in ms since 1970 in which the flow began, closed or ended, or in which a side sent its last packet. */
  readonly fromMs?: number;
  readonly untilMs?: number;
  readonly state?: "open" | "ended";
  /**
   * Flows that were reset or that a timer or an operator ended, and open ones whose repeated segments get no answer.
   */
  readonly hasFailed?: boolean;
}

export interface FoundFlows {
  /** Matching flows, sorted by their last packet or end, newest first. */
  readonly flows: readonly HostFlow[];
  /** True if more flows match. */
  readonly hasMore: boolean;
}

interface SearchParts extends RecordParts {
  readonly endedFlows: EndedFlows;
  readonly droppedFlows: DroppedFlows;
}

export function findFlows(parts: SearchParts, filter: FlowFilter, limit: number, nowMs: number): FoundFlows {
  const { nat, endedFlows, droppedFlows } = parts;
  const matches = matcherOf(filter);
  const newest = new NewestRecords(limit);
  const words = new Int32Array(RECORD_WORDS);
  for (let entry = 0; entry < nat.end; entry++) {
    if (!nat.isLive(entry) || isAborted(nat, entry)) continue; // an aborted flow has its record already
    const isClosed = nat.isClosed(entry);
    if (filter.state !== undefined && isClosed !== (filter.state === "ended")) continue;
    // An agent that lags behind the kernel's log may miss the last ACK, so two FINs count as closed.
    if (filter.state === "open" && (isRemnant(nat, entry) || hasBothFins(nat, entry))) continue;
    const end = isClosed ? endOf(nat, entry) : NOT_FOUND;
    writeRecord(parts, entry, { nowMs, wallMs: nowMs + endedFlows.wallAheadMs, end }, words, 0);
    if (matches(words, 0)) newest.add(words, 0);
  }
  if (filter.state !== "open") {
    droppedFlows.walk((at) => {
      if (matches(droppedFlows.words, at)) newest.add(droppedFlows.words, at);
    });
    endedFlows.walk(nowMs, (at) => {
      if (matches(endedFlows.words, at)) newest.add(endedFlows.words, at);
      return true;
    });
  }
  return { flows: newest.flows(), hasMore: newest.count > limit };
}

/** Keeps the newest of all records that are added. */
class NewestRecords {
  /** Number of added records. */
  count = 0;
  readonly #limit: number;
  #kept: { readonly atMs: number; readonly words: Int32Array }[] = [];
  /** Records of this time or earlier are not among the newest. */
  #beforeMs = -Infinity;

  constructor(limit: number) {
    this.#limit = limit;
  }

  add(words: Int32Array, at: number): void {
    this.count++;
    const atMs = lastEventAtMs(words, at);
    if (atMs <= this.#beforeMs) return;
    this.#kept.push({ atMs, words: words.slice(at, at + RECORD_WORDS) });
    if (this.#kept.length >= this.#limit * 2) this.#beforeMs = this.#cut();
  }

  flows(): readonly HostFlow[] {
    this.#cut();
    return this.#kept.map(({ words }) => readRecord(words, 0));
  }

  /** Drops all but the newest `#limit` records, and returns the time of the oldest one that is left. */
  #cut(): number {
    this.#kept = this.#kept.sort((a, b) => b.atMs - a.atMs).slice(0, this.#limit);
    return this.#kept.at(-1)?.atMs ?? -Infinity;
  }
}

type Matcher = (words: Int32Array, at: number) => boolean;

function matcherOf({ flow, protocol, vip, dipIds, remote, fromMs, untilMs, ...filter }: FlowFilter): Matcher {
  const tests: Matcher[] = [];
  const transport = flow?.protocol ?? protocol;
  if (transport !== undefined) tests.push((words, at) => protocolOf(words, at) === transport);
  if (dipIds !== undefined) tests.push((words, at) => dipIds.has(dipIdOf(words, at)));
  if (flow !== undefined) {
    const [source, destination] = [addressWords(flow.source), addressWords(flow.destination)];
    if (source === null || destination === null) return () => false;
    const ends = { addresses: [source, destination], ports: [flow.sourcePort, flow.destinationPort] } as const;
    tests.push((words, at) => isBetween(words, at, ends));
  }
  for (const [text, isOf] of [
    [remote, isOfRemote],
    [vip, isOfVip],
  ] as const) {
    if (text === undefined) continue;
    const address = addressWords(text);
    if (address === null) return () => false;
    tests.push((words, at) => isOf(words, at, address));
  }
  if (filter.hasFailed === true) tests.push(hasFailed);
  if (fromMs !== undefined || untilMs !== undefined)
    tests.push((words, at) => hasEventIn(words, at, fromMs ?? 0, untilMs ?? Infinity));
  return (words, at) => tests.every((test) => test(words, at));
}
