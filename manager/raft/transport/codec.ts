/**
 * Converts messages to and from `ananta.raft.v1.Frame`. A frame has no sender, because the stream's Hello names it.
 *
 * (C1) A message to several followers is encoded once: encodings are cached by identity.
 * (C2) Decoded messages own their bytes, because the frame's buffer may be reused.
 * (C3) Both ends check numbers: terms and indexes are safe integers, node ids have 16 bits.
 */
import { crc32 } from "node:zlib";
import { assertNever } from "../../../lib/core/assert.js";
import type { LogIndex, NodeId, Term } from "../../../lib/core/brands.js";
import { AnantaError } from "../../../lib/core/errors.js";
import { given } from "../../../lib/core/present.js";
import { ananta } from "../../../proto/gen/wire.js";
import { decodeMembership, encodeMembership } from "../core/membership-codec.js";
import type { ReadId, SnapshotMeta } from "../core/types.js";
import { decodeEntryBlock, encodeEntryBlock } from "../entry-block.js";
import { DIGEST_PATTERN } from "../snapshot-digest.js";
import { FITNESS_STEPS, type PeerMessage } from "./transport.js";

const wire = ananta.raft.v1;
export type WireFrame = ananta.raft.v1.Frame;

const remembered = new WeakMap<PeerMessage, Uint8Array>(); // (C1)

export const encodeMessage = (message: PeerMessage): Uint8Array =>
  remembered.getOrInsertComputed(message, () => wire.Frame.encode(toWire(message)).finish());

const age = (ticks: number | null): number => (ticks === null ? 0 : ticks + 1);

function toWire(m: PeerMessage): ananta.raft.v1.Frame.$Properties {
  switch (m.kind) {
    case "pre-vote-request":
      return { preVoteRequest: { term: m.term, lastIndex: m.lastIndex, lastTerm: m.lastTerm } };
    case "pre-vote-response":
      return { preVoteResponse: { term: m.term, granted: m.granted, ...given({ isDoubtful: m.isDoubtful }) } };
    case "vote-request":
      return { voteRequest: { term: m.term, lastIndex: m.lastIndex, lastTerm: m.lastTerm, force: m.force } };
    case "vote-response":
      return { voteResponse: { term: m.term, granted: m.granted, ...given({ isDoubtful: m.isDoubtful }) } };
    case "append-request":
      return {
        appendRequest: {
          term: m.term,
          prevIndex: m.prevIndex,
          prevTerm: m.prevTerm,
          ...given({ prevFingerprint: m.prevFingerprint }),
          commitIndex: m.commitIndex,
          quorumAgeTicksPlusOne: age(m.quorumAgeTicks),
          entryBlock: encodeEntryBlock(m.entries),
        },
      };
    case "append-response":
      return { appendResponse: { term: m.term, matchIndex: m.matchIndex, doesNotCount: !m.counts } };
    case "append-rejection":
      return {
        appendRejection: {
          term: m.term,
          rejectedIndex: m.rejectedIndex,
          hintIndex: m.hintIndex,
          hintTerm: m.hintTerm,
          doesNotCount: !m.counts,
        },
      };
    case "heartbeat":
      return {
        heartbeat: {
          term: m.term,
          round: m.round,
          commitIndex: m.commitIndex,
          quorumAgeTicksPlusOne: age(m.quorumAgeTicks),
          ...given({ pauseTicks: m.pauseTicks }),
        },
      };
    case "heartbeat-response":
      return {
        heartbeatResponse: {
          term: m.term,
          round: m.round,
          doesNotCount: !m.counts,
          ...given({ hasLostEntries: m.hasLostEntries, promisedTicks: m.promisedTicks }),
        },
      };
    case "install-snapshot":
      return { installSnapshot: { term: m.term, snapshot: snapshotToWire(m.snapshot) } };
    case "timeout-now":
      return { timeoutNow: { term: m.term } };
    case "read-request":
      return { readRequest: { term: m.term, ...m.id } };
    case "read-response":
      return { readResponse: { term: m.term, ...m.id, index: m.index } };
    case "snapshot-offer":
      return {
        snapshotOffer: {
          term: m.term,
          snapshot: snapshotToWire(m.snapshot.meta),
          chunkCount: m.snapshot.chunkCount,
          byteCount: m.snapshot.byteCount,
          digest: digestToWire(m.snapshot.digest),
        },
      };
    case "snapshot-chunk":
      return {
        snapshotChunk: {
          term: m.term,
          digest: digestToWire(m.digest),
          number: m.number,
          data: m.data,
          crc: crc32(m.data),
        },
      };
    case "snapshot-chunk-ack":
      return { snapshotChunkAck: { term: m.term, digest: digestToWire(m.digest), next: m.next, rewind: m.rewind } };
    case "fitness":
      return { fitness: { term: m.term, step: m.step, probeBytes: m.probeBytes, patienceMs: m.patienceMs } };
    default:
      return assertNever(m);
  }
}

