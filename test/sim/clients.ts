/**
 * Clients of the simulated site: requesters of SNAT ports that use the public API, and operators who write objects and
 * read them back. Each answer is checked when it arrives.
 *
 * An object has one writer, which numbers its writes. A read is correct when it returns a write that was not yet
 * overwritten by an acknowledged one when the read began, and that was sent before the read ended. This is
 * linearizability of a register with one writer, without a search. A restore sets it back to the backup.
 */
import { AnantaError } from "../../lib/core/errors.js";
import type { Random } from "../../lib/core/random.js";
import { hex } from "../../lib/core/hex.js";
import { isTransient } from "../../lib/core/retry.js";
import { ManagerApi, type PortBlock } from "../../sandbox/control/manager-api.js";
import {
  OPERATOR_APPLY,
  OPERATOR_DELETE,
  OPERATOR_GET,
  SNAT_ALLOCATE,
  SNAT_RELEASE,
  snat,
} from "../../manager/api/methods.js";
import type { Channel, Env } from "../../lib/runtime/env.js";
import type { SimSite } from "./site.js";
import type { VipHistory } from "./vip-history.js";
import { mustHold, Violation } from "./violation.js";

export interface ClientJudge {
  /** Called when a client was granted these blocks. */
  granted(dip: string, blocks: readonly PortBlock[]): void;
}

export interface ClientCounters {
  requests: number;
  answered: number;
  refused: Map<string, number>;
  reads: number;
}

/** Pool to which the objects of this workload refer. */
export const POOL = "grant-pool";
/** The requesters never have enough, so their VIPs have a limit. */
export const OUTBOUND = { pools: [POOL], maxPorts: 1_024 };
export const CALL_MS = 700;

interface Origin {
  readonly session: string;
  readonly sequence: number;
}

/** Errors after which the same request is sent again: it had no effect, or the outcome is unknown. */
const isRepeated = ({ code, facts }: AnantaError): boolean =>
  facts["reason"] !== "epoch-unsettled" && // that takes two minutes
  (isTransient(code) || ["STAGE_OVERLOADED", "STORAGE_RESERVE_REACHED", "NO_LIVE_MUX"].includes(code));

export abstract class Client {
  protected readonly site: SimSite;
  protected readonly env: Env;
  protected readonly api: ManagerApi;
  protected readonly counters: ClientCounters;
  protected readonly random: Random;
  protected stopping = false;
  /** Number of loops that have not ended. */
  running = 0;

  constructor(site: SimSite, name: string, counters: ClientCounters) {
    this.site = site;
    this.env = site.world.env(name);
    this.random = this.env.random.fork();
    this.api = new ManagerApi(this.env, site.apiAddresses);
    this.counters = counters;
  }

  /** Stops new requests. Open ones continue to their end. */
  stop(): void {
    this.stopping = true;
  }

  protected loop(work: () => Promise<void>): void {
    this.running++;
    work().then(
      () => {
        this.running--;
      },
      (caught: unknown) => {
        this.running--;
        this.site.violation ??=
          caught instanceof Violation
            ? caught
            : new Violation("no unexpected exception", `a client: ${String(caught)}`);
      },
    );
  }

  /**
   * Sends one request to one replica after another with the same origin, sometimes to two at a time. Returns null for a
   * final refusal.
   */
  protected async untilAnswered<T>(call: (channel: Channel) => Promise<T>): Promise<T | null> {
    this.counters.requests++;
    for (let pauseMs = 15; ; pauseMs = Math.min(200, pauseMs * 1.5)) {
      const channels = Array.from({ length: this.random.below(4) === 0 ? 2 : 1 }, () =>
        this.env.network.connect(this.anyAddress()),
      );
      try {
        const answer = await Promise.any(channels.map((channel) => call(channel)));
        this.counters.answered++;
        return answer;
      } catch (caught) {
        const errors = caught instanceof AggregateError ? (caught.errors as unknown[]) : [caught];
        for (const error of errors) this.refused(error);
        if (errors.some((error) => !isRepeated(AnantaError.from(error)))) return null;
      } finally {
        for (const channel of channels) channel.close();
      }
      await this.pause(pauseMs);
    }
  }

