/** Demo step in which a host dies. Connections that begin more than 4 s later must not fail. */
import type { IpAddress, Port } from "../lib/core/brands.js";
import type { EmbeddedSite } from "./embedded-site.js";
import { FlowGenerator } from "./flow-generator.js";
import { connectedHosts, leaderOf } from "./site-status.js";

/**
 * Time in ms from the kill until the first test connection. The Managers wait 2 s for the host's answer. On a busy
 * machine the step waits longer if needed, up to the same amount of working time (`working-time.ts`).
 */
const NOTICED_MS = 4_000;
const CONNECTIONS = 300;
const OPENS_PER_SECOND = 100;
/** Working time in ms without an answer after which a connection has failed. */
const ANSWERED_MS = 10_000;

/** Returns the number of failed connections. Resolves when the host is back. */
export async function hostDies(
  site: EmbeddedSite,
  destinations: readonly { readonly address: IpAddress; readonly port: Port }[],
  say: (text: string) => void,
): Promise<number> {
  const { fabric, supervisor, env, plan } = site;
  const { name } = plan.hosts.at(-1)!; // the plan has three hosts
  supervisor.killAndHold(name);
  say(`${name} gets SIGKILL`);
  const noticed = site.wait.atMost(NOTICED_MS, `the death of ${name} to be noticed`, async () => {
    const leader = leaderOf(await site.watch.ask());
    if (!leader?.hosts.some((host) => host.name === name && host.silent !== "")) return "the Managers have not yet";
    return leader.muxSafeIndex >= leader.appliedIndex ? null : "the MUXes have not yet";
  });
  await Promise.all([site.pause(NOTICED_MS), noticed]);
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
  await site.wait.atMost((CONNECTIONS / OPENS_PER_SECOND) * 1_000 + ANSWERED_MS, "the connections", () => {
    const { answeredOnce } = connections.statistics();
    return answeredOnce === CONNECTIONS ? null : `${answeredOnce} of ${CONNECTIONS} are answered`;
  });
  fabric.remove(connections);
  const { answeredOnce, longestStallMs } = connections.statistics();
  const failed = CONNECTIONS - answeredOnce;
  say(`${failed} of ${CONNECTIONS} later connections failed; the slowest waited ${Math.round(longestStallMs)} ms`);
  supervisor.start(name);
  await site.wait.until(`${name} to be back`, async () =>
    connectedHosts(await site.watch.ask()).has(name) ? null : "it is not connected",
  );
  return failed;
}