const snapshotToWire = (snapshot: SnapshotMeta): ananta.raft.v1.SnapshotMeta.$Properties => ({
  index: snapshot.index,
  term: snapshot.term,
  membership: encodeMembership(snapshot.membership),
});

function snapshotFromWire(snapshot: ananta.raft.v1.SnapshotMeta | null | undefined): SnapshotMeta {
  if (!snapshot) throw unreadable("a snapshot's description is missing");
  return {
    index: logIndex(snapshot.index),
    term: term(snapshot.term),
    membership: decodeMembership(snapshot.membership),
  };
}

const digestToWire = (digest: string): Uint8Array => Buffer.from(digest, "hex");

function digestFromWire(bytes: Uint8Array): string {
  const digest = Buffer.from(bytes).toString("hex");
  if (!DIGEST_PATTERN.test(digest)) throw unreadable("a snapshot's digest has not 32 bytes");
  return digest;
}

/** Copies bytes. `slice` would not: protobufjs returns Buffers, and a Buffer's `slice` is a view. */
const copyOf = (bytes: Uint8Array): Uint8Array => new Uint8Array(bytes);

const ticks = (agePlusOne: number): number | null => (agePlusOne ? agePlusOne - 1 : null);

const readId = ({ nonce, sequence }: ReadId): ReadId => ({ nonce, sequence });

const unreadable = (why: string): AnantaError =>
  new AnantaError("INVALID_ARGUMENT", `A frame of a replica cannot be read: ${why}.`);

/** (C3) Throws INVALID_ARGUMENT unless the value is a safe integer and not negative. */
function safeInteger(value: number): number {
  if (!Number.isSafeInteger(value) || value < 0) throw unreadable("a number is out of range");
  return value;
}

const term = (value: number): Term => safeInteger(value) as Term;
const logIndex = (value: number): LogIndex => safeInteger(value) as LogIndex;

/** Throws INVALID_ARGUMENT for a frame that is not a valid message. */
export function messageFromWire(frame: WireFrame, from: NodeId): PeerMessage {
  if (frame.appendRequest) {
    const m = frame.appendRequest;
    return {
      kind: "append-request",
      from,
      term: term(m.term),
      prevIndex: logIndex(m.prevIndex),
      prevTerm: term(m.prevTerm),
      ...(m.prevFingerprint ? { prevFingerprint: m.prevFingerprint } : {}),
      commitIndex: logIndex(m.commitIndex),
      quorumAgeTicks: ticks(m.quorumAgeTicksPlusOne),
      entries: decodeEntryBlock(copyOf(m.entryBlock)), // (C2)
    };
  }
  if (frame.appendResponse) {
    const m = frame.appendResponse;
    return {
      kind: "append-response",
      from,
      term: term(m.term),
      matchIndex: logIndex(m.matchIndex),
      counts: !m.doesNotCount,
    };
  }
  if (frame.heartbeat) {
    const m = frame.heartbeat;
    return {
      kind: "heartbeat",
      from,
      term: term(m.term),
      round: m.round,
      commitIndex: logIndex(m.commitIndex),
      quorumAgeTicks: ticks(m.quorumAgeTicksPlusOne),
      ...(m.pauseTicks > 0 ? { pauseTicks: m.pauseTicks } : {}),
    };
  }
  if (frame.heartbeatResponse) {
    const m = frame.heartbeatResponse;
    return {
      kind: "heartbeat-response",
      from,
      term: term(m.term),
      round: m.round,
      counts: !m.doesNotCount,
      ...(m.hasLostEntries ? { hasLostEntries: true as const } : {}),
      ...(m.promisedTicks > 0 ? { promisedTicks: m.promisedTicks } : {}),
    };
  }
  return rareMessageFromWire(frame, from);
}

