/**
 * Workload of two pools with the same members and with redispatch: one with the hash, and one with least connections.
 * Clients open connections all the time, of which some last for seconds. `backend-faults.ts` kills services and hosts;
 * `backend-watch.ts` has the invariants.
 */
import type { ApiObject } from "../../sandbox/control/manager-api.js";
import type { TcpApplication, TcpHandle } from "../../sandbox/endpoints/endpoint.js";
import { DEMO_VIP } from "../../sandbox/site.js";
import { poolObject, ruleObject, vipObject } from "../site/site-objects.js";
import { Backend, POOLS } from "./backend.js";
import { BackendWatch, type Call } from "./backend-watch.js";
import { Client, type ClientCounters } from "./clients.js";
import type { SimSite } from "./site.js";
import type { BackendsPlan } from "./world-plan.js";

const PROBE = { protocol: "tcp", intervalSeconds: 1, timeoutSeconds: 1, healthyThreshold: 1, unhealthyThreshold: 2 };
/** Chance of a new connection in each tick of 20 ms. */
const ARRIVAL = 0.7;
const LIFE_MAX_MS = 2_500;
/** Longest pause in ms before the next request of a connection. */
const PAUSE_MAX_MS = 600;
const ASK_AGAIN_MS = 1_000;
const REQUEST = Uint8Array.of(1);

export class Backends extends Client {
  readonly all: readonly Backend[];
  readonly watch: BackendWatch;
  readonly #plan: BackendsPlan;
  /** Calls that wait for an answer, or will ask again. */
  readonly #open = new Set<Call>();

  /** The site's network must have started. */
  constructor(site: SimSite, plan: BackendsPlan, counters: ClientCounters) {
    super(site, "backends", counters);
    this.#plan = plan;
    const machines = site.fabric!.machines; // see above
    // The first machine of each host, and then the second ones.
    this.all = [0, 1]
      .flatMap((at) => site.layout.hosts.map(({ name, machines: planned }) => ({ name, dip: planned[at]?.dip })))
      .slice(0, plan.members)
      .map(
        ({ name, dip }) =>
          new Backend(
            site,
            name,
            machines.find(({ address }) => address === dip)!,
          ),
      ); // it is planned
    this.watch = new BackendWatch(site, this.all);
  }

  get objects(): readonly ApiObject[] {
    const dips = this.all.map(({ machine }) => machine.address);
    const spec = { maxMembers: dips.length, ...(this.#plan.hasProbes && { probe: PROBE }) };
    const rules = POOLS.map(({ name, port }) => ruleObject(`tcp/${port} -> ${name}:${port}`));
    return [
      ...POOLS.map(({ name, balance }) => poolObject(name, dips, { ...spec, balance })),
      vipObject("backends", DEMO_VIP, { rules }),
    ];
  }

  /** Opens connections until `stop`. */
  start(): void {
    this.site.fabric!.add({
      // see the constructor
      tick: (nowMs) => {
        if (!this.stopping && this.random.nextFloat() < ARRIVAL) this.#call(nowMs);
      },
    });
  }

  /** Half of the connections end after their first answer. A third begin with a pause, as if the server spoke first. */
  #call(nowMs: number): void {
    const { random, site, watch } = this;
    const { clients } = site.fabric!; // see the constructor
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
      this.#open.delete(call);
      this.running = this.#open.size;
    };
    const { port } = POOLS[random.below(POOLS.length)]!; // below its length, as the next
    const call: Call = watch.opened(clients[random.below(clients.length)]!.connect(DEMO_VIP, port, application, nowMs));
    this.running = this.#open.add(call).size;
  }
}
