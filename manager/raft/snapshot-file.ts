/**
 * Snapshot file: a backup from which a new cluster can be started. Big-endian:
 *
 *   magic "ANANTASN" | header length u32 | header (JSON) | CRC-32 u32 of everything before it
 *   per chunk:  length u32 | bytes | CRC-32 u32 of length and bytes
 *   format 2:   then frames of the histories like the chunks, and an empty one
 *
 * The header identifies the state: `format`, `clusterId`, `clusterEpoch`, `index` and `term` of the last entry
 * included, `membership` at that index (core/membership-codec.ts), `chunkCount`, `byteCount`, `digest`
 * (snapshot-digest.ts).
 *
 * (X1) The magic is written last, after everything else is durable, so that an incomplete file is not a valid snapshot.
 * (X2) A reader first checks the whole file: header, every chunk, digest, end of file. Only then it returns chunks.
 */
import { basename, dirname } from "node:path";
import { crc32 } from "node:zlib";
import { logIndex, term } from "../../lib/core/brands.js";
import { AnantaError } from "../../lib/core/errors.js";
import type { Disk, DiskFile } from "../../lib/runtime/env.js";
import { decodeMembership, encodeMembership } from "./core/membership-codec.js";
import { DIGEST_PATTERN, SnapshotDigest } from "./snapshot-digest.js";
import { SNAPSHOT_CHUNK_BYTES_MAX, type StoredSnapshot } from "./storage/storage.js";

export interface SnapshotFileFacts {
  readonly clusterId: string;
  readonly clusterEpoch: number;
  readonly snapshot: StoredSnapshot;
}

export interface SnapshotFile {
  readonly facts: SnapshotFileFacts;
  /**
   * Returns the chunks in order, from the first one at each call. Throws STORAGE_DAMAGED if one has changed since the
   * check.
   */
  chunks(): AsyncIterable<Uint8Array>;
  /** Returns the frames of the histories in order; null: the file has none. */
  readonly history: (() => AsyncIterable<Uint8Array>) | null;
  close(): Promise<void>;
}

const FORMAT = 1;
const FORMAT_WITH_HISTORY = 2;
const MAGIC = new TextEncoder().encode("ANANTASN");
const HEADER_BYTES_MAX = 1024 * 1024;
const LENGTH_BYTES = 4;
const CRC_BYTES = 4;
const FRAME_BYTES = LENGTH_BYTES + CRC_BYTES;

const uint32 = (value: number): Uint8Array => {
  const bytes = new Uint8Array(4);
  new DataView(bytes.buffer).setUint32(0, value);
  return bytes;
};
const readUint32 = (bytes: Uint8Array, at = 0): number =>
  new DataView(bytes.buffer, bytes.byteOffset, bytes.byteLength).getUint32(at);

/** Bytes of the file, in parts of at most 1 MiB and 8 bytes, for a local file or a transfer. */
export async function* snapshotFileParts(
  facts: SnapshotFileFacts,
  chunks: Iterable<Uint8Array> | AsyncIterable<Uint8Array>,
  history: AsyncIterable<Uint8Array> | null = null,
): AsyncGenerator<Uint8Array> {
  yield encodeHeader(facts, history === null ? FORMAT : FORMAT_WITH_HISTORY);
  for await (const chunk of chunks) yield frameOf(chunk);
  if (history === null) return;
  for await (const frame of history) yield frameOf(frame);
  yield frameOf(new Uint8Array(0));
}

function frameOf(bytes: Uint8Array): Uint8Array {
  const framed = Buffer.concat([uint32(bytes.length), bytes]);
  return Buffer.concat([framed, uint32(crc32(framed))]);
}

/**
 * Writes the file from parts of any size, and checks it. Rejects with ALREADY_EXISTS when the file exists,
 * INVALID_ARGUMENT or STORAGE_DAMAGED when the bytes are not a complete snapshot file, STORAGE_FAILED when they cannot
 * be written, and with any error of `parts`. After an error no file remains.
 */
