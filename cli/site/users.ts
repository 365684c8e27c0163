/** Users of a server's processes, and which files in /etc/ananta each may read. */
import { posix } from "node:path";
import { CONTROL_CHARACTER, unitArgument } from "../../lib/core/quoting.js";
import { ROLE_FACTS } from "./process-settings.js";
import { type Role, ROLES } from "./site-schema.js";

/** User of the Manager, and of all processes where they share one. */
export const USER = "ananta";
const FOLDER = "/etc/ananta";

export const userOf = (role: Role): string => (role === "manager" ? USER : `${USER}-${ROLE_FACTS[role].program}`);

/** Returns the contents of the sysusers.d file that creates the users. */
export const usersFile = (areSeparate: boolean): string =>
  (areSeparate ? ROLES.map(userOf) : [USER]).map((user) => `u ${user} - "Ananta" /var/lib/ananta\n`).join("");

/** Returns the texts in the settings, at any depth, that are paths below /etc/ananta. */
export function pathsIn(settings: unknown): readonly string[] {
  if (typeof settings === "object" && settings !== null) return Object.values(settings).flatMap(pathsIn);
  if (typeof settings !== "string" || !settings.startsWith("/") || CONTROL_CHARACTER.test(settings)) return [];
  return [posix.resolve(settings)].filter((path) => path.startsWith(`${FOLDER}/`));
}

const parentsOf = (path: string): readonly string[] =>
  path === FOLDER ? [] : [...parentsOf(posix.dirname(path)), posix.dirname(path)];

const wordsOf = (paths: readonly string[]): string => [...new Set(paths)].map(unitArgument).join(" ");

/**
 * Unit lines that let `user` read root-owned files in /etc/ananta. With `paths`, the user gets only those, read-only,
 * because root generates units from the settings. Failures are then ignored: the process reports a missing file.
 */
export function ownershipLines(user: string, paths: readonly string[] | undefined): readonly string[] {
  if (paths === undefined) return [`ExecStartPre=+/bin/chown -R ${user}: ${FOLDER}`];
  const [own, parents] = [wordsOf(paths), wordsOf(paths.flatMap(parentsOf))];
  return [
    `chown -h root: ${parents}`,
    `chmod a+x ${parents}`,
    `chown -R root:${user} ${own}`,
    `chmod -R g=rX ${own}`,
  ].map((command) => `ExecStartPre=-+/bin/${command}`);
}
