/** Two backends share the SNAT ports of a VIP without a limit. */
import { until } from "../../kit/until.js";
import { ananta, program } from "../site/ananta.js";
import { labProgram, on, Program, shell } from "../site/commands.js";
import { apply, pool, vipOnly } from "../site/objects.js";
import { APP, CLIENT, DATABASE, inFolder, type Backend } from "../site/plan.js";
import { untilRouted } from "../site/router.js";
import { connectionOfOperator } from "../site/site-file.js";
import { defer, expect, measured, type Check } from "./check.js";
import { create } from "./undone.js";

const ADDRESS = "203.0.113.77";
/**
 * Idle DIPs with 2,048 ports each, which is less than a fair share. They leave 9,216, so that few connections use all.
 * The last 4,032 of those are for backends that have few.
 */
const IDLE = Array.from({ length: 27 }, (_, at) => `10.1.200.${at + 1}`);
const SHARED_PORTS = 5_184;
/** Connections per second. Each holds its port for 5 s, and the host wants further ports for 4 s. */
const RATE = 700;

const callers = (...backends: readonly Backend[]): string =>
  pool("callers", [...IDLE, ...backends.map(({ ipv4 }) => ipv4)]);
const callsOf = ({ name }: Backend): Program =>
  new Program(name, `${labProgram("busy-client")} ${CLIENT.ipv4} 8080 ${RATE}`);

async function portsOf({ ipv4 }: Backend): Promise<number> {
  const { items } = JSON.parse(await ananta(`snat usage --vip ${ADDRESS} --dip ${ipv4} -o json`)) as {
    readonly items: readonly { readonly protocol: string; readonly owned: number }[];
  };
  return items.find(({ protocol }) => protocol === "tcp")?.owned ?? 0;
}

export const fairPorts: Check = {
  onlyWithAll: "takes long",
  title: "A greedy backend has all SNAT ports that it can get: a second one connects at once, and gets its fair share",
  async run() {
    const rule = "{ name: http, protocol: tcp, port: 80, pool: callers, backendPort: 8080 }";
    defer(async () => {
      await ananta("host fence idle --reason 'the check is over'");
      await ananta("host remove idle");
    });
    await create([callers(APP), vipOnly("callers", ADDRESS, rule, "  outbound: { pools: [callers] }\n")]);
    const folder = inFolder("idle-host");
    await shell(`cd ${inFolder()}; node ${program("cli")} certs create host/idle --out ${folder} --overwrite`);
    await on(
      "managers",
      `${connectionOfOperator()} ANANTA_CERTIFICATES=${folder} ${labProgram("take-ports")} idle 2048 ${IDLE.join(" ")}`,
    );
    await untilRouted(ADDRESS);
    const url = `http://${CLIENT.ipv4}:8080/port`;
    await until("the routes of the VIP", () => on(APP.name, `curl -sS -m 1 ${url}`));
    const greedy = callsOf(APP);
    await until("the first backend to own all ports", async () => (await portsOf(APP)) === SHARED_PORTS);

    await apply([callers(APP, DATABASE)]);
    const startMs = performance.now();
    const [source, , seconds] = (await on(DATABASE.name, `curl -sS -m 10 -w '%{time_total}' ${url}`)).split(/\s/);
    const second = callsOf(DATABASE);
    await until("its fair share", async () => (await portsOf(DATABASE)) >= SHARED_PORTS / 2);
    const tookSeconds = Math.round((performance.now() - startMs) / 1_000);
    const counts = (await Promise.all([greedy.stop(), second.stop()])).map((line) => line.trim().split(" "));
    return expect(
      source === ADDRESS && counts.every(([succeeded, failed]) => Number(succeeded) > 0 && failed === "0"),
      `first connection as ${source} in ${measured("firstOutboundMs", Number(seconds) * 1_000)}, ` +
        `half of the ports after ${tookSeconds} s; ` +
        counts.map(([succeeded, failed]) => `${failed} of ${succeeded} failed`).join(" and "),
    );
  },
};
