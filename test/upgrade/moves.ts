/**
 * [pure] The order in which the processes of a site are replaced: to this build, to TLS as docs/reference/security.md
 * describes, back to the old build in plain text, and forward again. The feature level can then be raised.
 */
import type { Random } from "../../lib/core/random.js";
import type { Form, Role } from "./mixed-site.js";

/** Replacement of every process, one at a time. */
export interface Move {
  readonly title: string;
  readonly to: Form;
  readonly names: readonly string[];
}

/** Order of roles for a move to TLS; the way back has the opposite order. */
const ROLES: readonly Role[] = ["manager", "mux", "agent"];

/** From the step with TLS only on, at most `perRole` processes of each role are replaced. */
export function planMoves(
  namesOf: (role: Role) => readonly string[],
  random: Random,
  perRole: number,
): readonly Move[] {
  const shuffled = (all: readonly string[]): readonly string[] => {
    const left = [...all];
    return all.map(() => left.splice(random.below(left.length), 1)[0] ?? "");
  };
  const someOf = (role: Role): readonly string[] => namesOf(role).slice(0, perRole);
  const some = (roles: readonly Role[]): readonly string[] => roles.flatMap((role) => shuffled(someOf(role)));
  const back = ROLES.toReversed();
  return [
    { title: "this build, in plain text", to: { build: "new", tls: "off" }, names: shuffled(ROLES.flatMap(namesOf)) },
    {
      title: "TLS, and plain text with others",
      to: { build: "new", tls: "both" },
      names: ROLES.flatMap((role) => shuffled(namesOf(role))),
    },
    { title: "TLS only", to: { build: "new", tls: "required" }, names: some(ROLES) },
    { title: "back to plain text with others", to: { build: "new", tls: "both" }, names: some(back) },
    { title: "back to the old build", to: { build: "old", tls: "off" }, names: some(back) },
    { title: "this build again, with TLS", to: { build: "new", tls: "both" }, names: shuffled(ROLES.flatMap(someOf)) },
  ];
}
