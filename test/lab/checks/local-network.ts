/** MUXes without a BGP router: one of them answers ARP and neighbour discovery for each VIP. */
import { isReady, startMux } from "../site/ananta.js";
import { on, sleep, until } from "../site/commands.js";
import { hardwareAddress } from "../site/network.js";
import { MACHINES, urlHost, VIP, VIP_PREFIXES } from "../site/plan.js";
import { pidOf, stopProcess } from "../site/processes.js";
import { nextHops } from "../site/router.js";
import { muxNumbers } from "../site/size.js";
import { onRouters } from "../site/wiring.js";
import { expect, measured, type Check } from "./check.js";
import { Downloads } from "./open-connections.js";
import { randomFile } from "./tools.js";

const DOWNLOADS = 50;
const READY_SECONDS = 60;

const reaches = (server: string, address = VIP.ipv4): Promise<boolean> =>
  on(server, `curl -sf -m 0.3 -o /dev/null http://${address}/who`).then(
    () => true,
    () => false,
  );

const stopMuxes = (): Promise<unknown> => Promise.all(muxNumbers().map((n) => stopProcess(`mux${n}`)));

async function startMuxes(routes: "bgp" | "layer2"): Promise<void> {
  for (const n of muxNumbers()) startMux(n, { routes });
  for (const n of muxNumbers()) await until(`mux${n}`, READY_SECONDS, () => isReady(`mux${n}`));
}

/** Makes the VIPs addresses of the servers' network ("add"), or takes them away from it ("del"). */
const vipsOnLink = (verb: "add" | "del"): Promise<unknown> =>
  onRouters(
    Object.values(VIP_PREFIXES)
      .map((prefix) => `ip route ${verb} ${prefix} dev eth0`)
      .join("\n"),
  );

/** Returns the number of the MUX to which all routers send packets for the VIP. */
async function muxOfVip(): Promise<number> {
  const entries = await onRouters(`ip neigh show ${VIP.ipv4} dev eth0`);
  for (const n of muxNumbers()) {
    const address = await hardwareAddress({ server: `mux${n}`, card: "eth0" });
    if (entries.every((entry) => entry.includes(address))) return n;
  }
  throw new Error(`the routers do not have the hardware address of one MUX: ${entries.join("")}`);
}

async function takeOver(): Promise<string> {
  await until("the VIP", READY_SECONDS, () => reaches("client"));
  const ipv6 = await on("client", `curl -sf -m 2 http://${urlHost(VIP, "IPv6")}/who`);
  const file = await randomFile(MACHINES, 200);
  const downloads = new Downloads({ addresses: [VIP.ipv4], path: "/200M", file, count: DOWNLOADS });
  const before = await downloads.alive();
  const owner = await muxOfVip();
  const pid = pidOf(`mux${owner}`);
  const startMs = performance.now();
  process.kill(pid!, "SIGKILL"); // it answers for the VIP
  do await sleep(20);
  while (!(await reaches("client")));
  const goneMs = performance.now() - startMs;
  const after = await downloads.alive();
  const successor = await muxOfVip();
  await downloads.stop();
  return expect(
    before === DOWNLOADS && after === DOWNLOADS && successor !== owner && ipv6 !== "",
    `mux${owner} answered for the VIP, and mux${successor} ${measured("layer2TakeOverMs", goneMs)} after its end; ` +
      `${after} of ${before} open downloads went on`,
  );
}

/** A machine on the MUXes' network sends to the VIP's MUX directly, and not through the router. */
async function fromTheSameNetwork(): Promise<string> {
  const owner = await muxOfVip();
  const neighbour = `mux${muxNumbers().find((n) => n !== owner) ?? 0}`;
  await on(neighbour, `ip route replace ${VIP.ipv4} dev eth0`);
  try {
    const bytes = await on(neighbour, `curl -sf -m 20 http://${VIP.ipv4}/200M | head -c 20000000 | wc -c || true`);
    return expect(Number(bytes) === 20_000_000, `${bytes.trim()} bytes arrived at ${neighbour}`);
  } finally {
    await on(neighbour, `ip route del ${VIP.ipv4} dev eth0`);
  }
}

export const localNetwork: Check = {
  title: `routes: layer2: the MUX that answers ARP for a VIP is killed, and another one serves`,
  async run() {
    await stopMuxes();
    await vipsOnLink("add");
    try {
      await startMuxes("layer2");
      const seen = await takeOver();
      return `${seen}; ${await fromTheSameNetwork()}`;
    } finally {
      await stopMuxes();
      await vipsOnLink("del");
      await startMuxes("bgp");
      await until(
        "the router to use all MUXes",
        READY_SECONDS,
        async () => (await nextHops()).ipv4 === muxNumbers().length,
      );
    }
  },
};
