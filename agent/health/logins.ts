/**
 * Users and passwords of health checks. Only the host's settings define them, so an object names a login and never
 * shows its password. The checked service gets the password, so a login is used only for the tenants that it lists.
 */
import type { DipId } from "../../lib/core/brands.js";
import type { LoginConfig } from "../config.js";

export interface Login {
  readonly user: string | undefined;
  readonly password: string;
}

/** Returns a login for the check of a backend, or the reason why this host has none. */
export type FindLogin = (name: string, dipId: DipId) => Login | string;

const PASSWORD_LENGTH_MAX = 1_024;

/** `logins` returns the currently configured logins. The password file is read for each check, so it may change. */
export function loginFinder(
  logins: () => Readonly<Record<string, LoginConfig>>,
  tenantOf: (dipId: DipId) => string,
  readFile?: (path: string) => string,
): FindLogin {
  return (name, dipId) => {
    const all = logins();
    if (!Object.hasOwn(all, name)) return `login ${name}: probeLogins in the settings of this host lack it`;
    const { user, passwordFile, tenants = ["default"] } = all[name]!; // checked above
    if (!tenants.includes(tenantOf(dipId))) return `login ${name}: its tenants on this host lack ${tenantOf(dipId)}`;
    try {
      const text = passwordFile === undefined ? "" : readFile?.(passwordFile);
      if (text === undefined) return `login ${name}: this host reads no files`;
      const [password = ""] = text.replace(/^\uFEFF/, "").split(/\r?\n/, 1);
      return password.length > PASSWORD_LENGTH_MAX ? `login ${name}: its password is too long` : { user, password };
    } catch (caught) {
      return `login ${name}: the agent cannot read its passwordFile (${(caught as NodeJS.ErrnoException).code ?? ""})`;
    }
  };
}
