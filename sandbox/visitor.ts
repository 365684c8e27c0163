/**
 * A simulated external client that joins the built-in network from another process. `ananta scope` uses it to test the
 * VIPs of `npm start`, which this machine's real sockets cannot reach.
 */
import { familyOf } from "../lib/core/address.js";
import { AnantaError } from "../lib/core/errors.js";
import { decodeFrame, PacketFramer } from "../lib/dataplane/fabric-frame.js";
import type { DatagramSocket, Env, Timer } from "../lib/runtime/env.js";
import type { ServiceClient } from "../lib/runtime/service-client.js";
import { Endpoint } from "./endpoints/endpoint.js";
import { endpointServices } from "./endpoints/service-client.js";
import { planSite, type SitePlan } from "./site.js";

/** Interval in ms at which retransmissions and time-outs are checked. */
const TICK_MS = 20;

export interface Visitor extends ServiceClient {
  leave(): void;
}

/** `portBase`: first port of the site. Rejects with FAILED_PRECONDITION when the network has no room for visitors. */
export async function joinNetwork(
  env: Pick<Env, "clock" | "datagrams" | "random">,
  portBase: number,
): Promise<Visitor> {
  const { router, visitors } = planSite(portBase);
  const { addresses, socket } = await freePlace(env, visitors);
  const framer = new PacketFramer();
  const machine = addresses.map(
    (address) => new Endpoint(address, env.random.fork(), (packet) => socket.send(framer.frame(packet), router)),
  );
  socket.listen((bytes) => {
    const frame = decodeFrame(bytes);
    if (frame?.kind !== "packet") return;
    const family = frame.packet[0]! >>> 4 === 6 ? "ipv6" : "ipv4"; // a packet has a header
    machine.find(({ address }) => familyOf(address) === family)?.receive(frame.packet, env.clock.nowMs());
  });
  let timer: Timer;
  const tick = (): void => {
    for (const endpoint of machine) endpoint.tick(env.clock.nowMs());
    timer = env.clock.setTimer(TICK_MS, tick);
  };
  tick();
  return {
    ...endpointServices(machine, env.clock),
    leave: () => {
      timer.cancel();
      socket.close();
    },
  };
}

async function freePlace(
  { datagrams }: Pick<Env, "datagrams">,
  visitors: SitePlan["visitors"],
): Promise<{ readonly addresses: SitePlan["visitors"][number]["addresses"]; readonly socket: DatagramSocket }> {
  for (const { addresses, wire } of visitors) {
    try {
      return { addresses, socket: await datagrams.bind(wire) };
    } catch {
      // another visitor has this port
    }
  }
  const last = visitors.at(-1)?.wire ?? "";
  throw new AnantaError(
    "FAILED_PRECONDITION",
    `the site's network has no free port for a test (up to ${last}); try again`,
  );
}
