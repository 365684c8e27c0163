/** Logins of health checks come from the host's settings, and only to the tenants that they list. */
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterAll, expect, test } from "vitest";
import type { LoginConfig } from "../../../agent/config.js";
import { loginFinder } from "../../../agent/health/logins.js";
import type { DipId } from "../../../lib/core/brands.js";

const folder = mkdtempSync(join(tmpdir(), "ananta-login-"));
const passwordFile = join(folder, "password");
afterAll(() => rmSync(folder, { recursive: true }));

const find = (login: LoginConfig, name = "db", tenant = "default") =>
  loginFinder(
    () => ({ db: login }),
    () => tenant,
    (path) => readFileSync(path, "utf8"),
  )(name, 1 as DipId);

test.each([" a b", " a b\n", " a b\r\nmore", "\uFEFF a b\r\n"])("takes the first line of %j as it is", (text) => {
  writeFileSync(passwordFile, text);
  expect(find({ user: "u", passwordFile })).toEqual({ user: "u", password: " a b" });
});

test("says why it has no login", () => {
  writeFileSync(passwordFile, "x".repeat(1_025));
  expect([
    find({}, "constructor"),
    find({}, "db", "shop"),
    find({ tenants: ["shop"] }),
    find({ passwordFile }),
    find({ passwordFile: join(folder, "none") }),
  ]).toEqual([
    "login constructor: probeLogins in the settings of this host lack it",
    "login db: its tenants on this host lack shop",
    "login db: its tenants on this host lack default",
    "login db: its password is too long",
    "login db: the agent cannot read its passwordFile (ENOENT)",
  ]);
});
