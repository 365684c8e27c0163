/**
 * Brings the systems into the states of `states.ts`. A check asks for one with `given`, which builds it on new systems
 * unless the last check has left it. A check that ends in another state says so with `leaves`. After each check the
 * runner compares the systems with the state.
 */
import { existsSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { until } from "../../kit/until.js";
import type { SharedSite } from "../runner.js";
import { inFolder } from "../site/plan.js";
import { renewLan, systemNamed, SYSTEMS } from "./lan.js";
import { install } from "./packages.js";
import { STEPS } from "./readme.js";
import {
  differencesFrom,
  expectNone,
  namesOf,
  otherMembers,
  otherService,
  type State,
  type StateName,
  STATES,
} from "./states.js";
import type { System } from "./system.js";

const STATE_FILE = inFolder("state");

/** Records the present state; null: no check can begin from it. */
export function leaves(state: StateName | null): void {
  if (state === null) rmSync(STATE_FILE, { force: true });
  else writeFileSync(STATE_FILE, state);
}

const presentState = (): StateName | null =>
  existsSync(STATE_FILE) ? (readFileSync(STATE_FILE, "utf8") as StateName) : null; // written by `leaves`

export async function given(name: StateName): Promise<void> {
  if (presentState() === name) return;
  const { hasPackage, servers, initOptions }: State = STATES[name];
  if (hasPackage) await given(servers.length > 0 ? "installed" : "bare");
  leaves(null);
  if (servers.length > 0) await buildSite(servers, initOptions);
  else if (hasPackage) await Promise.all(SYSTEMS.map((system) => install(system)));
  else await renewLan();
  leaves(name);
}

/** A state says what must hold, so the runner needs no facts of its first reading. */
export const SHARED_SYSTEMS: SharedSite = {
  async problems() {
    const name = presentState();
    return name === null ? [] : differencesFrom(STATES[name]);
  },
  facts: () => Promise.resolve([]),
  async rebuild() {
    leaves(null);
    await given("bare");
  },
};

/** Returns the token in the output of a command that prints `ananta join`. */
export function tokenIn(output: string): string {
  const token = /ananta join \S+ (\S+)/.exec(output)?.[1];
  if (token === undefined) throw new Error(`there is no command to join in:\n${output}`);
  return token;
}

/** Types the commands of the README that concern these servers, and returns the output of each. */
export async function typeCommands(servers: readonly System[], initOptions = ""): Promise<readonly string[]> {
  const outputs: string[] = [];
  for (const { server, command } of STEPS) {
    const system = systemNamed(server);
    if (system === undefined) throw new Error(`the README names a server ${server}, which the lab does not have`);
    if (!servers.includes(system)) continue;
    const typed = command
      .replace("ananta init", `ananta init ${initOptions}`)
      .replace("TOKEN", () => tokenIn(outputs[0] ?? ""))
      .replace(/--to \S+/, (option) => (servers === SYSTEMS ? option : `--to ${namesOf(servers).join()}`));
    outputs.push(await system.run(typed));
  }
  return outputs;
}

export async function buildSite(servers: readonly System[], initOptions = ""): Promise<void> {
  await typeCommands(servers, initOptions);
  await untilServedBy(servers);
}

export async function untilServedBy(servers: readonly System[]): Promise<void> {
  const what = `a healthy site, and answers of ${namesOf(servers).join()}`;
  await until(what, async () => expectNone(await otherService(servers)));
}

/** A server stays listed as leaving until the Managers have cut it off, which is some seconds after `ananta leave`. */
export async function untilListed(servers: readonly System[]): Promise<void> {
  await until(`a site of ${namesOf(servers).join()}`, async () => expectNone(await otherMembers(servers)));
}
