/**
 * UDP flows to the pools of `backends.ts`, in sites with agentless members. A flow sends its name until it has some
 * answers, and backends echo it.
 *
 * (D1) An answer reaches the client's port that has asked, and comes from the VIP.
 */
import type { IpAddress } from "../../lib/core/brands.js";
import type { Endpoint } from "../../sandbox/endpoints/endpoint.js";
import { POOLS } from "./backend.js";
import type { SimSite } from "./site.js";
import { Violation } from "./violation.js";

const ANSWERS = 4;
const EVERY_MS = 300;

/** Begins a flow. Calls `finish` when it has all answers. */
export function exchange(site: SimSite, client: Endpoint, vip: IpAddress, finish: () => void): void {
  const sourcePort = client.freeUdpPort();
  const tuple = { source: client.address, sourcePort, destination: vip, destinationPort: POOLS[0].port };
  const name = `${client.address}:${sourcePort}`;
  let answers = 0;
  client.listenUdp(sourcePort, (payload, from) => {
    const asker = new TextDecoder().decode(payload);
    if (asker !== name || from.source !== vip || from.sourcePort !== tuple.destinationPort) {
      const text = `${name} gets the answer to ${asker} from ${from.source}:${from.sourcePort}`;
      site.violation ??= new Violation("a datagram's answer reaches its client", text); // (D1)
    }
    if (++answers === ANSWERS) finish();
  });
  const ask = (): void => {
    if (answers >= ANSWERS) return;
    client.sendUdp(tuple, new TextEncoder().encode(name));
    site.world.clock.schedule(EVERY_MS, ask);
  };
  ask();
}