  /** Returns a source of origins. It begins a new session after a restore, which ends all sessions. */
  protected origins(): () => Origin {
    let [session, sequence, { clusterEpoch }] = [this.api.newSession().id, 0, this.site];
    return () => {
      if (clusterEpoch !== this.site.clusterEpoch)
        [session, sequence, { clusterEpoch }] = [this.api.newSession().id, 0, this.site];
      return { session, sequence: ++sequence };
    };
  }

  protected anyAddress(): string {
    return this.api.endpoints[this.random.below(this.api.endpoints.length)]!; // below length
  }

  protected pause(delayMs: number): Promise<void> {
    return new Promise((resolve) => {
      this.env.clock.setTimer(delayMs, resolve);
    });
  }

  protected refused(caught: unknown): void {
    const { code, message } = AnantaError.from(caught);
    if (caught instanceof Violation || code === "INTERNAL")
      throw caught instanceof Violation
        ? caught
        : new Violation("no unexpected exception", `a client was told: ${message}`);
    this.counters.refused.set(code, (this.counters.refused.get(code) ?? 0) + 1);
  }
}

/** A third-party client of SnatService: it registers as a host with its own DIPs, requests ports and releases some. */
export class SnatRequesters extends Client {
  readonly #dips: readonly string[];
  readonly #judge: ClientJudge;
  /** Blocks in use by DIP. */
  readonly #held = new Map<string, PortBlock[]>();
  #incarnation = 0;
  #bootId = "";
  /** Epoch in which it has declared its blocks, or is doing so. */
  #declaredEpoch = 1;

  constructor(site: SimSite, counters: ClientCounters, judge: ClientJudge) {
    super(site, "client", counters);
    this.#dips = requesterDips(site.plan.clients.requesters);
    this.#judge = judge;
  }

