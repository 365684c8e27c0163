/** A Host Agent without Managers: packet I/O, data plane, health checks, and tables that the test fills. */
import type { DipConfig, LinuxIoConfig } from "../../agent/config.js";
import { createAgentDataplane, type AgentDataplane } from "../../agent/dataplane/agent-dataplane.js";
import { Health, type HealthOptions } from "../../agent/health/health.js";
import { LinuxIo } from "../../agent/io/linux-io.js";
import type { IpAddress, LogIndex } from "../../lib/core/brands.js";
import type { HostItem } from "../../lib/dataplane/host-items.js";
import { HOST_LINK, PacketBatch } from "../../lib/dataplane/packet-batch.js";
import { type HookKind, hookKind } from "../../lib/linux/bpf/tc-hook.js";
import { createNodeEnv } from "../../lib/runtime/node/env.js";
import type { Log, Timer } from "../../lib/runtime/env.js";

const TICK_MS = 20;
const env = createNodeEnv({ name: "bare", logLevel: "error", insecure: true });

export interface BareAgentOptions extends Pick<HealthOptions, "openTls"> {
  readonly config: LinuxIoConfig;
  readonly dips: readonly DipConfig[];
  readonly items: readonly HostItem[];
  readonly hooks?: HookKind;
  /** True lets the kernel begin outbound flows, as in a real agent. */
  readonly lendsPorts?: boolean;
  readonly expectsRoster?: boolean;
  readonly carrierAddresses?: readonly IpAddress[];
  readonly log?: Log;
  readonly addressChanged?: (address: IpAddress) => void;
}

export class BareAgent {
  readonly dataplane: AgentDataplane;
  readonly health: Health;
  readonly io: LinuxIo;
  readonly #clock;
  readonly #out = new PacketBatch({ packets: 1_024 });
  #dips: readonly DipConfig[];
  #index = 0;
  #timer: Timer | null = null;

  private constructor({
    config,
    dips,
    items,
    hooks = hookKind(),
    log,
    openTls,
    lendsPorts,
    ...rest
  }: BareAgentOptions) {
    this.#clock = env.clock;
    this.#dips = dips;
    this.io = new LinuxIo({ config, dips, managers: [], clock: env.clock, log: log ?? env.log, hooks, ...rest });
    this.dataplane = createAgentDataplane({
      random: env.random.fork(),
      kernel: this.io.kernel,
      kernelPorts: lendsPorts === true ? this.io.kernelPorts : null,
      kernelSources: this.io.kernelSources,
      fabricMtuBytes: config.mtuBytes,
    });
    this.health = new Health({
      random: env.random.fork(),
      log: log ?? env.log,
      host: this.dataplane,
      report: () => undefined,
      ...(openTls === undefined ? {} : { openTls }),
    });
    this.apply(items);
  }

  static async start(options: BareAgentOptions): Promise<BareAgent> {
    const agent = new BareAgent(options);
    await agent.io.start((batch) => agent.#receive(batch));
    agent.dataplane.beforeChange(() => agent.#catchUp());
    agent.#tick();
    return agent;
  }

  /** Puts this view in force. */
  apply(items: readonly HostItem[]): void {
    this.dataplane.tables.apply({ kind: "snapshot", items }, ++this.#index as LogIndex);
    this.io.tablesChanged(items);
    this.dataplane.setCarrierPlan(this.io.carrierPlan);
    for (const item of items) {
      if (item.kind !== "dip" || item.memberId !== undefined) continue;
      const dip = this.#dips.find(({ address }) => address === item.address);
      if (dip !== undefined) this.io.connect(dip, item.dipId);
    }
    if (this.#timer !== null) this.#look(); // the kernel forgets flows whose rules have changed
  }

  setDips(dips: readonly DipConfig[]): void {
    this.#dips = dips;
    this.io.setDips(dips);
  }

  /** Stops like a planned stop, after which new flows continue too. */
  stop(): void {
    this.health.stop(this.#clock.nowMs(), this.#out, () => this.#send());
    this.#catchUp();
    this.dataplane.offloadFlows(this.#clock.nowMs());
    this.kill();
  }

  /**
   * Does what the kernel does when the process is killed: it closes its sockets and devices, and keeps its programs.
   */
  kill(): void {
    this.#timer?.cancel();
    this.health.stop(this.#clock.nowMs(), this.#out, () => this.#out.clear());
    this.io.stop();
  }

  gauge(name: string): number {
    return this.dataplane.telemetry.gauges().entries[name]!; // callers use only names of gauges
  }

  /** Handles the packet as if it had arrived from the network. */
  hear(packet: Uint8Array): void {
    const batch = new PacketBatch({ packets: 1 });
    batch.append(packet);
    this.#receive(batch);
  }

  #catchUp(): void {
    this.io.catchUp((batch) => {
      this.dataplane.track(batch, this.#clock.nowMs());
    });
  }

  #receive(batch: PacketBatch): void {
    this.#catchUp();
    const nowMs = this.#clock.nowMs();
    this.dataplane.process(batch, nowMs, this.#out);
    this.io.cutsSegments = this.dataplane.encapsulates(nowMs);
    for (let index = 0; index < this.#out.count; index++)
      if (this.#out.links[index] === HOST_LINK) this.health.receive(this.#out, index, this.#out.tags[index]!, nowMs);
    this.health.settle(nowMs, this.#out);
    this.#send();
  }

  #look(): void {
    this.#catchUp();
    const nowMs = this.#clock.nowMs();
    this.dataplane.setCarrierPlan(this.io.carrierPlan);
    this.io.cutsSegments = this.dataplane.encapsulates(nowMs);
    this.dataplane.setFabricMtu(this.io.mtuBytes);
    this.dataplane.setNeighbourSources(this.io.neighbourSources);
    this.dataplane.tick(nowMs, this.#out);
    this.health.tick(nowMs, this.#out);
    this.#send();
  }

  #tick(): void {
    this.#look();
    this.#timer = this.#clock.setTimer(TICK_MS, () => {
      this.#tick();
    });
  }

  #send(): void {
    if (this.#out.count > 0) this.io.send(this.#out);
    this.#out.clear();
  }
}