function candidateOf(m: Readonly<Record<"term" | "lastIndex" | "lastTerm", number>>) {
  return { term: term(m.term), lastIndex: logIndex(m.lastIndex), lastTerm: term(m.lastTerm) };
}

function voteOf(m: { readonly term: number; readonly granted: boolean; readonly isDoubtful: boolean }) {
  return { term: term(m.term), granted: m.granted, ...(m.isDoubtful ? { isDoubtful: true as const } : {}) };
}

function rareMessageFromWire(frame: WireFrame, from: NodeId): PeerMessage {
  if (frame.appendRejection) {
    const m = frame.appendRejection;
    return {
      kind: "append-rejection",
      from,
      term: term(m.term),
      rejectedIndex: logIndex(m.rejectedIndex),
      hintIndex: logIndex(m.hintIndex),
      hintTerm: term(m.hintTerm),
      counts: !m.doesNotCount,
    };
  }
  if (frame.preVoteRequest) return { kind: "pre-vote-request", from, ...candidateOf(frame.preVoteRequest) };
  if (frame.preVoteResponse) return { kind: "pre-vote-response", from, ...voteOf(frame.preVoteResponse) };
  if (frame.voteRequest)
    return { kind: "vote-request", from, ...candidateOf(frame.voteRequest), force: frame.voteRequest.force };
  if (frame.voteResponse) return { kind: "vote-response", from, ...voteOf(frame.voteResponse) };
  if (frame.readRequest)
    return { kind: "read-request", from, term: term(frame.readRequest.term), id: readId(frame.readRequest) };
  if (frame.readResponse) {
    const m = frame.readResponse;
    return { kind: "read-response", from, term: term(m.term), id: readId(m), index: logIndex(m.index) };
  }
  if (frame.timeoutNow) return { kind: "timeout-now", from, term: term(frame.timeoutNow.term) };
  if (frame.installSnapshot) {
    const m = frame.installSnapshot;
    return { kind: "install-snapshot", from, term: term(m.term), snapshot: snapshotFromWire(m.snapshot) };
  }
  if (frame.snapshotOffer) {
    const m = frame.snapshotOffer;
    if (!m.chunkCount) throw unreadable("a snapshot has at least one chunk");
    return {
      kind: "snapshot-offer",
      from,
      term: term(m.term),
      snapshot: {
        meta: snapshotFromWire(m.snapshot),
        chunkCount: m.chunkCount,
        byteCount: m.byteCount,
        digest: digestFromWire(m.digest),
      },
    };
  }
  if (frame.snapshotChunk) {
    const m = frame.snapshotChunk;
    const data = copyOf(m.data); // (C2)
    if (crc32(data) !== m.crc) throw unreadable("a snapshot chunk was damaged on its way");
    const digest = digestFromWire(m.digest);
    return { kind: "snapshot-chunk", from, term: term(m.term), digest, number: m.number, data };
  }
  if (frame.snapshotChunkAck) {
    const m = frame.snapshotChunkAck;
    const digest = digestFromWire(m.digest);
    return { kind: "snapshot-chunk-ack", from, term: term(m.term), digest, next: m.next, rewind: m.rewind };
  }
  const step = FITNESS_STEPS.find((known) => known === frame.fitness?.step);
  if (frame.fitness && step !== undefined) {
    const { probeBytes, patienceMs } = frame.fitness;
    return { kind: "fitness", from, term: term(frame.fitness.term), step, probeBytes, patienceMs };
  }
  throw unreadable("it holds no message known here");
}
