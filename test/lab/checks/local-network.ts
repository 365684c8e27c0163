/** MUXes without a BGP router: one of them answers ARP and neighbour discovery for each VIP. */
import { eventually, until } from "../../kit/until.js";
import { ananta } from "../site/ananta.js";
import { on } from "../site/commands.js";
import { hardwareAddress } from "../site/network.js";
import { urlHost, VIP, VIP_PREFIXES } from "../site/plan.js";
import { signal, stopProcess } from "../site/processes.js";
import { routersWith } from "../site/router.js";
import { muxNumbers } from "../site/size.js";
import { onRouters } from "../site/wiring.js";
import { defer, expect, measured, type Check } from "./check.js";
import { startDownloads } from "./open-connections.js";
import { changeMuxes, changeServer } from "./undone.js";

const DOWNLOADS = 50;
const CALLS = 20;

const untilServed = (): Promise<string> =>
  until("the VIP to serve", () => on("client", `curl -sf -m 0.3 http://${VIP.ipv4}/who`));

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
    const address = await hardwareAddress({ server: `mux${n}`, nic: "eth0" });
    if (entries.every((entry) => entry.includes(address))) return n;
  }
  throw new Error(`the routers do not have the hardware address of one MUX: ${entries.join("")}`);
}

async function takeOver(): Promise<string> {
  await untilServed();
  await until("the IPv6 VIP to serve", () => on("client", `curl -sf -m 2 http://${urlHost(VIP, "IPv6")}/who`));
  const downloads = await startDownloads(DOWNLOADS);
  const owner = await eventually(muxOfVip);
  const startMs = performance.now();
  await stopProcess(`mux${owner}`, "SIGKILL");
  // The kernel of a killed MUX forwards for a while, so an answer alone does not show a successor.
  const successor = await until("another MUX to answer for the VIP", async () => {
    const now = await muxOfVip();
    return now !== owner && now;
  });
  await untilServed();
  const goneMs = performance.now() - startMs;
  const after = await downloads.alive();
  await downloads.stop();
  return expect(
    after === DOWNLOADS,
    `mux${owner} answered for the VIP, and mux${successor} ${measured("layer2TakeOverMs", goneMs)} after its end; ` +
      `${after} of ${DOWNLOADS} open downloads went on`,
  );
}

/** A machine on the MUXes' network sends to the VIP's MUX directly, and not through the router. */
async function fromTheSameNetwork(): Promise<string> {
  const owner = await muxOfVip();
  const neighbour = `mux${muxNumbers().find((n) => n !== owner) ?? 0}`;
  await changeServer(neighbour, `ip route add ${VIP.ipv4} dev eth0`, `ip route del ${VIP.ipv4} dev eth0`);
  const bytes = await on(neighbour, `curl -sf http://${VIP.ipv4}/200M | head -c 20000000 | wc -c || true`);
  return expect(Number(bytes) === 20_000_000, `${bytes.trim()} bytes arrived at ${neighbour}`);
}

async function useLayer2(): Promise<void> {
  await vipsOnLink("add"); // a MUX is not ready while routers have no way to its VIPs
  defer(() => vipsOnLink("del"));
  await changeMuxes({ routes: "layer2" });
  await until("the end of the routes by BGP", async () => (await routersWith(VIP.ipv4)) === 0);
}

const ownerIsKilled: Check = {
  onlyWithAll: "takes long",
  title: `routes: layer2: the MUX that answers ARP for a VIP is killed, and another one serves`,
  async run() {
    await useLayer2();
    return `${await takeOver()}; ${await fromTheSameNetwork()}`;
  },
};

/** Makes the routers ask for the VIPs again, and opens connections. Each has one attempt. */
async function callAfterFlush(): Promise<void> {
  await onRouters(
    Object.values(VIP)
      .map((address) => `ip neigh flush to ${address}`)
      .join("\n"),
  );
  for (const family of ["IPv4", "IPv6"] as const)
    await on("client", `for n in $(seq ${CALLS}); do curl -sf -m 30 http://${urlHost(VIP, family)}/who || exit; done`);
}

const allAreGone: Check = {
  title: "routes: layer2: all MUXes are stopped and then killed, and their kernels serve",
  async run() {
    await useLayer2();
    await untilServed();
    for (const n of muxNumbers())
      await until("the lasting filters", () => on(`mux${n}`, "tc filter show dev eth0 ingress | grep ananta_last_in"));
    await until("the IPv6 VIP to serve", () => on("client", `curl -sf -m 2 http://${urlHost(VIP, "IPv6")}/who`));
    const downloads = await startDownloads(DOWNLOADS);
    for (const n of muxNumbers()) signal(`mux${n}`, "SIGSTOP");
    defer(() => Promise.all(muxNumbers().map((n) => stopProcess(`mux${n}`, "SIGKILL"))));
    await callAfterFlush();
    for (const n of muxNumbers()) await stopProcess(`mux${n}`, "SIGKILL");
    await until("the Managers to give a MUX up", async () => /\blost\b/.test(await ananta("get muxes")));
    await callAfterFlush();
    const after = await downloads.alive();
    await downloads.stop();
    return expect(
      after === DOWNLOADS,
      `${4 * CALLS} calls were served, and ${after} of ${DOWNLOADS} downloads went on`,
    );
  },
};

export const localNetwork: readonly Check[] = [ownerIsKilled, allAreGone];
