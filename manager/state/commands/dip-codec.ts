/** A backend as its host declares it, as a field of commands. */
import { LEVEL_OF, needsLevel } from "../../../lib/core/feature-level.js";
import * as field from "./command-fields.js";

const PLACE = { tenant: field.label, address: field.address, locator: field.address };
const PLAIN = field.record(PLACE);
const NAMED = field.record({
  ...PLACE,
  identity: field.absentAs("", field.text),
  name: field.absentAs("", field.text),
});

export type DeclaredDip = field.ValueOf<typeof NAMED>;

/** Field for a declared DIP. Its identity and name are stored together or not at all. */
export const DECLARED_DIP: field.Field<DeclaredDip> = {
  read: (stored, name, level) => {
    const isNamed = level >= LEVEL_OF.dipIdentity && field.readArray(stored, name).length === 5;
    return (isNamed ? NAMED : PLAIN).read(stored, name, level);
  },
  write(dip, name, level) {
    if (dip.identity === undefined && dip.name === undefined) return PLAIN.write(dip, name, level);
    if (level < LEVEL_OF.dipIdentity) needsLevel("the identity or name of a DIP", LEVEL_OF.dipIdentity, level);
    return NAMED.write(dip, name, level);
  },
};
