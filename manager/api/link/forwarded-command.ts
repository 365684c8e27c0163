/**
 * Encodes commands and results for the streams between replicas: a command as in the log, one at a time, and a result
 * as JSON.
 */
import { AnantaError } from "../../../lib/core/errors.js";
import type { LogIndex } from "../../../lib/core/brands.js";
import { utf8 } from "../../../lib/core/utf8.js";
import { decodeBatch, encodeBatch } from "../../state/commands/command-codec.js";
import { commandFormatOf, type SubmittedCommand } from "../../state/commands/commands.js";
import type { CommandResult } from "../../state/commands/results.js";

const decoder = new TextDecoder("utf-8", { fatal: true });

/** Encodes a command at the feature level of the cluster, or at the one to which the command raises it. */
export function encodeCommand(submitted: SubmittedCommand, featureLevel: number): Uint8Array {
  const { command } = submitted;
  return encodeBatch({
    formatVersion: commandFormatOf(command.kind === "raise-level" ? command.level : featureLevel),
    clusterTimeMs: 0,
    wallMs: 0,
    muxSafeIndex: 0 as LogIndex,
    commands: [submitted],
  });
}

export function decodeCommand(bytes: Uint8Array): SubmittedCommand {
  const [submitted, ...more] = decodeBatch(bytes).commands;
  if (submitted === undefined || more.length > 0)
    throw new AnantaError("INVALID_ARGUMENT", "a forwarded message holds one command");
  return submitted;
}

export const encodeResult = (result: CommandResult): Uint8Array => utf8(JSON.stringify(result));

/**
 * Decodes a result. It comes from another replica of the same cluster, so its fields are not checked. Throws if it is
 * damaged.
 */
export const decodeResult = (bytes: Uint8Array): CommandResult => JSON.parse(decoder.decode(bytes)) as CommandResult;
