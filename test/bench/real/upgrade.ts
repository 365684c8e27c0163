/**
 * Measures how long open connections wait while the agent of their host, and then one of their MUXes, is upgraded: the
 * process ends in an orderly way, and another one starts.
 */
import { resolve } from "node:path";
import { setTimeout } from "node:timers/promises";
import { isReady, startAgent, startMux } from "../../lab/site/ananta.js";
import { on, Program, until } from "../../lab/site/commands.js";
import { stopProcess } from "../../lab/site/processes.js";
import { nextHops } from "../../lab/site/router.js";
import { print, progress } from "../measure/benchmark.js";
import { BACKENDS, routeVip, type Tunnel, UPGRADED } from "./site.js";

const CONNECTIONS = 20;
/** Time in ms for which connections are watched without an upgrade, and after each one. */
const WATCH_MS = 1_000;

interface Waits {
  readonly longestMs: number;
  readonly open: number;
}

/** Returns the longest wait in ms of any connection, with each upgrade and without. Throws if one has ended. */
export async function measureUpgrades(tunnel: Tunnel) {
  // Both MUXes announce the VIP, so that its connections can move to the other one.
  await on("router", `ip route del ${UPGRADED.ipv4}/32 metric 1`);
  const script = resolve("dist", "test", "lab", "programs", "steady-client.js");
  // With a high priority, a wait is rarely one for a processor.
  const client = new Program("client", `nice -n -20 node ${script} ${UPGRADED.ipv4} 80 ${CONNECTIONS}`);
  const waits = async (): Promise<Waits> => {
    const before = client.output.length;
    client.write("\n");
    const answer = (): string | null => (client.output.endsWith("\n") ? client.output.slice(before) || null : null);
    return JSON.parse(await until("the connections", 10, answer)) as Waits;
  };
  try {
    await setTimeout(WATCH_MS);
    await waits(); // without the beginning of the connections
    await setTimeout(WATCH_MS);
    const idle = await waits();
    const measured = new Map<string, number>([["no upgrade", idle.longestMs]]);
    for (const [name, start] of [
      ["host1", () => startAgent(1, BACKENDS)],
      ["mux1", () => startMux(1, { tunnel })],
    ] as const) {
      progress(`upgrading ${name}`);
      await stopProcess(name);
      start();
      await until(`${name} to be ready`, 60, () => isReady(name));
      await until("the routes", 60, async () => (await nextHops(UPGRADED)).ipv4 === 2);
      await setTimeout(WATCH_MS);
      const { longestMs, open } = await waits();
      if (open !== CONNECTIONS) throw new Error(`${CONNECTIONS - open} connections ended with the upgrade of ${name}`);
      measured.set(name, longestMs);
    }
    print(`\nlongest wait of ${CONNECTIONS} open connections while a process is upgraded`);
    for (const [name, longestMs] of measured) print(`${name.padEnd(34)} ${longestMs.toFixed(1).padStart(6)} ms`);
    return { idleMs: idle.longestMs, agentMs: measured.get("host1")!, muxMs: measured.get("mux1")! }; // set above
  } finally {
    await client.stop("SIGKILL");
    await routeVip(UPGRADED.ipv4, 1);
  }
}
