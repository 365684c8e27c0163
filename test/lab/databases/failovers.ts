/** Clients write through Ananta and through the peer at the same time, while one primary after the other is lost. */
import { readFileSync } from "node:fs";
import { expect, type Check } from "../checks/check.js";
import { untilOrFallen } from "../site/processes.js";
import { lostWrites, readyMs, replicaAgesMs } from "./answers.js";
import { Clients } from "./clients.js";
import type { Database } from "./database.js";
import type { Fault } from "./faults.js";
import { failovers, figures, type Effect } from "./figures.js";
import { PEER_ADDRESS, startPeer } from "./peer.js";
import { loggedAddress, POSTGRESQL } from "./postgresql.js";
import type { Server } from "./server.js";
import { CLIENT, expose, given, untilHealthy, type Count } from "./site.js";

/** Greatest age in ms of a health check's verdict: its interval and its timeout. */
const PROBE_MS = 2_000;
const MANUAL = "docs/how-to/database-primary.md";

/** Returns the manual's command for this database, with these servers. */
function exposeCommand({ port }: Database, servers: readonly Server[]): string {
  const command = new RegExp(`ananta expose \\w+ --port ${port} .*`).exec(readFileSync(MANUAL, "utf8"))?.[0];
  if (command === undefined) throw new Error(`${MANUAL} exposes no port ${port}`);
  return command.replace(/--to \S+/, `--to ${servers.map(({ name }) => name).join()}`);
}

/** A database behind both addresses, under load. */
class Service {
  primary: Server;
  readonly #database: Database;
  readonly #servers: readonly Server[];
  readonly #vip: string;
  readonly #clients: Clients;

  constructor(database: Database, servers: readonly Server[], vip: string) {
    this.primary = servers[0]!; // a site has servers
    this.#database = database;
    this.#servers = servers;
    this.#vip = vip;
    this.#clients = new Clients(CLIENT, database.protocol, [vip, PEER_ADDRESS], servers);
  }

  /** The other servers, beginning with the one after the primary. */
  get #replicas(): readonly [Server, ...Server[]] {
    const at = this.#servers.indexOf(this.primary);
    return [...this.#servers.slice(at + 1), ...this.#servers.slice(0, at)] as [Server, ...Server[]];
  }

  async untilAtRest(): Promise<void> {
    await untilOrFallen(`the replicas of ${this.primary.name}`, () =>
      this.#database.isWhole(this.primary, this.#replicas),
    );
    await untilHealthy();
    for (const vip of [this.#vip, PEER_ADDRESS]) await this.#clients.untilWriting(vip, this.primary);
  }

  /** Injects the fault, waits for writes to a new primary, and brings the former one back as a replica. */
  async suffer(fault: Fault): Promise<{ readonly ananta: Effect; readonly peer: Effect }> {
    const scene = { database: this.#database, primary: this.primary, replicas: this.#replicas };
    const { primary: former, replicas } = scene;
    const clients = this.#clients;
    const faultMs = Date.now();
    await fault.inject(scene);
    const ready = await untilOrFallen(`a successor of ${former.name}`, async () => {
      const answers = await clients.answers();
      const times = replicas.map((server) => ({ server, ms: readyMs(answers, server.address, faultMs) ?? NaN }));
      return times.find(({ ms }) => !Number.isNaN(ms));
    });
    this.primary = ready.server;
    const resumed = (vip: string): Promise<number> => clients.untilWriting(vip, ready.server, faultMs);
    const [anantaMs, peerMs] = [await resumed(this.#vip), await resumed(PEER_ADDRESS)];

    await fault.mend?.(scene);
    const others = replicas.filter((server) => server !== ready.server);
    await this.#database.rejoin(former, ready.server, others);
    await this.untilAtRest();

    const answers = await clients.answers();
    clients.forget();
    const effect = (vip: string, resumedMs: number): Effect => {
      const ages = replicaAgesMs(answers, vip);
      return {
        resumeMs: Math.max(0, resumedMs - ready.ms),
        outageMs: resumedMs - faultMs,
        writesToReplicas: ages.filter((ms) => ms > PROBE_MS).length,
        staleMs: Math.max(0, ...ages),
        lostWrites: lostWrites(answers, vip, former.address, ready.ms),
      };
    };
    return { ananta: effect(this.#vip, anantaMs), peer: effect(PEER_ADDRESS, peerMs) };
  }
}

const describe = ({ resumeMs, writesToReplicas, lostWrites: lost }: Effect): string =>
  `${resumeMs} ms, ${writesToReplicas} writes to replicas, ${lost} to the former primary`;

interface Plan {
  readonly database: Database;
  readonly count: Count;
  readonly faults: readonly Fault[];
  /** True: the check fails if a write reaches a former primary later than one health check after its demotion. */
  readonly isTimed: boolean;
}

export const failingOver = ({ database, count, faults, isTimed }: Plan): Check => ({
  title: `${database.title} on ${count} servers: writes follow the primary through ${faults.length} faults`,
  async run() {
    const servers = await given(count);
    startPeer(database, servers);
    await database.start(servers);
    await untilOrFallen("the replicas", () => database.isWhole(servers[0]!, servers.slice(1))); // a site has servers
    const vip = await expose(exposeCommand(database, servers));
    const service = new Service(database, servers, vip);
    await service.untilAtRest();

    const first = failovers.length;
    for (const fault of faults) {
      const what = `${database.title}, ${fault.name}`;
      const [former, startMs] = [service.primary, performance.now()];
      const { ananta, peer } = await service.suffer(fault);
      failovers.push({ what, ananta, peer });
      const took = `${((performance.now() - startMs) / 1_000).toFixed(1)} s`;
      const move = `${former.name} to ${service.primary.name}`;
      process.stderr.write(`[lab] ${what}, ${move}: ${describe(ananta)}; the peer: ${describe(peer)}  (${took})\n`);
    }

    const seen = figures(failovers.slice(first));
    const reachedNoReplica = isTimed ? seen.writesToReplicas === 0 : seen.longestStaleMs !== Infinity;
    const summary = expect(
      reachedNoReplica,
      `${seen.writesToReplicas} writes to replicas; they resumed within ${seen.longestResumeMs} ms, ` +
        `and through the peer within ${seen.peerLongestResumeMs} ms`,
    );
    if (database !== POSTGRESQL) return summary;
    const [own, ofPeer] = [
      await loggedAddress(service.primary, vip),
      await loggedAddress(service.primary, PEER_ADDRESS),
    ];
    return expect(
      own === CLIENT.address,
      `${summary}; the log names the client ${own}, and through the peer ${ofPeer}`,
    );
  },
});
