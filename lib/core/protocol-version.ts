/**
 * Versions of the protocol between Managers, MUXes and Host Agents. Each hello message carries the range of versions
 * that its sender supports. Two programs without a common version do not continue, because one would misread the other.
 * A new field or item needs no new version if receivers may ignore it; any other change does.
 */
import { AnantaError } from "./errors.js";

/** Highest and lowest protocol version that this program supports. */
export const PROTOCOL_VERSION = 1;
export const PROTOCOL_VERSION_MIN = 1;

/** Versions in a hello message. 0 or absent: version 1, from a build whose hello has no versions. */
interface SpokenVersions {
  readonly protocolVersion?: number | null;
  readonly protocolVersionMin?: number | null;
}

/** Throws FAILED_PRECONDITION when the peer and this program have no version in common. */
export function checkProtocolVersion(who: string, { protocolVersion, protocolVersionMin }: SpokenVersions): void {
  const highest = protocolVersion || 1;
  const lowest = protocolVersionMin || highest;
  if (lowest <= PROTOCOL_VERSION && highest >= PROTOCOL_VERSION_MIN) return;
  const older = highest < PROTOCOL_VERSION_MIN ? who : "this program";
  throw new AnantaError(
    "FAILED_PRECONDITION",
    `${who} speaks ${versions(lowest, highest)} of the protocol, and this program ${versions(PROTOCOL_VERSION_MIN, PROTOCOL_VERSION)}: upgrade ${older} first`,
    { protocolVersion: highest },
  );
}

const versions = (lowest: number, highest: number): string =>
  lowest === highest ? `version ${highest}` : `versions ${lowest} to ${highest}`;