export async function writeSnapshotFile(
  disk: Disk,
  path: string,
  parts: Iterable<Uint8Array> | AsyncIterable<Uint8Array>,
): Promise<SnapshotFileFacts> {
  if (await exists(disk, path)) throw new AnantaError("ALREADY_EXISTS", `${path} exists already; nothing was written.`);
  const file = await disk.openFile(path);
  try {
    const magic = new Uint8Array(MAGIC.length);
    let at = 0;
    for await (const part of parts) {
      const withheld = at < MAGIC.length ? part.subarray(0, MAGIC.length - at) : part.subarray(0, 0);
      if (withheld.length > 0) magic.set(withheld, at);
      if (part.length > withheld.length) await file.writeAt(at + withheld.length, part.subarray(withheld.length));
      at += part.length;
    }
    const header = await readHeader(file, path, magic);
    await check(file, path, header);
    await file.sync();
    await file.writeAt(0, magic); // (X1)
    await file.sync();
    await file.close();
    return header.facts;
  } catch (error) {
    await file.close().catch(() => undefined);
    await disk.remove(path).catch(() => undefined);
    throw error;
  }
}

/**
 * Opens and checks a file. Rejects with NOT_FOUND, INVALID_ARGUMENT (not a snapshot file, or another format) or
 * STORAGE_DAMAGED.
 */
export async function readSnapshotFile(disk: Disk, path: string): Promise<SnapshotFile> {
  if (!(await exists(disk, path))) throw new AnantaError("NOT_FOUND", `There is no file ${path}.`);
  const file = await disk.openFile(path, "read");
  try {
    const header = await readHeader(file, path, await file.readAt(0, MAGIC.length));
    await check(file, path, header); // (X2)
    const { facts, bodyOffset, hasHistory } = header;
    return {
      facts,
      chunks: () => readChunks(file, path, bodyOffset, facts.snapshot.chunkCount),
      history: hasHistory ? () => readHistory(file, path, header) : null,
      close: () => file.close(),
    };
  } catch (error) {
    await file.close().catch(() => undefined);
    throw error;
  }
}

/** True if the file was written to its end (X1). Its content is not checked. */
export async function isCompleteSnapshotFile(disk: Disk, path: string): Promise<boolean> {
  const file = await disk.openFile(path, "read");
  try {
    const magic = await file.readAt(0, MAGIC.length);
    return magic.length === MAGIC.length && MAGIC.every((byte, at) => magic[at] === byte);
  } finally {
    await file.close();
  }
}

async function exists(disk: Disk, path: string): Promise<boolean> {
  return (await disk.list(dirname(path))).includes(basename(path));
}

function encodeHeader({ clusterId, clusterEpoch, snapshot }: SnapshotFileFacts, format: number): Uint8Array {
  const { meta, chunkCount, byteCount, digest } = snapshot;
  const json = new TextEncoder().encode(
    JSON.stringify({
      format,
      clusterId,
      clusterEpoch,
      index: meta.index,
      term: meta.term,
      membership: new TextDecoder().decode(encodeMembership(meta.membership)),
      chunkCount,
      byteCount,
      digest,
    }),
  );
  const checked = Buffer.concat([MAGIC, uint32(json.length), json]);
  return Buffer.concat([checked, uint32(crc32(checked))]);
}

interface Header {
  readonly facts: SnapshotFileFacts;
  readonly hasHistory: boolean;
  readonly bodyOffset: number;
}

/** Reads and checks the header. `magic` replaces the first bytes, which are written to the file last. */
async function readHeader(file: DiskFile, path: string, magic: Uint8Array): Promise<Header> {
  if (magic.length < MAGIC.length || MAGIC.some((byte, at) => magic[at] !== byte))
    throw new AnantaError("INVALID_ARGUMENT", `${path} is not a snapshot file, or it is incomplete.`);
  const lengthField = await file.readAt(MAGIC.length, LENGTH_BYTES);
  if (lengthField.length < LENGTH_BYTES) throw damaged(path, "it ends inside its header");
  const jsonOffset = MAGIC.length + LENGTH_BYTES;
  const jsonLength = readUint32(lengthField);
  if (jsonLength > HEADER_BYTES_MAX) throw damaged(path, "its header is too long");
  const rest = await file.readAt(jsonOffset, jsonLength + CRC_BYTES);
  if (rest.length < jsonLength + CRC_BYTES) throw damaged(path, "it ends inside its header");
  const json = rest.subarray(0, jsonLength);
  if (readUint32(rest, jsonLength) !== crc32(Buffer.concat([MAGIC, lengthField, json])))
    throw damaged(path, "its header's checksum does not match");
  const fields = JSON.parse(new TextDecoder().decode(json)) as Record<string, unknown>;
  const hasHistory = fields["format"] === FORMAT_WITH_HISTORY;
  return { facts: decodeHeader(path, fields), hasHistory, bodyOffset: jsonOffset + jsonLength + CRC_BYTES };
}

