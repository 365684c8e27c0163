/**
 * The last check of a command before it enters the log. An entry that replicas cannot decode would stop every replica
 * at every start, so the command is encoded and decoded here once.
 */
import { AnantaError } from "../../lib/core/errors.js";
import type { LogIndex } from "../../lib/core/brands.js";
import { PAYLOAD_BYTES_MAX } from "../raft/index.js";
import { decodeBatch, encodeBatch } from "../state/index.js";
import { commandFormatOf, type SubmittedCommand } from "../state/commands/commands.js";

/** Returns why the command cannot be stored at the feature level; null: it can. */
export function unreadable(submitted: SubmittedCommand, featureLevel: number): AnantaError | null {
  try {
    const encoded = encodeBatch({
      formatVersion: commandFormatOf(featureLevel),
      clusterTimeMs: 0,
      wallMs: 0,
      muxSafeIndex: 0 as LogIndex,
      commands: [submitted],
    });
    if (encoded.length > COMMAND_BYTES_MAX) return tooLarge(encoded.length);
    decodeBatch(encoded);
    return null;
  } catch (caught) {
    const error = AnantaError.from(caught);
    if (error.code === "FAILED_PRECONDITION") return error; // it needs a higher level
    return new AnantaError("INVALID_ARGUMENT", `the command cannot be logged: ${error.message}`, error.facts);
  }
}

/** Maximum bytes of one command. The rest of the payload is for the fields of its batch. */
export const COMMAND_BYTES_MAX = PAYLOAD_BYTES_MAX - 1_024;

function tooLarge(bytes: number): AnantaError {
  const megabytes = (bytes / 1e6).toFixed(1);
  const message = `one request stores at most 2 MB, and this one has ${megabytes} MB; make several requests`;
  return new AnantaError("INVALID_ARGUMENT", message, { byteCount: bytes });
}
