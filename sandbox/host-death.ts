/** Demo step in which a host dies. Connections that begin more than 4 s later must not fail. */
import type { IpAddress, Port } from "../lib/core/brands.js";
import type { EmbeddedSite } from "./embedded-site.js";
import { FlowGenerator } from "./flow-generator.js";
import { connectedHosts } from "./site-status.js";

/** Time in ms from the death until the first connection that counts. The Managers wait 2 s for the host's answer. */
const NOTICED_MS = 4_000;
const CONNECTIONS = 300;
const OPENS_PER_SECOND = 100;
/** Time in ms without an answer after which a connection has failed. */
const ANSWERED_MS = 10_000;

/** Returns the number of failed connections. Resolves when the host is back. */
export async function hostDies(
  site: EmbeddedSite,
  destinations: readonly { readonly address: IpAddress; readonly port: Port }[],
  say: (text: string) => void,
): Promise<number> {
  const { fabric, supervisor, env, plan } = site;
  const { name } = plan.hosts.at(-1)!; // the plan has three
  supervisor.killAndHold(name);
  say(`${name} gets SIGKILL`);
  await site.pause(NOTICED_MS);
  const connections = new FlowGenerator(
    {
      direction: "inbound",
      flows: CONNECTIONS,
      opensMax: CONNECTIONS,
      opensPerSecond: OPENS_PER_SECOND,
      requestIntervalMs: 1_000,
      lifetimeMs: 0,
      sources: [...fabric.clients, ...fabric.clientsIpv6],
      destinations,
    },
    env.random.fork(),
  );
  fabric.add(connections);
  const endMs = env.clock.nowMs() + (CONNECTIONS / OPENS_PER_SECOND) * 1_000 + ANSWERED_MS;
  while (connections.statistics().answeredOnce < CONNECTIONS && env.clock.nowMs() < endMs) await site.pause(100);
  fabric.remove(connections);
  const { answeredOnce, longestStallMs } = connections.statistics();
  const failed = CONNECTIONS - answeredOnce;
  say(`${failed} of ${CONNECTIONS} later connections failed; the slowest waited ${Math.round(longestStallMs)} ms`);
  supervisor.start(name);
  await site.until(`${name} to be back`, 20_000, async () =>
    connectedHosts(await site.watch.refresh(false)).has(name) ? null : "it is not connected",
  );
  return failed;
}
