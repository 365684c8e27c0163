/** The keeper's routine changes to the site: it applies the chart's AddressPools, and removes deleted nodes. */
import { type ObjectClient, operator } from "../../lib/client/index.js";
import { watchObjects } from "../../lib/client/watch.js";
import { AnantaError } from "../../lib/core/errors.js";
import { KINDS } from "../../lib/objects/kinds.js";
import type { Log } from "../../lib/runtime/env.js";
import { postEvent } from "../api/events.js";
import { type ControllerEnv, pause } from "../pause.js";
import { isRefusal } from "../reconcile/batches.js";
import { applyPools, type ChartPools } from "./chart-pools.js";
import { ADDRESSES_PROBLEM } from "./installation-problems.js";
import { type PodTemplate, referenceTo, WORKLOAD } from "./managers/manifests.js";
import { type Namespace, STATE_MAP } from "./namespace.js";

/** Gives the site the chart's AddressPools. `addresses` are those of the pool "kubernetes". */
export const prepareSite = (
  client: ObjectClient,
  addresses: readonly string[],
  pools: ChartPools = {},
): Promise<void> =>
  applyPools(client, addresses.length === 0 ? pools : { ...pools, kubernetes: { addresses: [...addresses] } });

const NOT_APPLIED = "the Managers do not have the AddressPools yet";

/** Applies the chart's pools once per cluster epoch. An invalid pool causes an Event, and blocks no other work. */
export class Preparation {
  /** The last epoch that has the pools. */
  epoch: number | null = null;
  /** Reason why the current epoch lacks the pools. */
  problem = NOT_APPLIED;
  readonly #env: ControllerEnv;
  readonly #namespace: Namespace;

  constructor(env: ControllerEnv, namespace: Namespace) {
    this.#env = env;
    this.#namespace = namespace;
  }

  async step(epoch: number | null, prepare: () => Promise<void>): Promise<void> {
    if (epoch === this.epoch) return;
    try {
      await prepare();
      await this.#namespace.setKey(STATE_MAP, ADDRESSES_PROBLEM, null);
      this.epoch = epoch;
      this.problem = NOT_APPLIED;
    } catch (caught) {
      const error = AnantaError.from(caught);
      if (isRefusal(error)) await this.#warn(`the Managers refuse the chart's addresses: ${error.message}`);
      throw caught;
    }
  }

  async #warn(message: string): Promise<void> {
    if (message === this.problem) return;
    const template = await this.#namespace.get<PodTemplate>("podtemplates", WORKLOAD);
    if (template === null) return;
    await this.#namespace.setKey(STATE_MAP, ADDRESSES_PROBLEM, message);
    this.problem = message;
    const { api, name: namespace } = this.#namespace;
    const event = { status: "False", reason: "AddressesRefused", message };
    await postEvent(this.#env, api, { ...referenceTo(template), namespace }, event);
  }
}

/** Removes the hosts and MUXes of deleted nodes. A stale host would block its address for a new node. */
export class FormerNodes {
  readonly #client: ObjectClient;
  readonly #log: Log;
  /** Names without a node in the last round. Removal takes two rounds: a new host may appear before its node. */
  #missing: ReadonlySet<string> = new Set();

  constructor(client: ObjectClient, log: Log) {
    this.#client = client;
    this.#log = log;
  }

  /** `nodes` are the names of all nodes, as their hosts have them. */
  async remove(nodes: ReadonlySet<string>): Promise<void> {
    const client = this.#client;
    const { hosts, muxes } = (await client.read(operator.clusterStatus, {})).response;
    const before = this.#missing;
    this.#missing = new Set([...hosts, ...muxes].map(({ name }) => name).filter((name) => !nodes.has(name)));
    const hasGone = (name: string): boolean => before.has(name) && this.#missing.has(name);
    for (const { name } of hosts.filter((host) => hasGone(host.name))) {
      await client.change(operator.fenceHost, { host: name, reason: "its node was deleted" });
      await client.change(operator.removeHost, { name });
      this.#log.info("removed the host of a deleted node", { host: name });
    }
    for (const { name } of muxes.filter((mux) => hasGone(mux.name) && mux.state !== "live"))
      await client.change(operator.removeMux, { name });
  }
}

const WATCH_AGAIN_MS = 2_000;

/** Calls `changed` whenever an object may have changed, until the signal ends it. */
export async function watchChanges(env: ControllerEnv, client: ObjectClient, signal: AbortSignal, changed: () => void) {
  const impatient = {
    clock: client.clock,
    endpoints: client.endpoints,
    channel: client.channel.bind(client),
    timeoutMs: 0,
  };
  const watch = async (kind: string): Promise<void> => {
    while (!signal.aborted) {
      // `impatient` makes a broken watch fail at once. Otherwise it would retry five times a second.
      await watchObjects(impatient, { kind, signal }, { event: ({ type }) => type !== "progress" && changed() }).catch(
        changed,
      );
      await pause(env.clock, WATCH_AGAIN_MS, signal);
    }
  };
  await Promise.all(KINDS.map(watch));
}
