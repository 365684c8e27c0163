/**
 * The network of the benchmarks: one router with a cable to each server. All servers share the processors of this
 * machine, so every further hop would take time from what is measured.
 */
import { on } from "./commands.js";
import { connect, makeRouter, makeServer, REVERSE_PATH_FILTER, useGateways } from "./network.js";
import {
  CLIENT,
  CLIENT_ROUTER,
  hostCable,
  managerAddress,
  MANAGERS_CABLE,
  MANAGERS_PREFIX,
  muxCable,
  muxQueues,
  serverSide,
  type Addresses,
} from "./plan.js";
import { managerNumbers, muxNumbers } from "./size.js";

const reversePathFilter = REVERSE_PATH_FILTER.off;
const routerSide = (cable: number): Addresses => ({ ipv4: `10.20.${cable}.1`, ipv6: `fd00:20::${cable}:1` });

/** The router's end of the cable has the server's name. */
async function addServer(server: string, near: Addresses, far: Addresses, queues = 1): Promise<void> {
  await makeServer(server, reversePathFilter);
  const options = { lengths: { ipv4: 30, ipv6: 112 }, queues };
  await connect({ server: "router", nic: server, ...near }, { server, nic: "eth0", ...far }, options);
  await useGateways(server, [near]);
}

const addAtCable = (server: string, cable: number, queues = 1): Promise<void> =>
  addServer(server, routerSide(cable), serverSide(cable), queues);

async function make(hosts: readonly number[]): Promise<void> {
  await makeRouter("router", reversePathFilter);
  await addServer("client", CLIENT_ROUTER, CLIENT);
  await addAtCable("managers", MANAGERS_CABLE);
  await on("router", `ip route add ${MANAGERS_PREFIX} via ${serverSide(MANAGERS_CABLE).ipv4}`);
  for (const n of managerNumbers()) await on("managers", `ip addr add ${managerAddress(n)}/32 dev eth0`);
  for (const n of muxNumbers()) await addAtCable(`mux${n}`, muxCable(n), muxQueues(n));
  for (const n of hosts) await addAtCable(`host${n}`, hostCable(n));
}

export const star = { routers: ["router"], reversePathFilter, gateways: (cable: number) => [routerSide(cable)], make };
