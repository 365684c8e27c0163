/** Servers lose their power, and come back. */
import { type Check, expect } from "../../checks/check.js";
import { sleep } from "../../site/commands.js";
import { figures } from "../figures.js";
import { SYSTEMS, WEB1, WEB2 } from "../lan.js";
import { Load } from "../load.js";
import { given, untilServedBy } from "../sites.js";
import type { System } from "../system.js";

/** Time in ms without a late connection after which an outage counts as over. */
const CALM_MS = 3_000;

function outage(ms: number): string {
  figures.longestOutageMs = Math.max(figures.longestOutageMs ?? 0, ms);
  return `${Math.round(ms)} ms`;
}

/** Switches a server off under load. Returns the time in ms without new connections, and a summary. */
export async function switchOff(system: Pick<System, "name" | "address" | "switchOff">, vip?: string) {
  const load = await Load.begin(vip);
  const isOther = (page: string): boolean => !page.includes(system.name) && !page.endsWith(system.address);
  const others = Object.entries((await load.report()).kept).filter(([page]) => isOther(page));
  const open = others.reduce((sum, [, count]) => sum + count, 0);
  expect(open > 0, "no open connections to the other servers");
  await system.switchOff();
  await sleep(CALM_MS);
  await load.until("new connections", ({ calmMs }) => calmMs > CALM_MS);
  const { outageMs } = await load.until(`the open connections ${others.join(" ")}`, ({ kept }) =>
    others.every(([name, count]) => (kept[name] ?? 0) >= count),
  );
  await load.stop();
  return { outageMs, summary: `new connections after ${outage(outageMs)}, ${open} open ones go on` };
}

async function boot(system: System, servers: readonly System[]): Promise<string> {
  const load = await Load.begin();
  await system.boot();
  await untilServedBy(servers);
  const { outageMs, summary } = await load.endWithoutFailure();
  return `its boot delays new ones for ${outage(outageMs)}, ${summary}`;
}

const checksOf = (state: "three servers" | "two servers", servers: readonly System[]): readonly Check[] =>
  servers.map((system) => ({
    title: `Of ${state}, ${system.name} is switched off and booted`,
    async run() {
      await given(state);
      return `${(await switchOff(system)).summary}; ${await boot(system, servers)}`;
    },
  }));

export const powerOfThree = checksOf("three servers", SYSTEMS);
export const powerOfTwo = checksOf("two servers", [WEB1, WEB2]);

export const powerOfAll: Check = {
  title: "All servers are switched off at once, and serve again after their boot",
  async run() {
    await given("three servers");
    await Promise.all(SYSTEMS.map((system) => system.switchOff()));
    const startMs = performance.now();
    await Promise.all(SYSTEMS.map((system) => system.boot()));
    await untilServedBy(SYSTEMS);
    return `after ${Math.round(performance.now() - startMs)} ms`;
  },
};