  start(): void {
    const { pauseMs } = this.site.plan.clients;
    this.loop(async () => {
      while (!this.stopping && this.#incarnation === 0) {
        try {
          this.#bootId = hex(this.env.entropy(16));
          this.#incarnation = await this.api.registerHost(this.api.newSession(), {
            name: "third-party",
            bootId: this.#bootId,
            dips: this.#dips,
          });
        } catch (caught) {
          this.refused(caught);
          await this.pause(100);
        }
      }
      this.#dips.forEach((dip, at) => this.loop(() => this.#request(dip, at, pauseMs)));
    });
  }

  /**
   * Sends this number of requests at once, each in its own session and without retries. Most are refused, and all must
   * be answered.
   */
  overload(count: number): void {
    const session = this.api.newSession().id;
    const channels = this.api.endpoints.map((address) => this.env.network.connect(address));
    this.loop(async () => {
      await Promise.all(
        Array.from({ length: count }, async (_, n) => {
          const dip = this.#dips[n % this.#dips.length]!; // n modulo length
          const origin = { session: session.slice(4) + n.toString(16).padStart(4, "0"), sequence: 1 };
          const { clusterEpoch } = this.site;
          await this.#allocate(
            channels[n % channels.length]!,
            origin,
            { dip, protocol: n % 2 === 0 ? 6 : 17, ports: 8 },
            3_000,
          )
            .then((blocks) => this.#granted(dip, blocks, clusterEpoch))
            .catch((caught: unknown) => this.refused(caught));
        }),
      );
      for (const channel of channels) channel.close();
    });
  }

  async #request(dip: string, at: number, pauseMs: number): Promise<void> {
    const nextOrigin = this.origins();
    const held: PortBlock[] = [];
    this.#held.set(dip, held);
    for (let round = at; !this.stopping; round++) {
      if (this.#declaredEpoch < this.site.clusterEpoch) await this.#declare();
      const wanted = {
        dip,
        protocol: round % 2 === 0 ? (6 as const) : (17 as const),
        ports: 8 * (1 + this.random.below(Math.ceil(this.site.plan.clients.portsMax / 8))),
      };
      const [origin, { clusterEpoch }] = [nextOrigin(), this.site];
      const blocks = await this.untilAnswered((channel) => this.#allocate(channel, origin, wanted, CALL_MS));
      if (blocks !== null) held.push(...this.#granted(dip, blocks, clusterEpoch));
      if (held.length > 0 && this.random.below(3) === 0) {
        const returned = held.splice(0, 1);
        const release = nextOrigin();
        await this.untilAnswered((channel) => this.#release(channel, release, dip, returned));
      }
      await this.pause(pauseMs * (0.5 + this.random.nextFloat()));
    }
  }

  /** Returns the blocks that may be used. Those of a request from before a restore come too late to be declared. */
  #granted(dip: string, blocks: readonly PortBlock[], askedEpoch: number): readonly PortBlock[] {
    if (askedEpoch !== this.site.clusterEpoch) return [];
    this.#judge.granted(dip, blocks);
    return blocks;
  }

  /** Registers again after a restore, with the blocks in use. Nobody gets ports before that. */
  async #declare(): Promise<void> {
    this.#declaredEpoch = this.site.clusterEpoch;
    const request = {
      origin: this.origins()(),
      host: "third-party",
      bootId: this.#bootId,
      dips: this.#dips.map((address) => ({ tenant: "default", address })),
      heldRanges: [...this.#held].flatMap(([dip, blocks]) =>
        blocks.map((block) => ({ tenant: "default", dip, block: wireBlock(block) })),
      ),
    };
    const { clusterEpoch } = this.site;
    const answer = await this.untilAnswered(async (channel) =>
      // After a further restore the list of blocks is outdated.
      clusterEpoch === this.site.clusterEpoch ? channel.call(snat.register, request, { deadlineMs: CALL_MS }) : null,
    );
    this.#incarnation = answer?.incarnation ?? this.#incarnation;
  }

  async #allocate(
    channel: Channel,
    origin: Origin,
    wanted: { readonly dip: string; readonly protocol: 6 | 17; readonly ports: number },
    deadlineMs: number,
  ): Promise<readonly PortBlock[]> {
    const request = { origin, host: "third-party", incarnation: this.#incarnation, tenant: "default", ...wanted };
    const { blocks } = await channel.call(SNAT_ALLOCATE, request, { deadlineMs });
    return (blocks ?? []).map(({ vip, protocol, range, count }) => ({
      vip: vip ?? "",
      protocol: protocol === 17 ? "udp" : "tcp",
      range: range ?? 0,
      count: count ?? 0,
    }));
  }

  #release(channel: Channel, origin: Origin, dip: string, returned: readonly PortBlock[]): Promise<unknown> {
    const blocks = returned.map(wireBlock);
    const owner = { host: "third-party", incarnation: this.#incarnation, tenant: "default", dip };
    return channel.call(SNAT_RELEASE, { origin, ...owner, blocks }, { deadlineMs: CALL_MS });
  }
}

const wireBlock = ({ protocol, ...block }: PortBlock) => ({ ...block, protocol: protocol === "udp" ? 17 : 6 });

export const requesterDips = (count: number): readonly string[] =>
  Array.from({ length: count }, (_, n) => `10.9.0.${n + 1}`);

interface Register {
  readonly name: string;
  readonly nextOrigin: () => Origin;
  /** Epoch to which `answered` and `seen` belong. */
  clusterEpoch: number;
  /** Numbers of the newest write sent, and of the newest acknowledged one. */
  sent: number;
  answered: number;
  /** Newest write that any read has returned, and the end of that read. */
  seen: number;
  /** Highest generation that any read has returned. No restore sets it back. */
  generation: number;
}

/** Operators. Each object is a VIP with a label that contains the number of the write. */
export class Operators extends Client {
  readonly #registers: readonly Register[];
  readonly #history: VipHistory;

