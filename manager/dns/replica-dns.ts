/** The DNS server of a replica with its sources of names, which follow the replicated state. */
import type { ReplicaView } from "../replica-view.js";
import { GlobalNames } from "../regions/global-names.js";
import type { AppliedBatch } from "../state/commands/results.js";
import { DnsServer } from "./dns-server.js";
import type { NameSource } from "./name-source.js";
import { VipNames } from "./vip-names.js";
import type { DnsConfig } from "./zone.js";

export class ReplicaDns {
  readonly config: DnsConfig;
  readonly server: DnsServer;
  readonly sources: readonly NameSource[];
  readonly #vips: VipNames;

  constructor(replica: Pick<ReplicaView, "env" | "state" | "incarnation">, config: DnsConfig) {
    const { env, state } = replica;
    const zone = config.zones[0]?.name ?? "";
    this.config = config;
    this.#vips = new VipNames({ state, zone, ttlSeconds: config.ttlSeconds });
    this.sources = [this.#vips, new GlobalNames(state)];
    this.server = new DnsServer({
      config,
      sources: this.sources,
      clock: env.clock,
      random: env.random.fork(),
      // Once the entry that records this process's start is applied here, all earlier entries are too.
      isReady: () => replica.incarnation() !== 0,
    });
  }

  applied(batch: AppliedBatch): void {
    this.#vips.applied(batch);
  }

  restored(): void {
    this.#vips.restored();
  }
}
