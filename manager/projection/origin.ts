/** Checks the origin of a request (session and sequence number), which makes a retry harmless. */
import { AnantaError } from "../../lib/core/errors.js";
import type { ananta } from "../../proto/gen/wire.js";
import type { Origin } from "../state/sessions.js";
import { isHex128 } from "./identity.js";

export function checkOrigin(origin: ananta.v1.Origin.$Properties | null | undefined): Origin {
  const session = origin?.session ?? "";
  const sequence = origin?.sequence ?? 0;
  if (!isHex128(session))
    throw new AnantaError(
      "INVALID_ARGUMENT",
      `origin.session: "${session}" is not 32 hex digits; choose 128 random bits once per client`,
    );
  if (!Number.isSafeInteger(sequence) || sequence < 1)
    throw new AnantaError("INVALID_ARGUMENT", `origin.sequence: ${sequence} is not a count from 1`);
  return { session, sequence };
}
