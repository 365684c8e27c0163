/** Starts, stops and awaits the processes of this server, through systemd. */
import { basename } from "node:path";
import { AnantaError } from "../../lib/core/errors.js";
import { type Clock, sleep } from "../../lib/runtime/env.js";
import { isKeyedRole } from "../../lib/tls/role-keys.js";
import { ROLE_FACTS } from "../site/process-settings.js";
import type { RenderedFile } from "../site/render.js";
import { type Role, ROLES } from "../site/site-schema.js";
import type { LocalServer } from "./local-server.js";
import { KEYS_PATH, KEYS_SERVICE, programOf, UNIT_FOLDER, USERS_FILE } from "./server-files.js";

const BACKUP_TIMER = "ananta-backup.timer";
const BACKUP_SERVICE = "ananta-backup.service";
export const KEY_UNITS = [KEYS_PATH, KEYS_SERVICE];
const unitOf = (role: Role): string => `${programOf(role)}.service`;
const unitsOf = (roles: readonly Role[]): readonly string[] => [
  ...roles.flatMap((role) => [unitOf(role), ...(role === "manager" ? [BACKUP_TIMER, BACKUP_SERVICE] : [])]),
  ...(roles.some(isKeyedRole) ? KEY_UNITS : []),
];
export const unitPathsOf = (roles: readonly Role[]): readonly string[] =>
  unitsOf(roles).map((unit) => `${UNIT_FOLDER}/${unit}`);
/** Folders in which `systemctl enable` makes its links. */
const WANTS_FOLDERS = ["multi-user", "timers"].map((target) => `${UNIT_FOLDER}/${target}.target.wants`);

/** Time in ms for a started process to serve. A Manager that joins may have to fetch a large snapshot. */
const SERVING_MS = 60_000;
/** Time in ms for a started process to reach any Manager. The checks in `OF_CONTACT` fail until then. */
const CONTACT_MS = 15_000;
const OF_CONTACT = ["leader", "replica"];
const POLL_MS = 100;
/** Checks of a MUX that fail until the operator has configured the router. */
export const OF_THE_ROUTER: ReadonlySet<string> = new Set(["routes", "path"]);

export class Processes {
  readonly #server: LocalServer;
  readonly #clock: Clock;

  constructor(server: LocalServer, clock: Clock) {
    this.#server = server;
    this.#clock = clock;
  }

  /** Writes the files, and lets the processes start at each boot. */
  install(files: readonly RenderedFile[], roles: readonly Role[]): Promise<void> {
    return this.#install(files, roles, ["masked"]);
  }

  /** As `install`, but units that are disabled stay so. */
  update(files: readonly RenderedFile[], roles: readonly Role[]): Promise<void> {
    return this.#install(files, roles, ["masked", "disabled"]);
  }

