/**
 * The pods of the cluster, with addresses that their kubelets have not reported yet. An agent finds a pod as soon as
 * its network exists. The kubelet reports the address only after all containers have started, so a `postStart` hook
 * that connects to the outside would deadlock. The Managers' DIPs are therefore polled while a selected pod lacks one.
 */
import { type ObjectClient, operator } from "../../lib/client/index.js";
import { familyOf, parseIpAddress } from "../../lib/core/address.js";
import { isEqual } from "../../lib/core/equal.js";
import { messageOf } from "../api/api.js";
import { type ControllerEnv, pause } from "../pause.js";
import type { PodListener, PodView } from "../reconcile/pod-view.js";
import type { Pod } from "../translate/pod.js";
import type { EgressView } from "./view.js";

/** Bounds of the time in ms between two listings of the DIPs. Within them, it is a tenth of the newest pod's wait. */
const GAP = { minMs: 100, maxMs: 5_000, ofWait: 0.1 };
/** The gap is at least this multiple of a listing's duration, which limits the load on large sites. */
const GAP_PER_LISTING = 10;

interface Waiting {
  /** The pod, with the addresses that its agent has found. */
  readonly pod: Pod;
  readonly sinceMs: number;
}

export class EarlyAddresses {
  readonly #env: ControllerEnv;
  readonly #view: EgressView;
  readonly #podView: PodView;
  /** Pods on a node whose status has no address, by UID. */
  readonly #waiting = new Map<string, Waiting>();
  readonly #listeners: PodListener[] = [];

  constructor(env: ControllerEnv, view: EgressView, podView: PodView) {
    this.#env = env;
    this.#view = view;
    this.#podView = podView;
    podView.subscribe((before, after) => {
      const known = before && this.#completed(before);
      const { pod, sinceMs = env.clock.nowMs() } = this.#waiting.get(after?.uid ?? "") ?? {};
      this.#waiting.delete(before?.uid ?? "");
      if (after !== null && after.node !== null && Object.keys(after.addresses).length === 0)
        this.#waiting.set(after.uid, { pod: { ...after, addresses: pod?.addresses ?? {} }, sinceMs });
      this.#notifyListeners(known, after && this.#completed(after));
    });
  }

  get pods(): readonly Pod[] {
    return [...this.#podView.pods.values()].map((pod) => this.#completed(pod));
  }

  subscribe(listener: PodListener): void {
    this.#listeners.push(listener);
  }

  /** Polls the Managers for DIPs until the signal aborts. */
  async run(client: ObjectClient, tenant: string, signal: AbortSignal): Promise<void> {
    const { clock, log } = this.#env;
    for (let listedMs = -Infinity; !signal.aborted;) {
      const startMs = clock.nowMs();
      if (startMs - listedMs > this.#gapMs()) {
        await this.#list(client, tenant).catch((caught: unknown) => {
          log.debug("cannot list the DIPs", { error: messageOf(caught) }); // the kubelets report them later
        });
        listedMs = clock.nowMs();
      }
      await pause(clock, Math.min(GAP.maxMs, Math.max(GAP.minMs, GAP_PER_LISTING * (listedMs - startMs))), signal);
    }
  }

  #completed(pod: Pod): Pod {
    return this.#waiting.get(pod.uid)?.pod ?? pod;
  }

  #notifyListeners(before: Pod | null, after: Pod | null): void {
    for (const listener of this.#listeners) listener(before, after);
  }

  /** Time in ms between listings. Found addresses are rechecked, because the kubelet may recreate a pod's network. */
  #gapMs(): number {
    let gapMs = Infinity;
    for (const { pod, sinceMs } of this.#waiting.values()) {
      const rules = this.#view.policy.rulesOf(pod) ?? [];
      if (rules.length > 0) gapMs = Math.min(gapMs, GAP.maxMs);
      if (rules.some(({ family }) => pod.addresses[family] === undefined))
        gapMs = Math.min(gapMs, GAP.ofWait * (this.#env.clock.nowMs() - sinceMs));
    }
    return gapMs;
  }

  async #list(client: ObjectClient, tenant: string): Promise<void> {
    const found = new Map<string, string[]>();
    let afterHostId = 0;
    do {
      const { response } = await client.read(operator.listDips, { tenant, afterHostId });
      for (const { dip } of response.dips)
        if (dip?.identity) found.set(dip.identity, [...(found.get(dip.identity) ?? []), dip.address]);
      afterHostId = response.lastHostId;
    } while (afterHostId > 0);
    const { policy } = this.#view;
    for (const [uid, { pod, sinceMs }] of this.#waiting) {
      // A pod may have several interfaces. A pod without an egress rule is not polled again, so it gets no address.
      const own = policy.rulesOf(pod)?.length ? (found.get(pod.identity) ?? []) : [];
      const all = own.flatMap((text) => parseIpAddress(text) ?? []);
      const isUnambiguous = policy.nodes !== null && new Set(all.map(familyOf)).size === all.length;
      const valid = all.filter((ip) => isUnambiguous || policy.isOnNode(pod.node, ip));
      const after = { ...pod, addresses: Object.fromEntries(valid.map((ip) => [familyOf(ip), ip])) };
      if (isEqual(pod.addresses, after.addresses)) continue;
      this.#waiting.set(uid, { pod: after, sinceMs });
      this.#notifyListeners(pod, after);
    }
  }
}
