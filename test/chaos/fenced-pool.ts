/** A fenced pool with one backend of each host, clients that keep sending to it, and a record of who gets the data. */
import { operator } from "../../lib/client/methods.js";
import type { IpAddress, Port } from "../../lib/core/brands.js";
import type { ApiObject } from "../../sandbox/control/manager-api.js";
import type { EmbeddedSite } from "../../sandbox/embedded-site.js";
import { IdentityServer } from "../../sandbox/endpoints/identity-server.js";
import type { FlowGenerator, FlowPlan } from "../../sandbox/flow-generator.js";
import { fencingViolation, type Handover, type SeenEpoch } from "./promises/fenced-rules.js";
import type { Promises } from "./promises/promises.js";
import type { RisingNumbers } from "./promises/rising-numbers.js";
import type { Traffic } from "./promises/traffic.js";
import { dipsOf } from "./shop.js";
import type { WorkClock } from "./work-clock.js";

/** Parts of a `ChaosSite` that its clients use. */
export interface SiteParts {
  readonly site: EmbeddedSite;
  readonly traffic: Traffic;
  readonly work: WorkClock;
  readonly promises: Promises;
}

export const FENCED_POOL = "primary";
const VIP = { address: "203.0.113.40" as IpAddress, port: 80 as Port };
const BACKEND_PORT = 8_082 as Port;
/** Short connections keep arriving, also while many wait for a member without a lease. */
const CLIENTS = { flows: 90, opensMax: null, opensPerSecond: 4, lifetimeMs: 2_000 };
/** Pause in ms between two reads of the epoch. A handover takes longer, so few epochs stay unseen. */
const READ_MS = 300;
const READ_LIMITS = { deadlineMs: 2_000, hedgeMs: 300 };
/** Working time in ms in which a member gets data once the site is whole: the next lease, and a repeated SYN. */
const SERVES_MS = 20_000;

export class FencedPool {
  readonly handovers: Handover[] = [];
  /** Number of segments with data that members have got. */
  deliveries = 0;
  /** True while the state may be that of a backup, whose epoch the hosts have yet to correct. */
  isRestoring = false;
  readonly #reads: SeenEpoch[] = [];
  readonly #chaos: SiteParts;
  readonly #numbers: RisingNumbers;
  #flows: FlowGenerator | null = null;
  #isOver = false;

  constructor(chaos: SiteParts, numbers: RisingNumbers) {
    this.#chaos = chaos;
    this.#numbers = numbers;
  }

  get members(): readonly string[] {
    return dipsOf(this.#chaos.site.plan, "blue");
  }

  get objects(): readonly ApiObject[] {
    const metadata = { tenant: "default", name: FENCED_POOL };
    const members = this.members.map((dip) => ({ dip }));
    const rules = [{ name: "sql", protocol: 6, port: VIP.port, pool: FENCED_POOL, backendPort: BACKEND_PORT }];
    return [
      { metadata, backendPool: { members, singleActive: "fenced" } },
      { metadata, vip: { address: VIP.address, rules } },
    ];
  }

  /** The member that has got data last; null: none has. */
  get receiver(): string | null {
    return this.handovers.at(-1)?.dip ?? null;
  }

  /** Name of that member's host. */
  get host(): string | undefined {
    return this.#chaos.site.plan.hosts[this.members.indexOf(this.receiver ?? "")]?.name;
  }

  start(): void {
    for (const backend of this.#chaos.site.fabric.backends) {
      const service = new IdentityServer();
      backend.listen(BACKEND_PORT, {
        received: (connection, payload) => {
          this.#delivered(backend.address);
          service.received(connection, payload);
        },
        peerClosed: (connection) => service.peerClosed(connection),
        ended: (connection) => service.ended(connection),
      });
    }
    this.#flows = this.connect(CLIENTS);
    void this.#keepReading();
  }

  connect(plan: Pick<FlowPlan, "flows" | "opensMax" | "opensPerSecond" | "lifetimeMs">): FlowGenerator {
    const { traffic, site } = this.#chaos;
    return traffic.connect({ ...plan, direction: "inbound", sources: site.fabric.clients, destinations: [VIP] });
  }

  /** Waits until a member other than `former` gets data. Returns false, and breaks a promise, if none does. */
  async expectData(former: string | null = null): Promise<boolean> {
    const { work, promises } = this.#chaos;
    const before = this.deliveries;
    const serves = await work.within(SERVES_MS, () => this.deliveries > before && this.receiver !== former);
    if (!serves) promises.break("a fenced pool serves", `no ${former === null ? "" : "other "}member gets data`);
    return serves;
  }

  async stop(): Promise<void> {
    await this.expectData();
    this.#flows?.finish();
    this.#isOver = true;
    await this.#read();
  }

  violation(): string | null {
    return fencingViolation(
      this.handovers,
      this.#reads.toSorted((a, b) => a.askedMs - b.askedMs),
    );
  }

  #delivered(dip: string): void {
    this.deliveries++;
    if (dip !== this.receiver) this.handovers.push({ dip, atMs: this.#chaos.site.env.clock.nowMs() });
  }

  async #keepReading(): Promise<void> {
    while (!this.#isOver) {
      if (!this.isRestoring) await this.#read();
      await this.#chaos.site.pause(READ_MS);
    }
  }

  async #read(): Promise<void> {
    const { site } = this.#chaos;
    const [askedMs, see] = [site.env.clock.nowMs(), this.#numbers.ask("the epoch of the fenced pool")];
    const ref = { kind: "BackendPool", tenant: "default", name: FENCED_POOL };
    const answer = await site.api.any(operator.get, { ref }, READ_LIMITS).catch(() => null);
    const active = answer?.object?.status?.members.find(({ activeEpoch }) => activeEpoch > 0);
    if (active === undefined || this.isRestoring) return;
    see(active.activeEpoch);
    this.#reads.push({ epoch: active.activeEpoch, dip: active.dip, askedMs });
  }
}
