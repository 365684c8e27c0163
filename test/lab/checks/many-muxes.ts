/**
 * The MUXes as a pool: they select the same DIPs and have the same tables, and the routers spread connections over
 * them.
 */
import { writeFileSync } from "node:fs";
import { OPS_ADDRESS } from "../site/site-file.js";
import { on, sleep, until } from "../site/commands.js";
import { apply, siteObjects } from "../site/objects.js";
import { CLIENT, inFolder, MACHINES, VIP } from "../site/plan.js";
import { portOf, ROUTERS } from "../site/switched.js";
import { expect, measured, type Check } from "./check.js";
import { decoded, TUNNELS } from "./decoded.js";
import { syns } from "./syns.js";
import { counted } from "./tools.js";

const SYNS = 10_000;
const CONNECTIONS = 20_000;
const SHARE_TOLERANCE = 0.1;

const names = (muxes: number): readonly string[] => Array.from({ length: muxes }, (_, at) => `mux${at + 1}`);

const sameChoice = (muxes: number): Check => ({
  title: `tcpreplay: ${SYNS} SYNs sent to each MUX lead to the same machines`,
  async run() {
    const choices: Map<string, string>[] = [];
    for (const name of names(muxes)) {
      const link = { from: { server: "router1", card: "eth0" }, to: { server: name, card: "eth0" } };
      writeFileSync(inFolder("syns.pcap"), await syns(VIP.ipv4, SYNS, link));
      const [packets = []] = await decoded([{ ...portOf(name), filter: `'${TUNNELS}'` }], () =>
        on("router1", `tcpreplay -q -i eth0 --pps 2000 ${inFolder("syns.pcap")}`),
      );
      // A MUX's probes of hosts go through the tunnel, too.
      const forwarded = packets.filter(({ source }) => source.startsWith(`${CLIENT.ipv4}:`));
      choices.push(new Map(forwarded.map(({ source, tunnel }) => [source, tunnel?.to ?? ""])));
    }
    const [first = new Map<string, string>(), ...others] = choices;
    const differing = others.flatMap((other) => [...first].filter(([source, dip]) => other.get(source) !== dip)).length;
    return expect(
      first.size === SYNS && others.every(({ size }) => size === SYNS) && differing === 0,
      `${choices.map(({ size }) => size).join(", ")} forwarded, ${differing} to another machine`,
    );
  },
});

const sameTables = (muxes: number): Check => ({
  title: "All MUXes have a change in force",
  async run() {
    const indexes = async (): Promise<readonly string[]> =>
      Promise.all(
        names(muxes).map(
          async (name) =>
            /^ananta_mux_in_force_index(?:{.*})? (\d+)/m.exec(
              await on(name, `curl -s http://${OPS_ADDRESS}/metrics`),
            )?.[1] ?? name,
        ),
      );
    const before = await indexes();
    await apply(siteObjects(MACHINES.slice(1)));
    const startMs = performance.now();
    const after = await until("equal tables", 10, async () => {
      const now = await indexes();
      return new Set(now).size === 1 && now[0] !== before[0] ? now : null;
    });
    const ms = performance.now() - startMs;
    await apply(siteObjects());
    return `index ${after[0] ?? ""} on ${muxes} MUXes after ${measured("equalTablesMs", ms)}`;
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
    await on(
      "switch",
      `nft 'table bridge lab { chain out { type filter hook forward priority 0; ${counters.join("; ")}; }; }'`,
    );
    const counts = (): Promise<readonly number[]> => counted("switch", "bridge lab");
    const sum = (values: readonly number[]): number => values.reduce((total, value) => total + value, 0);
    for (let rounds = 0; sum(await counts()) < CONNECTIONS && rounds < 20; rounds++) {
      await on("client", `wrk -t 1 -c 100 -d 3 -H 'Connection: close' http://${VIP.ipv4}/who`);
      await sleep(100);
    }
    const shares = await counts();
    await on("switch", "nft delete table bridge lab");
    const fair = sum(shares) / muxes;
    const worst = Math.max(...shares.map((share) => Math.abs(share - fair) / fair));
    return expect(
      hops === muxes && sum(shares) >= CONNECTIONS && worst <= SHARE_TOLERANCE,
      `${hops} next hops; ${shares.join(", ")} connections: at most ${(worst * 100).toFixed(1)} % off`,
    );
  },
});

export const manyMuxes = (muxes: number): readonly Check[] => [sameChoice(muxes), sameTables(muxes), spread(muxes)];
