/**
 * Workload of two pools with the same members and with redispatch: one with the hash, and one with least connections.
 * Clients open connections all the time, of which some last for seconds. `backend-faults.ts` kills services and hosts;
 * `backend-watch.ts` has the invariants.
 */
import type { IpAddress } from "../../lib/core/brands.js";
import type { ApiObject } from "../../sandbox/control/manager-api.js";
import type { Endpoint, TcpApplication, TcpHandle } from "../../sandbox/endpoints/endpoint.js";
import { DEMO_VIP } from "../../sandbox/site.js";
import { poolObject, ruleObject, vipObject } from "../site/site-objects.js";
import { Backend, POOLS } from "./backend.js";
import { BackendWatch, type Call } from "./backend-watch.js";
import { Client, type ClientCounters } from "./clients.js";
import { exchange } from "./datagrams.js";
import type { SimSite } from "./site.js";
import type { BackendsPlan } from "./world-plan.js";

const HEALTH_CHECK = {
  protocol: "tcp",
  intervalSeconds: 1,
  timeoutSeconds: 1,
  healthyThreshold: 1,
  unhealthyThreshold: 2,
};
/** Chance of a new connection in each tick of 20 ms. */
const ARRIVAL = 0.7;
/** The same for a UDP flow. */
const DATAGRAM_ARRIVAL = 0.15;
const VIP_IPV6 = "2001:db8:100::10" as IpAddress;
const LIFE_MAX_MS = 2_500;
/** Longest pause in ms before the next request of a connection. */
const PAUSE_MAX_MS = 600;
const ASK_AGAIN_MS = 1_000;
const REQUEST = Uint8Array.of(1);

export class Backends extends Client {
  readonly all: readonly Backend[];
  readonly watch: BackendWatch;
  readonly #plan: BackendsPlan;
  readonly #vip: IpAddress;
  readonly #carriers: readonly string[];

  /** The site's network must have started. */
  constructor(site: SimSite, plan: BackendsPlan, counters: ClientCounters) {
    super(site, "backends", counters);
    this.#plan = plan;
    const { backends, servers } = site.fabric!; // see above
    const { hosts } = site.layout;
    const among = (all: readonly Endpoint[], dip?: string) => all.find(({ address }) => address === dip)!; // as planned
    // The first backend of each host, and then the second ones.
    const hosted = [0, 1]
      .flatMap((at) => hosts.map(({ name, backends: planned }) => ({ host: name, dip: planned[at]?.dip })))
      .slice(0, plan.members)
      .map(({ host, dip }) => new Backend(site, among(backends, dip), { host }));
    const carriers = hosts.slice(0, plan.agentless?.carriers ?? 0).map(({ name }) => name);
    const carried = (plan.agentless?.addresses ?? []).map(
      (dip) => new Backend(site, among(servers, dip), { carriers }),
    );
    this.all = [...hosted, ...carried];
    this.#carriers = carriers;
    this.#vip = plan.agentless?.isIpv6 === true ? VIP_IPV6 : DEMO_VIP;
    this.watch = new BackendWatch(site, this.all, this.#vip);
  }

  get objects(): readonly ApiObject[] {
    const members = this.all.map(({ endpoint, isAgentless }) => ({ dip: endpoint.address, agentless: isAgentless }));
    const spec = { members, carriers: [...this.#carriers], ...(this.#plan.hasHealthChecks && { probe: HEALTH_CHECK }) };
    const rules = POOLS.map(({ name, port }) => ruleObject(`tcp/${port} -> ${name}:${port}`));
    const [{ name: hashed, port: udpPort }] = POOLS;
    if (this.#plan.agentless !== undefined) rules.push(ruleObject(`udp/${udpPort} -> ${hashed}:${udpPort}`));
    return [
      ...POOLS.map(({ name, balance }) => poolObject(name, [], { ...spec, maxMembers: members.length, balance })),
      vipObject("backends", this.#vip, { rules }),
    ];
  }

  /** Opens connections until `stop`. */
  start(): void {
    this.site.fabric!.add({
      // see the constructor
      tick: (nowMs) => {
        if (this.stopping) return;
        if (this.random.nextFloat() < ARRIVAL) this.#call(nowMs);
        if (this.#plan.agentless === undefined || this.random.nextFloat() >= DATAGRAM_ARRIVAL) return;
        this.running++;
        exchange(this.site, this.#anyClient(), this.#vip, () => this.running--);
      },
    });
  }

  #anyClient(): Endpoint {
    const fabric = this.site.fabric!; // see the constructor
    const clients = this.#vip === VIP_IPV6 ? fabric.clientsIpv6 : fabric.clients;
    return clients[this.random.below(clients.length)]!; // below its length
  }

  /** Half of the connections end after their first answer. A third begin with a pause, as if the server spoke first. */
  #call(nowMs: number): void {
    const { random, site, watch } = this;
    const endMs = nowMs + random.below(2) * random.below(LIFE_MAX_MS);
    const { clock } = site.world;
    let answers = 0;
    // Like a keepalive, a further request shows a client that waits that its backend is gone.
    const ask = (connection: TcpHandle, pauseMs: number): void => {
      const before = answers;
      clock.schedule(pauseMs, () => answers === before && connection.send(REQUEST) && ask(connection, ASK_AGAIN_MS));
    };
    const application: TcpApplication = {
      connected: (connection) => {
        call.isConnected = true;
        ask(connection, random.below(3) === 0 ? random.below(PAUSE_MAX_MS) : 0);
      },
      received: (connection) => {
        answers++;
        if (site.world.nowMs < endMs) ask(connection, random.below(PAUSE_MAX_MS));
        else {
          connection.close();
          finish();
        }
      },
      ended: (_, how) => {
        watch.ended(call, how);
        finish();
      },
    };
    const finish = (): void => {
      if (!call.isOver) this.running--;
      call.isOver = true;
    };
    const { port } = POOLS[random.below(POOLS.length)]!; // below its length
    const call: Call = watch.opened(this.#anyClient().connect(this.#vip, port, application, nowMs));
    this.running++;
  }
}
