/**
 * The MUXes as a pool: they select the same DIPs and have the same tables, and the routers spread connections over
 * them.
 */
import { writeFileSync } from "node:fs";
import { parseIpv4 } from "../../../lib/core/address.js";
import { until } from "../../kit/until.js";
import { answerTo } from "../diagnosis/tool.js";
import { on, Program } from "../site/commands.js";
import { siteObjects } from "../site/objects.js";
import { CLIENT, inFolder, BACKENDS, VIP } from "../site/plan.js";
import { portOf, ROUTERS } from "../site/switched.js";
import { expect, type Check } from "./check.js";
import { decoded, TUNNELS } from "./decoded.js";
import { syns } from "./syns.js";
import { counted, metric } from "./tools.js";
import { addTable, changeObjects } from "./undone.js";

const SYNS = 10_000;
const CONNECTIONS = 20_000;
const SHARE_TOLERANCE = 0.1;

/** Filter of tcpdump for source address and TCP flags behind the headers of UDP and GRE. */
const SYNS_OF_CLIENT = `(${TUNNELS}) and udp[12 + 12:4] = ${parseIpv4(CLIENT.ipv4) ?? 0} and udp[12 + 33] = 2`;

const names = (muxes: number): readonly string[] => Array.from({ length: muxes }, (_, at) => `mux${at + 1}`);

const sameChoice = (muxes: number): Check => ({
  title: `tcpreplay: ${SYNS} SYNs sent to each MUX lead to the same backends`,
  onlyWithAll: "takes long",
  async run() {
    const choices: Map<string, string>[] = [];
    for (const name of names(muxes)) {
      const link = { from: { server: "router1", nic: "eth0" }, to: { server: name, nic: "eth0" } };
      writeFileSync(inFolder("syns.pcap"), await syns(VIP.ipv4, SYNS, link));
      const place = { ...portOf(name), filter: `-c ${SYNS} '${SYNS_OF_CLIENT}'` };
      const [packets = []] = await decoded([place], async (dumps) => {
        await on("router1", `tcpreplay -q -i eth0 --pps 2000 ${inFolder("syns.pcap")}`);
        await until(`${name} to forward ${SYNS} SYNs`, () => dumps.every(({ hasEnded }) => hasEnded));
      });
      choices.push(new Map(packets.map(({ source, tunnel }) => [source, tunnel?.to ?? ""])));
    }
    const [first = new Map<string, string>(), ...others] = choices;
    const differing = others.flatMap((other) => [...first].filter(([source, dip]) => other.get(source) !== dip)).length;
    return expect(
      first.size === SYNS && others.every(({ size }) => size === SYNS) && differing === 0,
      `${choices.map(({ size }) => size).join(", ")} forwarded, ${differing} to another backend`,
    );
  },
});

const sameTables = (muxes: number): Check => ({
  title: "All MUXes have a change in force when ananta apply returns",
  async run() {
    await changeObjects(siteObjects(BACKENDS.slice(1)));
    const indexes = await Promise.all(names(muxes).map((name) => metric(name, "ananta_mux_in_force_index")));
    const { status } = (await answerTo("get pool web")) as { readonly status: { readonly updatedIndex: number } };
    return expect(
      indexes.every((index) => index >= status.updatedIndex),
      `the change has index ${status.updatedIndex}, and the MUXes ${indexes.join(", ")}`,
    );
  },
});

const spread = (muxes: number): Check => ({
  title: `BIRD shows ${muxes} next hops, and ${CONNECTIONS} connections divide over the MUXes within 10 %`,
  async run() {
    const shown = await Promise.all(
      ROUTERS.map(({ name }) => on(name, `birdc -s ${inFolder(`${name}-bird.ctl`)} show route for ${VIP.ipv4}`)),
    );
    const hops = Math.min(...shown.map((routes) => new Set(routes.match(/via [\d.]+/g)).size));
    const counters = names(muxes).map((name) => `oifname ${name} ip daddr ${VIP.ipv4} tcp flags == syn counter`);
    await addTable(
      "switch",
      "bridge lab",
      `chain out { type filter hook forward priority 0; ${counters.join("; ")}; }`,
    );
    const counts = (): Promise<readonly number[]> => counted("switch", "bridge lab");
    const sum = (values: readonly number[]): number => values.reduce((total, value) => total + value, 0);
    const load = new Program("client", `wrk -t 1 -c 100 -d 1h -H 'Connection: close' http://${VIP.ipv4}/who`);
    await until(`${CONNECTIONS} connections`, async () => sum(await counts()) >= CONNECTIONS);
    await load.stop();
    const shares = await counts();
    const fair = sum(shares) / muxes;
    const worst = Math.max(...shares.map((share) => Math.abs(share - fair) / fair));
    return expect(
      hops === muxes && sum(shares) >= CONNECTIONS && worst <= SHARE_TOLERANCE,
      `${hops} next hops; ${shares.join(", ")} connections: at most ${(worst * 100).toFixed(1)} % off`,
    );
  },
});

export const manyMuxes = (muxes: number): readonly Check[] => [sameChoice(muxes), sameTables(muxes), spread(muxes)];
