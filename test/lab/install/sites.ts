/**
 * The states from which checks begin. A check asks for one with `given`, which builds it on new systems unless the last
 * check has left it. A check that ends in another state calls `leaves`.
 */
import { existsSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { on, until } from "../site/commands.js";
import { inFolder } from "../site/plan.js";
import { renewLan, systemNamed, SYSTEMS, WEB1, WEB2 } from "./lan.js";
import { install } from "./packages.js";
import { STEPS, VIP } from "./readme.js";
import type { System } from "./system.js";

/** Time in s that a busy machine may need until a site is in order. */
export const SETTLE_SECONDS = 90;
export const CERTIFICATE_SECONDS = 120;

const STATES = {
  bare: () => Promise.resolve(),
  installed: () => Promise.all(SYSTEMS.map((system) => install(system))),
  "three servers": () => buildSite(SYSTEMS),
  /** web3 has the package, and belongs to no site. */
  "two servers": () => buildSite([WEB1, WEB2]),
  "short certificates": () => buildSite(SYSTEMS, `--certificate-life ${CERTIFICATE_SECONDS}s`),
} as const;

type State = keyof typeof STATES;

const STATE_FILE = inFolder("state");

/** Records the present state; null: no check can begin from it. */
export function leaves(state: State | null): void {
  if (state === null) rmSync(STATE_FILE, { force: true });
  else writeFileSync(STATE_FILE, state);
}

export async function given(state: State): Promise<void> {
  if (existsSync(STATE_FILE) && readFileSync(STATE_FILE, "utf8") === state) return;
  leaves(null);
  if (state === "bare") await renewLan();
  else await given(state === "installed" ? "bare" : "installed");
  leaves(null);
  await STATES[state]();
  leaves(state);
}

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

export const namesOf = (systems: readonly System[]): readonly string[] => systems.map(({ name }) => name);

/** Waits until `ananta status` finds nothing wrong, and these servers and no others answer the client. */
export async function untilServedBy(servers: readonly System[]): Promise<void> {
  const [first = WEB1] = servers;
  await until("a healthy site", SETTLE_SECONDS, () => first.run("ananta status || { sleep 1; false; }"));
  const wanted = namesOf(servers).join();
  await until(`answers of ${wanted}`, SETTLE_SECONDS, async () => {
    const pages = await on("client", `curl -sS --fail-early -m 2 -H 'Connection: close' 'http://${VIP}/[1-40]'`);
    const seen = [...new Set(pages.trim().split("\n"))].sort().join();
    if (seen !== wanted) throw new Error(`${seen} answer`);
    return true;
  });
}