  async #install(files: readonly RenderedFile[], roles: readonly Role[], keptStates: readonly string[]): Promise<void> {
    const { hasSystemd } = this.#server;
    const states = new Map<string, string>();
    for (const unit of hasSystemd ? unitsOf(ROLES) : []) states.set(unit, await this.#stateOf(unit));
    // Skip masked units: systemd masks a unit by a link in place of its file, which a write would replace.
    for (const { path, text } of files)
      if (states.get(basename(path)) !== "masked") await this.#server.write(path, text);
    if (!hasSystemd || roles.length + files.length === 0) return;
    await this.run("systemd-sysusers", USERS_FILE);
    const isWanted = (unit: string): boolean => !keptStates.includes(states.get(unit) ?? "");
    // The processes need the key units, which an interrupted run leaves disabled. So enable them unless masked.
    const keys =
      (await this.#server.list(UNIT_FOLDER)).includes(KEYS_PATH) &&
      KEY_UNITS.every((unit) => states.get(unit) !== "masked")
        ? KEY_UNITS
        : [];
    const units = [...roles.map(unitOf).filter(isWanted), ...keys];
    // `enable` also makes systemd read the units again.
    await this.run("systemctl", ...(units.length > 0 ? ["enable", ...units] : ["daemon-reload"]));
    if (roles.includes("manager") && isWanted(BACKUP_TIMER) && isWanted(BACKUP_SERVICE))
      await this.run("systemctl", "enable", "--now", "--no-reload", BACKUP_TIMER);
    if (keys.length > 0) await this.run("systemctl", "start", KEYS_PATH);
    for (const folder of WANTS_FOLDERS) await this.#server.flush(folder);
  }

  /** Returns how an administrator has switched the process off, or null. A disabled unit that runs counts as on. */
  async switchedOff(role: Role): Promise<"masked" | "disabled" | null> {
    const state = await this.#stateOf(unitOf(role));
    if (state !== "disabled") return state === "masked" ? state : null;
    return (await this.#server.run("systemctl", "is-active", unitOf(role)))?.isSuccess === true ? null : state;
  }

  async #stateOf(unit: string): Promise<string> {
    return (await this.#server.run("systemctl", "is-enabled", unit))?.text.replace(/-runtime$/, "") ?? "";
  }

  /** Removes the units. Their processes must have been stopped. */
  async uninstall(roles: readonly Role[]): Promise<void> {
    const present = await this.#server.list(UNIT_FOLDER);
    const units = unitsOf(roles).filter((unit) => present.includes(unit));
    if (this.#server.hasSystemd && units.length > 0) await this.run("systemctl", "disable", "--now", ...units);
    for (const path of unitPathsOf(roles)) await this.#server.remove(path);
    if (!this.#server.hasSystemd) return;
    await this.run("systemctl", "daemon-reload");
    await this.#server.run("systemctl", "reset-failed", "ananta-*");
  }

  /** Resolves when the process has started. Rejects with its last error from the journal if it cannot. */
  async start(role: Role, verb: "start" | "restart" = "start"): Promise<void> {
    if (!this.#server.hasSystemd) return;
    const started = await this.#server.run("systemctl", verb, unitOf(role));
    if (started?.isSuccess === true) return;
    const mask = (await this.#stateOf(unitOf(role))) === "masked" ? "its unit is masked" : undefined;
    const journal = await this.#server.run("journalctl", "--unit", unitOf(role), "--lines", "30", "--output", "cat");
    const lines = (journal?.text ?? "").split("\n");
    const reason = lines.findLast((line) => line.startsWith("ananta: "))?.replace(/^ananta: | \([A-Z_]+\)$/g, "");
    throw new AnantaError(
      "FAILED_PRECONDITION",
      `${programOf(role)} does not start: ${mask ?? reason ?? "systemd gives up"}; see: journalctl -u ${programOf(role)}`,
    );
  }

  /** Resolves when the process has ended. */
  async stop(role: Role): Promise<void> {
    const hasUnit = this.#server.hasSystemd && (await this.#server.list(UNIT_FOLDER)).includes(unitOf(role));
    if (hasUnit) await this.run("systemctl", "stop", unitOf(role));
    else if ((await this.failedChecks(role)) !== null)
      throw new AnantaError(
        "FAILED_PRECONDITION",
        `${programOf(role)} runs without a unit of systemd; end it with SIGTERM, and repeat this command`,
      );
  }

  /** Returns the process's failed checks with their reasons; null: it does not run. */
  failedChecks(role: Role): Promise<ReadonlyMap<string, string> | null> {
    return this.#server.failedChecks(`127.0.0.1:${ROLE_FACTS[role].opsPort}`);
  }

  /** Resolves when the process passes all its checks except the `excused` ones. */
  async untilServing(role: Role, excused: ReadonlySet<string>): Promise<void> {
    const startMs = this.#clock.nowMs();
    for (;;) {
      const failed = (await this.failedChecks(role)) ?? new Map([["process", "it does not answer"]]);
      const reasons = [...failed].flatMap(([name, reason]) => (excused.has(name) ? [] : `${name}: ${reason}`));
      if (reasons.length === 0) return;
      const isAlone = OF_CONTACT.some((name) => failed.has(name) && !excused.has(name));
      if (this.#clock.nowMs() - startMs >= (isAlone ? CONTACT_MS : SERVING_MS))
        throw new AnantaError(
          "FAILED_PRECONDITION",
          `${programOf(role)} does not serve (${reasons.join("; ")}); check that the Managers run and that firewalls let servers reach ` +
            `their TCP ports 7100 and 7400, and see: journalctl -u ${programOf(role)}`,
        );
      await this.pause(POLL_MS);
    }
  }

  pause(ms: number): Promise<void> {
    return sleep(this.#clock, ms);
  }

  /** Rejects unless the program succeeds. */
  async run(program: string, ...words: readonly string[]): Promise<void> {
    const outcome = await this.#server.run(program, ...words);
    if (outcome?.isSuccess === true) return;
    const reason = outcome?.text.replaceAll("\n", "; ") ?? "it is not installed";
    throw new AnantaError("FAILED_PRECONDITION", `"${[program, ...words].join(" ")}" has failed: ${reason}`);
  }
}
