/** FastPath moves the work of a MUX to the hosts. Metrics and the console show it. */
import { ananta, captureName } from "../site/ananta.js";
import { on } from "../site/commands.js";
import { apply, vipOnly } from "../site/objects.js";
import { CONTAINER, VIRTUAL_MACHINE } from "../site/plan.js";
import { OPS_ADDRESS } from "../site/site-file.js";
import { muxNumbers } from "../site/size.js";
import { expect, type Check } from "./check.js";

const ADDRESS = "203.0.113.69";
const SECONDS = 3;
const HOSTS = [CONTAINER, VIRTUAL_MACHINE].map(({ host }) => `host${host}`);

/** CPU time in s that the processes on these servers have used, from their metrics. */
async function cpuSeconds(servers: readonly string[]): Promise<number> {
  const texts = await Promise.all(servers.map((name) => on(name, `curl -sS http://${OPS_ADDRESS}/metrics`)));
  return texts.reduce((sum, text) => sum + Number(/^process_cpu_seconds_total ([\d.e+-]+)/m.exec(text)?.[1]), 0);
}

/** Processors in use while one service sends to the other. */
async function load(hasFastPath: boolean): Promise<{ readonly muxes: number; readonly hosts: number }> {
  const muxes = muxNumbers().map((n) => `mux${n}`);
  const rule = `{ name: iperf, protocol: tcp, port: 5201, pool: ${VIRTUAL_MACHINE.name}, fastpath: ${hasFastPath} }`;
  await apply([vipOnly("busy", ADDRESS, rule)]);
  const before = [await cpuSeconds(muxes), await cpuSeconds(HOSTS)] as const;
  await on(CONTAINER.name, `iperf3 -c ${ADDRESS} -t ${SECONDS} -J >/dev/null`);
  const after = [await cpuSeconds(muxes), await cpuSeconds(HOSTS)] as const;
  return { muxes: (after[0] - before[0]) / SECONDS, hosts: (after[1] - before[1]) / SECONDS };
}

export const fastPathLoad: Check = {
  title: "FastPath is switched on for a VIP: the MUXes use less CPU, and the hosts more",
  async run() {
    await apply([
      vipOnly("busy", ADDRESS, `{ name: iperf, protocol: tcp, port: 5201, pool: ${VIRTUAL_MACHINE.name} }`),
    ]);
    // Packets of a captured VIP pass through the processes, whose CPU time metrics show, and not through the kernel.
    const name = captureName("busy");
    await ananta(`capture start --name ${name} --vip busy --filter 'udp port 9' --for 60s`);
    const [off, on] = [await load(false), await load(true)];
    await ananta(`capture stop ${name}`);
    await ananta("delete vip/busy");
    const text = ({ muxes, hosts }: typeof off): string => `MUXes ${muxes.toFixed(2)}, hosts ${hosts.toFixed(2)}`;
    return expect(on.muxes < off.muxes * 0.7 && on.hosts > off.hosts, `${text(off)} processors; then ${text(on)}`);
  },
};
