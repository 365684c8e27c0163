/**
 * Completes a rotation of the CA, and ends the connections of revoked credentials. Every replica acts on its own state:
 *
 *     rotation applied --> unseal the key, renew own certificates --> end connections of the former CA
 *                      --> note which servers have fetched certificates --> the leader replaces the key of the MUXes
 */
import { AnantaError } from "../../lib/core/errors.js";
import type { Timer } from "../../lib/runtime/env.js";
import type { ReplicaView } from "../replica-view.js";
import type { ServerChange } from "../state/servers/server-changes.js";
import { commitServerChange, CUT_OFF_MS } from "./server-watch.js";
import type { SiteCa } from "./site-ca.js";

export const newMuxKey = ({ env }: ReplicaView): string => Buffer.from(env.entropy(16)).toString("hex");

interface Hooks {
  readonly isLeading: () => boolean;
  /** Closes the connections of clients whose credentials are no longer accepted. */
  readonly disconnect: () => void;
}

export class KeyWatch {
  readonly #replica: ReplicaView;
  readonly #ca: SiteCa;
  readonly #hooks: Hooks;
  /** CA generation by public key of the servers that got certificates here, until the log records it. */
  readonly #served = new Map<string, number>();
  #switched = { generation: 1, atMs: 0 };
  #switching: Promise<void> | null = null;
  /** CA generation and ids of revoked or expired credentials. When it changes, refused clients are disconnected. */
  #refusals = "";
  #timer: Timer | null = null;
  #isBusy = false;
  /** Last problem that was logged. */
  #problem = "";

  constructor(replica: ReplicaView, ca: SiteCa, hooks: Hooks) {
    this.#replica = replica;
    this.#ca = ca;
    this.#hooks = hooks;
  }

  start(): void {
    this.#timer = this.#replica.ticker.add(() => void this.#check());
  }

  stop(): void {
    this.#timer?.cancel();
  }

  /** Resolves when this Manager has switched to the CA generation in its replicated state. */
  async follow(): Promise<void> {
    while (this.#switched.generation < this.#replica.state.servers.generation)
      await (this.#switching ??= this.#switch().finally(() => (this.#switching = null)));
  }

  served(publicKey: string, generation: number): void {
    this.#served.set(publicKey, generation);
  }

  async #switch(): Promise<void> {
    const { env, state } = this.#replica;
    const { generation, rotation } = state.servers;
    const { publicKey } = this.#ca.own;
    const own = rotation?.sealedKeys.find((one) => one.publicKey === publicKey);
    // No key is sealed for a Manager that joined after the CA's rotation: it got the new key when it joined.
    if (own !== undefined) await this.#ca.switchTo(own.sealed);
    this.served(publicKey, this.#ca.generation);
    this.#switched = { generation, atMs: env.clock.nowMs() };
  }

  async #check(): Promise<void> {
    this.#cutOff();
    if (this.#isBusy || this.#replica.state.servers.rotation === null) return;
    this.#isBusy = true;
    try {
      await this.follow();
      const change = this.#nextChange();
      if (change !== null) await commitServerChange(this.#replica, change);
      this.#problem = "";
    } catch (caught) {
      const problem = AnantaError.from(caught).message;
      if (problem !== this.#problem) this.#replica.env.log.warn("the rotation of the CA must wait", { problem });
      this.#problem = problem;
    }
    this.#isBusy = false;
  }

  #cutOff(): void {
    const { env, state } = this.#replica;
    const nowMs = env.clock.wallMs();
    const ended = state.servers.credentials().filter((one) => one.isRevoked || one.expiresAtMs <= nowMs);
    const refusals = [state.servers.generation, ...ended.map(({ id }) => id)].join();
    if (refusals !== this.#refusals) this.#hooks.disconnect();
    this.#refusals = refusals;
  }

  #nextChange(): ServerChange | null {
    const { env, state } = this.#replica;
    const { generation, rotation } = state.servers;
    for (const [publicKey, served] of this.#served) {
      const server = state.servers.withKey(publicKey);
      if (served < generation || server === null || !state.servers.hasFormerAuthority(server))
        this.#served.delete(publicKey);
    }
    if (this.#served.size > 0) return { kind: "follow-authority", publicKeys: [...this.#served.keys()], generation };
    // Until the former CA's connections have ended, a forged MUX may be connected and would receive the new key.
    const isCutOff = env.clock.nowMs() - this.#switched.atMs >= CUT_OFF_MS;
    if (rotation?.hasFormerMuxKey !== true || !isCutOff || !this.#hooks.isLeading()) return null;
    return { kind: "rotate-mux-key", muxKey: newMuxKey(this.#replica), completes: generation };
  }
}
