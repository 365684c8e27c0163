/** Checks all fields of a host's registration, which arrives on its agent's stream or in the unary call. */
import { AnantaError } from "../../lib/core/errors.js";
import { LEVEL_OF } from "../../lib/core/feature-level.js";
import { IDENTITY_LENGTH_MAX, BACKEND_NAME_LENGTH_MAX, BACKEND_TEXT } from "../../lib/core/backend.js";
import { given } from "../../lib/core/present.js";
import type { ananta } from "../../proto/gen/wire.js";
import type { ReplicaView } from "../replica-view.js";
import type { CommandOf } from "../state/commands/commands.js";
import type { DeclaredDip } from "../state/commands/dip-codec.js";
import type { HeldRange } from "../state/snat/port-ranges.js";
import { checkAddress } from "./address-wire.js";
import { isName } from "./identity.js";
import { checkBlock } from "./range-wire.js";
import { checkCount } from "./snat-requests.js";

const DIPS_MAX = 1_024;
/**
 * Maximum number of blocks in a registration, about 1 MB of the log. A host of 1,024 DIPs never has as many, even if
 * every range of two VIPs is a separate block.
 */
const HELD_BLOCKS_MAX = 16_384;

/**
 * True if the replica must read the newest state before `registration`. One that is catching up has a lower feature
 * level than the site. It would leave out the identities, and the leader would replace each of these DIPs.
 */
export const mayMissIdentities = ({ state }: ReplicaView, dips: readonly ananta.v1.HostDip[]): boolean =>
  !state.has("dipIdentity") && dips.some(({ identity, name }) => identity !== "" || name !== "");

/** Returns the command that registers a process of a host. Throws INVALID_ARGUMENT. */
export function registration(
  host: { readonly name: string; readonly bootId: string },
  dips: readonly ananta.v1.HostDip[],
  held: readonly ananta.v1.OwnedBlock[],
  featureLevel: number,
): CommandOf<"register-host"> {
  checkCount(held, HELD_BLOCKS_MAX, "held_ranges");
  return {
    kind: "register-host",
    name: host.name,
    bootId: host.bootId,
    dips: checkDips(dips, featureLevel),
    heldRanges: held.map((owned, position): HeldRange => {
      const where = `held_ranges[${position}]`;
      return {
        ...checkBlock(owned.block, `${where}.block`),
        tenant: tenantOf(owned.tenant, `${where}.tenant`),
        dip: checkAddress(owned.dip, `${where}.dip`),
      };
    }),
  };
}

/** Checks a host's DIPs. Below `LEVEL_OF.dipIdentity` it drops their identities and names. Throws INVALID_ARGUMENT. */
export function checkDips(dips: readonly ananta.v1.HostDip[], featureLevel: number): readonly DeclaredDip[] {
  checkCount(dips, DIPS_MAX, "dips");
  return dips.map((dip, position) => {
    const where = `dips[${position}]`;
    const address = checkAddress(dip.address, `${where}.address`);
    const locator = dip.locator === "" ? address : checkAddress(dip.locator, `${where}.locator`);
    const identity = backendText(dip.identity, IDENTITY_LENGTH_MAX, `${where}.identity`);
    const name = backendText(dip.name, BACKEND_NAME_LENGTH_MAX, `${where}.name`);
    const declared = { tenant: tenantOf(dip.tenant, `${where}.tenant`), address, locator };
    return featureLevel < LEVEL_OF.dipIdentity ? declared : { ...declared, ...given({ identity, name }) };
  });
}

function backendText(text: string, lengthMax: number, where: string): string | undefined {
  if (text.length <= lengthMax && BACKEND_TEXT.test(text)) return text || undefined;
  throw new AnantaError("INVALID_ARGUMENT", `${where}: write at most ${lengthMax} ASCII characters without spaces`);
}

/**
 * Returns the tenant's name; "" is "default". Throws INVALID_ARGUMENT for an invalid name, which must not reach the
 * log.
 */
export function tenantOf(tenant: string | null | undefined, where: string): string {
  if (tenant === undefined || tenant === null || tenant === "") return "default";
  return checkName(tenant, where);
}

export function checkName(text: string | null | undefined, where: string): string {
  const name = text ?? "";
  if (isName(name)) return name;
  throw new AnantaError("INVALID_ARGUMENT", `${where}: "${name}" is not a name; use 1 to 63 of a-z, 0-9 and "-"`);
}