/** Decodes the JSON header, whose checksum is already verified. Throws for an unknown format. */
function decodeHeader(path: string, facts: Record<string, unknown>): SnapshotFileFacts {
  if (facts["format"] !== FORMAT && facts["format"] !== FORMAT_WITH_HISTORY)
    throw new AnantaError(
      "INVALID_ARGUMENT",
      `${path} is a snapshot file of format ${String(facts["format"])}; this program reads formats ${FORMAT} and ${FORMAT_WITH_HISTORY}.`,
    );
  const digest = String(facts["digest"]);
  if (!DIGEST_PATTERN.test(digest)) throw damaged(path, "its digest is no SHA-256");
  return {
    clusterId: String(facts["clusterId"]),
    clusterEpoch: Number(facts["clusterEpoch"]),
    snapshot: {
      meta: {
        index: logIndex(Number(facts["index"])),
        term: term(Number(facts["term"])),
        membership: decodeMembership(new TextEncoder().encode(String(facts["membership"]))),
      },
      chunkCount: Number(facts["chunkCount"]),
      byteCount: Number(facts["byteCount"]),
      digest,
    },
  };
}

async function check(file: DiskFile, path: string, header: Header): Promise<void> {
  const { facts, bodyOffset, hasHistory } = header;
  const { chunkCount, byteCount, digest: expected } = facts.snapshot;
  const digest = new SnapshotDigest();
  for await (const chunk of readChunks(file, path, bodyOffset, chunkCount)) digest.add(chunk);
  if (digest.byteCount !== byteCount || digest.finish() !== expected)
    throw damaged(path, "its chunks do not have its digest");
  let end = historyOffset(header);
  if (hasHistory) {
    for await (const frame of readHistory(file, path, header)) end += FRAME_BYTES + frame.length;
    end += FRAME_BYTES;
  }
  if ((await file.size()) !== end) throw damaged(path, "bytes follow the last chunk");
}

const historyOffset = ({ bodyOffset, facts: { snapshot } }: Header): number =>
  bodyOffset + snapshot.byteCount + snapshot.chunkCount * FRAME_BYTES;

async function* readHistory(file: DiskFile, path: string, header: Header): AsyncGenerator<Uint8Array> {
  for await (const frame of readChunks(file, path, historyOffset(header), Infinity)) {
    if (frame.length === 0) return;
    yield frame;
  }
}

async function* readChunks(
  file: DiskFile,
  path: string,
  bodyOffset: number,
  chunkCount: number,
): AsyncGenerator<Uint8Array> {
  let at = bodyOffset;
  for (let number = 0; number < chunkCount; number++) {
    const prefix = await file.readAt(at, LENGTH_BYTES);
    if (prefix.length < LENGTH_BYTES) throw damaged(path, `it ends before chunk ${number}`);
    const length = readUint32(prefix);
    if (length > SNAPSHOT_CHUNK_BYTES_MAX) throw damaged(path, `chunk ${number} is too long`);
    const framed = await file.readAt(at, LENGTH_BYTES + length + CRC_BYTES);
    if (framed.length < LENGTH_BYTES + length + CRC_BYTES) throw damaged(path, `it ends inside chunk ${number}`);
    if (readUint32(framed, LENGTH_BYTES + length) !== crc32(framed.subarray(0, LENGTH_BYTES + length)))
      throw damaged(path, `the checksum of chunk ${number} does not match`);
    yield framed.subarray(LENGTH_BYTES, LENGTH_BYTES + length);
    at += framed.length;
  }
}

const damaged = (path: string, why: string): AnantaError =>
  new AnantaError("STORAGE_DAMAGED", `The snapshot file ${path} is damaged: ${why}.`, { path });
