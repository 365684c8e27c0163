/**
 * Membership changes by an operator: replicas join as learners, are promoted and removed, damaged ones are replaced,
 * and leadership is transferred. Each change is a small task that asks one replica after another until it succeeds, is
 * finally refused, or the faults have ended.
 */
import { AnantaError } from "../../lib/core/errors.js";
import { hex } from "../../lib/core/hex.js";
import type { Random } from "../../lib/core/random.js";
import {
  CLUSTER_ADD_REPLICA,
  CLUSTER_PROMOTE_REPLICA,
  CLUSTER_REMOVE_REPLICA,
  CLUSTER_TRANSFER_LEADERSHIP,
  OPERATOR_APPLY,
} from "../../manager/api/methods.js";
import type { Env, Method } from "../../lib/runtime/env.js";
import { addressesOf } from "../site/virtual-managers.js";
import type { ManagerProcess, SimSite } from "./site.js";
import { Violation } from "./violation.js";

export const ADMINISTRATOR = "administrator";
const CALL_MS = 1_000;
const PAUSE_MS = 150;
/** Time in ms after which an unfinished change is abandoned. */
const GIVE_UP_MS = 15_000;
/** Maximum number of replicas that join in one world. */
const JOINS_MAX = 3;

export class ClusterChanges {
  /** Number of tasks that have not ended. */
  running = 0;
  readonly #site: SimSite;
  readonly #env: Env;
  #joins = 0;
  #next = 0;

  constructor(site: SimSite) {
    this.#site = site;
    this.#env = site.world.env(ADMINISTRATOR);
  }

  /**
   * Number of voters that may be without their durable state at a time; 0 during a change. If replicas disagree on the
   * voters, the smallest set counts: of four voters, the loss of two is the loss of the quorum.
   */
  damageAllowed(): number {
    if (this.running > 0) return 0;
    const members = this.#site.managers.filter(({ retired }) => !retired);
    // a starting replica has no status yet
    const running = this.#site.runningManagers.filter(({ retired }) => !retired);
    const known = running.map(({ unit }) => unit.raftStatus().voters.length).filter((voters) => voters > 0);
    return Math.floor((Math.min(this.#site.plan.managers, members.length, ...known) - 1) / 2);
  }

  /** Adds or removes a replica. */
  change(random: Random): boolean {
    if (this.running > 0) return false;
    const voters = this.#site.leading()?.unit?.raftStatus().voters ?? [];
    const damaged = this.#site.managers.some((one) => one.damaged !== null && !one.retired);
    if (voters.length > 3 && !damaged && random.below(2) === 0) {
      const leaving = voters[random.below(voters.length)];
      const one = this.#site.managers.find(({ id }) => id === leaving);
      if (one === undefined) return false;
      this.#task(() => this.#remove(one));
      return true;
    }
    if (this.#joins >= JOINS_MAX) return false;
    this.#task(() => this.#join(null));
    return true;
  }

  /** Replaces a replica whose state is lost by a new one with a new id, as the manual says. */
  replaceDamaged(): boolean {
    if (this.running > 0 || this.#joins >= JOINS_MAX) return false;
    const lost = this.#site.managers.find((one) => one.damaged !== null && !one.retired);
    if (lost === undefined) return false;
    this.#task(() => this.#join(lost));
    return true;
  }

  transferStorm(times: number, random: Random): boolean {
    this.#task(async () => {
      for (let n = 0; n < times; n++) {
        const target = 1 + random.below(this.#site.plan.managers);
        await this.#once(CLUSTER_TRANSFER_LEADERSHIP, { nodeId: random.below(3) === 0 ? 0 : target });
        await this.#pause(random.below(120));
      }
    });
    return true;
  }

  /** Makes one attempt to write an entry of some kB. */
  writeLargeObject(random: Random): void {
    const text = String(random.nextUint32()).padEnd(60, "0");
    const labels = Object.fromEntries(Array.from({ length: 16 }, (_, at) => [`${text}${at}`, text]));
    const origin = { session: hex(this.#env.entropy(16)), sequence: 1 };
    void this.#once(OPERATOR_APPLY, { origin, objects: [{ metadata: { name: "large", labels }, backendPool: {} }] });
  }

  /** Runs a restore. Changes that are under way are abandoned, because the restore decides on the members. */
  interrupt(restore: () => Promise<void>): void {
    this.#task(restore);
  }

  async #join(replaced: ManagerProcess | null): Promise<void> {
    this.#joins++;
    const one = this.#site.addManager();
    const { nodeId, raftAddress, apiAddress } = addressesOf(one.id);
    const added = await this.#until(CLUSTER_ADD_REPLICA, { nodeId, raftAddress, apiAddress });
    if (!added) return;
    const promoted = await this.#until(CLUSTER_PROMOTE_REPLICA, { nodeId, replacing: replaced?.id ?? 0 });
    if (promoted && replaced !== null) this.#retire(replaced);
  }

  async #remove(one: ManagerProcess): Promise<void> {
    if (await this.#until(CLUSTER_REMOVE_REPLICA, { nodeId: one.id })) this.#retire(one);
  }

  #retire(one: ManagerProcess): void {
    one.retired = true;
    this.#site.crash(one, { disk: "process" }, null);
  }

  async #until<Request, Response>(method: Method<Request, Response>, request: Request): Promise<boolean> {
    const endMs = this.#env.clock.nowMs() + GIVE_UP_MS;
    const { clusterEpoch } = this.#site;
    const isWanted = (): boolean => this.#site.clusterEpoch === clusterEpoch;
    while (this.#env.clock.nowMs() < endMs && isWanted()) {
      if (await this.#once(method, request)) return isWanted();
      await this.#pause(PAUSE_MS);
    }
    return false;
  }

  async #once<Request, Response>(method: Method<Request, Response>, request: Request): Promise<boolean> {
    const running = this.#site.managers.filter(({ ready, retired }) => ready && !retired);
    const asked = this.#site.leading() ?? running[this.#next++ % Math.max(1, running.length)];
    if (asked === undefined) return false;
    const channel = this.#env.network.connect(addressesOf(asked.id).apiAddress);
    try {
      await channel.call(method, request, { deadlineMs: CALL_MS });
      return true;
    } catch (caught) {
      const { code, message } = AnantaError.from(caught);
      this.#site.world.log.note(
        this.#site.world.nowMs,
        `administrator: ${method.path} ${JSON.stringify(request).slice(0, 100)}: ${code} ${message}`,
      );
      return false;
    } finally {
      channel.close();
    }
  }

  #task(work: () => Promise<void>): void {
    this.running++;
    work()
      .catch((caught: unknown) => {
        this.#site.violation ??= new Violation("no unexpected exception", `the administrator: ${String(caught)}`);
      })
      .finally(() => this.running--);
  }

  #pause(delayMs: number): Promise<void> {
    return new Promise((resolve) => {
      this.#env.clock.setTimer(delayMs, resolve);
    });
  }
}
