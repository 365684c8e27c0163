/**
 * Encodes a command batch as the bytes of one log entry: one byte with the format version, then compact JSON in UTF-8.
 * Decoding returns plain objects with all fields, validated for type and range, in a fixed order.
 *
 *     [clusterTimeMs, wallMs, muxSafeIndex, [command, ...]]
 *     command: ["@actor"?, (session, sequence)?, kind, ...the fields of its row]
 */
import { AnantaError } from "../../../lib/core/errors.js";
import { FEATURE_LEVEL_FIRST, FEATURE_LEVEL_MAX, LEVEL_OF } from "../../../lib/core/feature-level.js";
import { utf8 } from "../../../lib/core/utf8.js";
import { ALLOCATE_SNAT } from "../apply/snat.js";
import { integer, list, logIndex, malformed, readArray, record, scalar, text } from "./command-fields.js";
import {
  type Command,
  COMMAND_FORMAT_VERSION,
  type CommandBatch,
  commandFormatOf,
  COMMANDS,
  levelOfCommandFormat,
  type SubmittedCommand,
} from "./commands.js";

/** Field for a time in ms. It need not be an integer, because clocks may return fractions. */
const TIME = scalar<number>(
  "a time in ms",
  (stored) => typeof stored === "number" && stored >= 0 && stored <= Number.MAX_SAFE_INTEGER,
);

const BATCH = record({
  clusterTimeMs: TIME,
  wallMs: TIME,
  muxSafeIndex: logIndex,
  commands: list<SubmittedCommand>({ read: readSubmitted, write: writeSubmitted }),
});

/**
 * Encodes a batch at the feature level of `batch.formatVersion`. Throws FAILED_PRECONDITION (`facts.featureLevel`) for
 * a command or field of a higher level, so that every build that supports the level can read the result.
 */
export function encodeBatch(batch: CommandBatch): Uint8Array {
  const json = JSON.stringify(BATCH.write(batch, "the batch", knownLevel(batch.formatVersion)));
  return utf8(String.fromCharCode(batch.formatVersion) + json); // below 128, so it is one byte
}

/** Throws UNIMPLEMENTED (`facts.formatVersion`) for an unknown version, and INVALID_ARGUMENT for malformed bytes. */
export function decodeBatch(bytes: Uint8Array): CommandBatch {
  if (bytes.length === 0) malformed("it is empty");
  const formatVersion = bytes[0] ?? 0;
  const level = knownLevel(formatVersion);
  return { formatVersion, ...BATCH.read(parse(bytes.subarray(1)), "the batch", level) };
}

/** Feature level of a format version. */
function knownLevel(formatVersion: number): number {
  const level = levelOfCommandFormat(formatVersion);
  if (level >= FEATURE_LEVEL_FIRST && level <= FEATURE_LEVEL_MAX) return level;
  const known = `${COMMAND_FORMAT_VERSION} to ${commandFormatOf(FEATURE_LEVEL_MAX)}`;
  const message = `command batch of format ${formatVersion}; this program knows formats ${known}`;
  throw new AnantaError("UNIMPLEMENTED", message, { formatVersion });
}

function parse(bytes: Uint8Array): unknown {
  try {
    return JSON.parse(new TextDecoder("utf-8", { fatal: true }).decode(bytes));
  } catch (cause) {
    throw new AnantaError("INVALID_ARGUMENT", "malformed command batch: not JSON in UTF-8", {}, { cause });
  }
}

/** First character of an actor. Neither a kind nor a session begins with it. */
const ACTOR_MARK = "@";
/** Maximum length of an actor. The longest identity has a role and two names of 255 characters. */
const ACTOR_LENGTH_MAX = 600;

const SEQUENCE = integer(1, Number.MAX_SAFE_INTEGER);

function writeSubmitted({ origin, command, actor }: SubmittedCommand, name: string, level: number): readonly unknown[] {
  const fields = writeCommand(command, name, level);
  const sent = origin === null ? fields : [origin.session, origin.sequence, ...fields];
  return actor === undefined || level < LEVEL_OF.actors ? sent : [ACTOR_MARK + actor, ...sent];
}

function readSubmitted(stored: unknown, name: string, level: number): SubmittedCommand {
  const fields = readArray(stored, name);
  const first = text.read(fields[0], "kind", level);
  if (!first.startsWith(ACTOR_MARK)) return readRequest(fields, level);
  if (level < LEVEL_OF.actors) malformed(`an actor needs feature level ${LEVEL_OF.actors}`);
  if (first.length === 1 || first.length > ACTOR_LENGTH_MAX) malformed("the actor is empty or too long");
  return { ...readRequest(fields.slice(1), level), actor: first.slice(1) };
}

/** Reads a command and its optional origin, whose session of 32 hex digits is never mistaken for a command's kind. */
function readRequest(fields: readonly unknown[], level: number): SubmittedCommand {
  const first = text.read(fields[0], "kind", level);
  if (!isSession(first)) return { origin: null, command: readCommand(fields, 0, level) };
  const origin = { session: first, sequence: SEQUENCE.read(fields[1], "sequence", level) };
  return { origin, command: readCommand(fields, 2, level) };
}

const SESSION_DIGITS = 32;

/** True for 32 lower-case hex digits. A regular expression would cost as much as finding the ports of a grant. */
function isSession(value: string): boolean {
  if (value.length !== SESSION_DIGITS) return false;
  for (let at = 0; at < SESSION_DIGITS; at++) {
    const unit = value.charCodeAt(at);
    if (!((unit >= 0x30 && unit <= 0x39) || (unit >= 0x61 && unit <= 0x66))) return false; // 0-9, a-f
  }
  return true;
}

/** Fast path for `allocate-snat`, the most frequent command: several times as fast as the generic codec. */
function writeCommand(command: Command, name: string, level: number): readonly unknown[] {
  if (command.kind !== "allocate-snat" || command.groupId !== undefined) return COMMANDS.write(command, name, level);
  return [command.kind, command.hostId, command.incarnation, command.dipId, command.protocol, command.ports];
}

/** Reads the command whose kind is at position `at`. */
function readCommand(fields: readonly unknown[], at: number, level: number): Command {
  if (fields[at] !== "allocate-snat" || fields.length !== at + 6)
    return COMMANDS.read(fields.slice(at), "a command", level);
  const { hostId, incarnation, dipId, protocol, ports } = ALLOCATE_SNAT.fields;
  return {
    kind: "allocate-snat",
    hostId: hostId.read(fields[at + 1], "hostId", level),
    incarnation: incarnation.read(fields[at + 2], "incarnation", level),
    dipId: dipId.read(fields[at + 3], "dipId", level),
    protocol: protocol.read(fields[at + 4], "protocol", level),
    ports: ports.read(fields[at + 5], "ports", level),
  };
}