  constructor(site: SimSite, counters: ClientCounters, history: VipHistory) {
    super(site, "operator", counters);
    this.#history = history;
    this.#registers = Array.from({ length: site.plan.clients.objects }, (_, n) => ({
      name: `object-${n}`,
      nextOrigin: this.origins(),
      clusterEpoch: 1,
      generation: 0,
      sent: 0,
      answered: 0,
      seen: 0,
    }));
  }

  start(): void {
    const { operatorPauseMs } = this.site.plan.clients;
    this.#registers.forEach((register, n) => {
      this.loop(() => this.#write(register, n, operatorPauseMs));
      this.loop(() => this.#read(register, operatorPauseMs / 2));
    });
    this.loop(() => this.#churn(operatorPauseMs));
  }

  /** Repeats a write until it is acknowledged. The next one is not sent before, so the writes have one order. */
  async #write(register: Register, n: number, pauseMs: number): Promise<void> {
    for (let sequence = 1; !this.stopping; sequence++) {
      register.sent = sequence;
      const object = {
        metadata: { name: register.name, labels: { write: String(sequence) } },
        vip: { address: `203.0.113.${100 + n}`, outbound: OUTBOUND },
      };
      const request = { origin: register.nextOrigin(), objects: [object] };
      const { clusterEpoch } = this.site;
      const answer = await this.untilAnswered((channel) =>
        channel.call(OPERATOR_APPLY, request, { deadlineMs: CALL_MS }),
      );
      if (answer !== null && this.#current(register).clusterEpoch === clusterEpoch) register.answered = sequence;
      await this.pause(pauseMs * (0.5 + this.random.nextFloat()));
    }
  }

  /** Creates, changes and deletes a VIP while ports of it are granted. Refusals are valid answers here. */
  async #churn(pauseMs: number): Promise<void> {
    const nextOrigin = this.origins();
    while (!this.stopping) {
      const origin = nextOrigin();
      const port = 2_000 + 8 * this.random.below(16);
      const vip = {
        address: "203.0.113.99",
        rules: [{ name: "service", protocol: 6, port, pool: POOL }],
        outbound: OUTBOUND,
      };
      const objects = [{ metadata: { name: "churn" }, vip }];
      if (this.random.below(4) === 0)
        await this.untilAnswered((channel) =>
          channel.call(OPERATOR_DELETE, { origin, refs: [{ kind: "Vip", name: "churn" }] }, { deadlineMs: CALL_MS }),
        );
      else
        await this.untilAnswered((channel) =>
          channel.call(OPERATOR_APPLY, { origin, objects }, { deadlineMs: CALL_MS }),
        );
      await this.pause(pauseMs * (0.5 + this.random.nextFloat()));
    }
  }

  async #read(register: Register, pauseMs: number): Promise<void> {
    while (!this.stopping) {
      const channel = this.env.network.connect(this.anyAddress());
      const before = { ...this.#current(register) };
      try {
        const { object } = await channel.call(
          OPERATOR_GET,
          { ref: { kind: "Vip", name: register.name } },
          { deadlineMs: 1_000 },
        );
        this.#judgeRead(register, Number(object?.metadata?.labels?.["write"] ?? 0), before);
        this.#judgeGeneration(register, object?.metadata?.generation ?? 0, before);
      } catch (caught) {
        if (AnantaError.from(caught).code === "NOT_FOUND") this.#judgeRead(register, 0, before);
        else this.refused(caught);
      } finally {
        channel.close();
      }
      await this.pause(pauseMs * (0.5 + this.random.nextFloat()));
    }
  }

  /** Returns the register, set back to the backup if the site has been restored. */
  #current(register: Register): Register {
    const { clusterEpoch } = this.site;
    if (register.clusterEpoch === clusterEpoch) return register;
    const write = this.#history.steps.findLast(({ type }) => type === "rollback")?.writes.get(register.name) ?? 0;
    return Object.assign(register, { clusterEpoch, answered: write, seen: write });
  }

  #judgeGeneration(register: Register, shown: number, { name, generation }: Register): void {
    mustHold(
      shown >= generation,
      "a generation never goes back",
      () => `${name}: ${shown} is read after ${generation}`,
    );
    register.generation = Math.max(register.generation, shown);
  }

  /** `before`: the register when the read began. */
  #judgeRead(register: Register, shown: number, before: Register): void {
    if (before.clusterEpoch !== this.site.clusterEpoch) return; // Managers of either epoch may have answered
    this.counters.reads++;
    const oldest = Math.max(before.answered, before.seen);
    if (shown < oldest || shown > register.sent)
      throw new Violation(
        "reads are linearizable",
        `${register.name}: write ${shown} was read; ${oldest} had been answered or read before, ${register.sent} sent`,
      );
    register.seen = Math.max(register.seen, shown);
  }
}
