/**
 * Connections through the site's network: some run all the time, others begin with a fault or an edit. At the end of
 * the run, each broken one is compared with the docs.
 */
import { endpointText } from "../../../lib/core/address.js";
import type { IpAddress, Port } from "../../../lib/core/brands.js";
import type { Random } from "../../../lib/core/random.js";
import type { EmbeddedSite } from "../../../sandbox/embedded-site.js";
import type { Endpoint } from "../../../sandbox/endpoints/endpoint.js";
import { IdentityServer } from "../../../sandbox/endpoints/identity-server.js";
import { GIVE_UP_MS } from "../../../sandbox/endpoints/mini-tcp.js";
import { type BrokenFlow, FlowGenerator, type FlowPlan } from "../../../sandbox/flow-generator.js";
import { BACKEND_PORT, DEMO_VIP, IPV6_VIP, SERVER_PORT } from "../../../sandbox/site.js";
import { OTHER_BACKEND_PORT } from "../shop.js";
import type { WorkClock } from "../work-clock.js";
import { allowedEnd, QUEUE_MS } from "./allowed-ends.js";
import { PacketLog, type Packets } from "./packet-log.js";
import type { BrokenPromise } from "./promises.js";
import type { SiteHistory } from "./site-history.js";

export interface Destination {
  readonly address: IpAddress;
  readonly port: Port;
}

interface Watched {
  readonly flows: FlowGenerator;
  readonly direction: FlowPlan["direction"];
}

export interface TrafficJudgement {
  readonly connections: number;
  readonly broken: readonly BrokenPromise[];
  /** Packets of the broken connections. */
  readonly packets: readonly string[];
  /** Number of connections that ended as the docs say, by reason. */
  readonly allowed: ReadonlyMap<string, number>;
}

const PROMISES = { inbound: "open connections to a VIP go on", outbound: "connections by SNAT go on" };
const HTTP = 80 as Port;
const STEADY_FLOWS = 60;
/** Rate of the connections that run all the time: each is replaced after `LIFETIME_MS`. */
const OPENS_PER_SECOND = 5;
const LIFETIME_MS = 15_000;
const REQUEST_INTERVAL_MS = 700;

export class Traffic {
  readonly #site: EmbeddedSite;
  readonly #random: Random;
  readonly #watched: Watched[] = [];
  readonly #packets = new PacketLog();
  readonly #packetsOfBroken = new Map<BrokenFlow, Packets>();
  /** Clients whose connection the far end gave up after 30 s without progress. */
  readonly #givenUp = new Set<string>();
  #step = "";

  constructor(site: EmbeddedSite, random: Random) {
    this.#site = site;
    this.#random = random;
    const { router } = site.fabric;
    const forward = router.forward.bind(router);
    router.forward = (packet) => {
      const port = forward(packet);
      if (port !== null) this.#packets.forwarded(packet, port, site.env.clock.nowMs());
      return port;
    };
  }

