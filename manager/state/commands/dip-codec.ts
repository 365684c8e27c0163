/** Codec of the DIPs that hosts declare; see `command-codec`. */
import type { DipId } from "../../../lib/core/brands.js";
import { LEVEL_OF, needsLevel } from "../../../lib/core/feature-level.js";
import { given } from "../../../lib/core/present.js";
import { address, count, label, list, text, tuple } from "./command-fields.js";
import type { ChangeDipsCommand, DeclaredDip } from "./commands.js";

export function encodeDip(dip: DeclaredDip, level: number): readonly unknown[] {
  const fields = [dip.tenant, dip.address, dip.locator];
  if (dip.identity === undefined && dip.name === undefined) return fields;
  if (level < LEVEL_OF.dipIdentity) needsLevel("the identity or name of a DIP", LEVEL_OF.dipIdentity, level);
  return [...fields, dip.identity ?? "", dip.name ?? ""];
}

export function decodeDip(value: unknown, level: number): DeclaredDip {
  const isNamed = level >= LEVEL_OF.dipIdentity && Array.isArray(value) && value.length === 5;
  const [tenant, dip, locator, identity = "", name = ""] = tuple(value, isNamed ? 5 : 3, "a DIP");
  return {
    tenant: label(tenant, "tenant"),
    address: address(dip, "address"),
    locator: address(locator, "locator"),
    ...given({ identity: text(identity, "identity") || undefined, name: text(name, "name") || undefined }),
  };
}

export function encodeDipChange(command: ChangeDipsCommand, level: number): readonly unknown[] {
  const { kind, name, bootId, baseRevision, revision, removed, dips } = command;
  if (level < LEVEL_OF.dipIdentity) needsLevel(kind, LEVEL_OF.dipIdentity, level);
  return [kind, name, bootId, baseRevision, revision, removed, dips.map((dip) => encodeDip(dip, level))];
}

/** `fields` are those after the kind. */
export function decodeDipChange(fields: readonly unknown[], level: number): ChangeDipsCommand {
  const [name, bootId, baseRevision, revision, removed, dips] = tuple(fields, 6, "change-dips");
  return {
    kind: "change-dips",
    name: label(name, "name"),
    bootId: text(bootId, "bootId"),
    baseRevision: count(baseRevision, "baseRevision"),
    revision: count(revision, "revision"),
    removed: list(removed, "removed", (id) => count(id, "dipId") as DipId),
    dips: list(dips, "dips", (dip) => decodeDip(dip, level)),
  };
}
