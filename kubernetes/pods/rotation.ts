/** The progress of a CA rotation, and its last step. All state is in the API server, so a new keeper can continue. */
import type { Client } from "../../lib/client/client.js";
import { servers } from "../../lib/client/methods.js";
import { factsOf } from "../../lib/tls/ca.js";
import type { ControllerEnv } from "../pause.js";
import { COMPONENT, type Namespace } from "./namespace.js";
import { hasEnded, type Nodes, type OwnPod } from "./resources.js";
import { SIGNED_BY, type Trust, TRUST_MAP } from "./trust.js";

/** Delay in ms before the MUX key is rotated, so that MUXes and agents have reconnected and all get it at once. */
const RECONNECT_MS = 10_000;

export interface NodeProgress {
  readonly name: string;
  readonly isReady: boolean;
  /** Names of its pods that have no certificate of the CA. */
  readonly behind: readonly string[];
}

/** Returns one item for each node with pods that ask for certificates. */
export function progressOf(pin: string, pods: readonly OwnPod[], nodes: Nodes): readonly NodeProgress[] {
  const asking = pods.filter((pod) => !hasEnded(pod) && pod.metadata.labels?.[COMPONENT] !== "keeper");
  return [...nodes.values()].flatMap(({ name, isReady }) => {
    const own = asking.flatMap(({ spec, metadata }) => (spec.nodeName === name ? metadata : []));
    const behind = own.flatMap((pod) => (pod.annotations?.[SIGNED_BY] === pin ? [] : pod.name));
    return own.length === 0 ? [] : { name, isReady, behind };
  });
}

export interface KeptSite {
  readonly client: Pick<Client, "changeAgain">;
  readonly epoch: number;
  /** Requests a backup. The returned function tells whether it has been made. */
  readonly backUp: () => () => boolean;
}

/**
 * Replaces the key of the MUXes after each CA rotation. The keeper reaches only Managers with the new CA, and they send
 * the key to no peer with the old one. The step is complete once a backup has the key; before, a rebuild could undo it.
 */
export class MuxKeyRotation {
  readonly #env: ControllerEnv;
  readonly #namespace: Namespace;
  #seen = { pin: "", atMs: 0 };
  #rotated: { readonly pin: string; readonly epoch: number; readonly isSaved: () => boolean } | null = null;

  constructor(env: ControllerEnv, namespace: Namespace) {
    this.#env = env;
    this.#namespace = namespace;
  }

  async step({ ca, muxKeyOf }: Trust, { client, epoch, backUp }: KeptSite): Promise<void> {
    const { clock, log } = this.#env;
    const { pin } = factsOf(ca);
    if (this.#seen.pin !== pin) this.#seen = { pin, atMs: clock.nowMs() };
    if (muxKeyOf === pin || clock.nowMs() - this.#seen.atMs < RECONNECT_MS) return;
    if (this.#rotated?.pin !== pin || this.#rotated.epoch !== epoch) {
      await client.changeAgain(servers.rotateMuxKey, {});
      this.#rotated = { pin, epoch, isSaved: backUp() };
      log.info("rotated the key of the MUXes", { pin });
    } else if (this.#rotated.isSaved())
      await this.#namespace.patch("configmaps", TRUST_MAP, { data: { muxKeyOf: pin } });
  }
}