  /** Sets the name of the fault in progress, for connections that break. */
  during(fault: string): void {
    this.#keepPackets();
    this.#step = fault;
    for (const { flows } of this.#watched) flows.step = fault;
  }

  get servers(): readonly Destination[] {
    const { servers, serversIpv6 } = this.#site.fabric;
    return [...servers, ...serversIpv6].map(({ address }) => ({ address, port: SERVER_PORT }));
  }

  /** Starts the connections that run all the time. */
  start(): void {
    const { backends, servers, serversIpv6 } = this.#site.fabric;
    for (const backend of backends) for (const port of [BACKEND_PORT, OTHER_BACKEND_PORT]) this.#serve(backend, port);
    for (const server of [...servers, ...serversIpv6]) this.#serve(server, SERVER_PORT);
    const steady = {
      flows: STEADY_FLOWS,
      opensMax: null,
      opensPerSecond: OPENS_PER_SECOND,
      lifetimeMs: LIFETIME_MS,
    };
    this.watch(this.toVips(steady), "inbound");
    this.watch(
      this.connect({ ...steady, direction: "outbound", sources: backends, destinations: this.servers }),
      "outbound",
    );
  }

  /** Returns connections of all clients to the VIPs of `npm start`, which no edit changes. */
  toVips(plan: Pick<FlowPlan, "flows" | "opensMax" | "opensPerSecond" | "lifetimeMs">): FlowGenerator {
    const { clients, clientsIpv6 } = this.#site.fabric;
    const destinations = [DEMO_VIP, IPV6_VIP].map((address) => ({ address, port: HTTP }));
    return this.connect({ ...plan, direction: "inbound", sources: [...clients, ...clientsIpv6], destinations });
  }

  connect(plan: Omit<FlowPlan, "requestIntervalMs">): FlowGenerator {
    const flows = new FlowGenerator({ ...plan, requestIntervalMs: REQUEST_INTERVAL_MS }, this.#random.fork());
    flows.step = this.#step;
    this.#site.fabric.add(flows);
    return flows;
  }

  /** Judges these connections at the end of the run. */
  watch(flows: FlowGenerator, direction: FlowPlan["direction"]): void {
    this.#watched.push({ flows, direction });
  }

  /** Closes all connections. Resolves when each of them has ended or is broken. */
  async finish(): Promise<void> {
    for (const { flows } of this.#watched) flows.finish();
    const { clock } = this.#site.env;
    const endMs = clock.nowMs() + GIVE_UP_MS + 5_000;
    while (clock.nowMs() < endMs && this.#watched.some(({ flows }) => flows.statistics().open > 0))
      await this.#site.pause(200);
    this.#keepPackets();
  }

  judge(history: SiteHistory, work: WorkClock, grantsMs: readonly number[]): TrafficJudgement {
    const broken: BrokenPromise[] = [];
    const allowed = new Map<string, number>();
    const packets: string[] = [];
    let connections = 0;
    for (const { flows, direction } of this.#watched) {
      const statistics = flows.statistics();
      connections += statistics.opened;
      for (const flow of statistics.broken) {
        const host = this.#hostOf(flow.dip);
        const { lines, hosts, synHosts } = this.#packetsOfBroken.get(flow)!; // `finish` has kept them
        const worked = (lastMs: number): number => work.between(flow.atMs - lastMs, flow.atMs);
        const workedMs = { giveUp: worked(GIVE_UP_MS), queue: worked(QUEUE_MS) };
        const ended = {
          ...flow,
          direction,
          host,
          workedMs,
          hosts: hosts.size,
          synHosts: synHosts.size,
          isGivenUp: flow.because === "without progress" || this.#givenUp.has(endOf(flow)),
        };
        const reason = allowedEnd(ended, history, grantsMs);
        if (reason !== null) {
          allowed.set(reason, (allowed.get(reason) ?? 0) + 1);
          continue;
        }
        const age = `${((flow.atMs - flow.openedMs) / 1_000).toFixed(1)} s old, ${flow.saw === null ? "never answered, " : ""}`;
        const detail = `${flow.flow} (${age}${host ?? "no host"}): ${flow.because}`;
        broken.push({ promise: PROMISES[direction], detail, fault: flow.step, atMs: flow.atMs });
        packets.push(flow.flow, ...lines, "");
      }
    }
    return { connections, broken, allowed, packets };
  }

  /** Keeps the packets of connections that have broken since the last call, before newer connections displace them. */
  #keepPackets(): void {
    for (const flow of this.#watched.flatMap(({ flows }) => flows.statistics().broken)) {
      if (!this.#packetsOfBroken.has(flow)) this.#packetsOfBroken.set(flow, this.#packets.of(endOf(flow)));
    }
  }

  /** Replaces the identity service of a backend by one that notes which connections it gives up. */
  #serve(backend: Endpoint, port: Port): void {
    const service = new IdentityServer();
    backend.unlisten(port);
    backend.listen(port, {
      received: (connection, payload) => service.received(connection, payload),
      peerClosed: (connection) => service.peerClosed(connection),
      ended: (connection, how) => {
        service.ended(connection);
        const { destination, destinationPort } = connection.tuple;
        if (how === "no-progress") this.#givenUp.add(endpointText(destination, destinationPort));
      },
    });
  }

  #hostOf(dip: string | null): string | null {
    return this.#site.plan.hosts.find(({ backends }) => backends.some((backend) => backend.dip === dip))?.name ?? null;
  }
}

/** Address and port by which the far end knows the connection. */
const endOf = ({ saw, flow }: BrokenFlow): string => saw ?? flow.split(" ")[1] ?? ""; // "tcp SOURCE DESTINATION"
