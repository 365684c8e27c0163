/** FastPath moves the work of a MUX to the hosts. Metrics and the console show it. */
import { on } from "../site/commands.js";
import { vipOnly } from "../site/objects.js";
import { CONTAINER, VIRTUAL_MACHINE } from "../site/plan.js";
import { untilRouted } from "../site/router.js";
import { muxNumbers } from "../site/size.js";
import { expect, type Check } from "./check.js";
import { listening, metric } from "./tools.js";
import { create, startCapture } from "./undone.js";

const ADDRESS = "203.0.113.69";
const MEGABYTES = 100;
const HOSTS = [CONTAINER, VIRTUAL_MACHINE].map(({ host }) => `host${host}`);

/** CPU time in s that the processes on these servers have used. */
async function cpuSeconds(servers: readonly string[]): Promise<number> {
  const times = await Promise.all(servers.map((name) => metric(name, "process_cpu_seconds_total")));
  return times.reduce((sum, seconds) => sum + seconds, 0);
}

const serve = (hasFastPath: boolean): Promise<void> =>
  create([
    vipOnly(
      "busy",
      ADDRESS,
      `{ name: iperf, protocol: tcp, port: 5201, pool: ${VIRTUAL_MACHINE.name}, fastpath: ${hasFastPath} }`,
    ),
  ]);

/** Returns the CPU time of the MUXes for each second of the hosts, while one service sends to the other. */
async function loadOfMuxes(): Promise<number> {
  const muxes = muxNumbers().map((n) => `mux${n}`);
  await listening(VIRTUAL_MACHINE.name, 5_201);
  const before = [await cpuSeconds(muxes), await cpuSeconds(HOSTS)] as const;
  await on(CONTAINER.name, `iperf3 -c ${ADDRESS} -n ${MEGABYTES}M -J >/dev/null`);
  const after = [await cpuSeconds(muxes), await cpuSeconds(HOSTS)] as const;
  return (after[0] - before[0]) / (after[1] - before[1]);
}

export const fastPathLoad: Check = {
  onlyWithAll: "takes long",
  title: "FastPath is switched on for a VIP: CPU time moves from the MUXes to the hosts",
  async run() {
    await serve(false);
    await untilRouted(ADDRESS);
    // Packets of a captured VIP pass through the processes, whose CPU time metrics show, and not through the kernel.
    await startCapture("--vip busy --filter 'udp port 9' --for 10m");
    const without = await loadOfMuxes();
    await serve(true);
    const withIt = await loadOfMuxes();
    return expect(
      withIt < 0.7 * without,
      `MUXes used ${without.toFixed(2)} of the hosts' time, then ${withIt.toFixed(2)}`,
    );
  },
};
