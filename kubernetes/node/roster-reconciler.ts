/**
 * Keeps the roster of one node up to date. It runs beside the node's agent, and needs only the API server. A pod is
 * listed when it is scheduled, which is before its network exists.
 *
 * (K1) Nothing is written before all kinds have been read. A partial view would stop holding selected pods.
 * (K2) While the API server is unreachable the last roster stays, so that connections of new pods are held.
 */
import { setMaxListeners } from "node:events";
import { isEqual } from "../../lib/core/equal.js";
import type { KubernetesApi } from "../api/api.js";
import { Reflector, runAll } from "../api/reflector.js";
import { type EgressSettings, EgressView } from "../egress/view.js";
import { type ControllerEnv, pause, persist } from "../pause.js";
import { gateType, type RawPod, readPod } from "../translate/pod.js";
import { type Roster, rosterOf } from "./roster.js";

export interface RosterOptions extends EgressSettings {
  /** Name of the node. */
  readonly node: string;
  /** Replaces the file atomically. */
  readonly write: (roster: Roster) => Promise<void>;
}

/** Minimum time in ms between two writes of the roster. The agent rewrites its rules for each. */
const GAP_MS = 20;

/** Resolves when the signal has ended it. */
export async function reconcileRoster(
  env: ControllerEnv,
  api: KubernetesApi,
  options: RosterOptions,
  signal: AbortSignal,
): Promise<void> {
  const { node, write, loadBalancerClass } = options;
  setMaxListeners(0, signal); // every watch and every pause listens to it
  let isDue = true;
  let wake = (): void => undefined;
  const changed = (): void => {
    isDue = true;
    wake();
  };
  const view = new EgressView(env, api, options, changed);
  const pods = new Reflector(env, api, {
    path: "/api/v1/pods",
    selectors: { fieldSelector: `spec.nodeName=${node}` },
    read: (raw: RawPod) => readPod(raw, gateType(loadBalancerClass)),
    changed,
  });

  let written: Roster | null = null;
  const update = async (): Promise<void> => {
    isDue = false;
    if (!view.knowsAddresses) return; // (K1)
    const roster = rosterOf(view.policy, pods.items.values(), view.podNetworksOf(node));
    if (isEqual(roster, written)) return;
    await write(roster);
    written = roster;
  };
  const follow = async (): Promise<void> => {
    while (!signal.aborted) {
      await persist(env, signal, "cannot write the roster", update);
      await pause(env.clock, GAP_MS, signal);
      if (!isDue && !signal.aborted) await new Promise<void>((resolve) => (wake = resolve));
    }
  };

  signal.addEventListener("abort", () => wake(), { once: true });
  let following = Promise.resolve();
  await runAll([view, pods], signal, () => void (following = follow())); // (K1), (K2)
  await following;
}
