/** Defines the `Row` for one kind of change of the servers, tokens or keys. */
import type { AnantaError } from "../../../lib/core/errors.js";
import type { Fields } from "../commands/command-fields.js";
import type { Row } from "../commands/command-table.js";

/** Name of what has changed; null: nothing had to change. */
type Outcome = string | null | AnantaError;

export const defineChange = <Kind extends string, Of extends Fields>(row: Row<Kind, Of, Outcome>) => row;
