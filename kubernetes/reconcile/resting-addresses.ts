/**
 * Addresses that Services have released, with their namespaces (P5 in `translate/placement`). A ConfigMap passes them
 * to the next active replica. Without permission for that ConfigMap, they are kept only in memory.
 */
import { z } from "zod";
import { FORBIDDEN, hasStatus } from "../api/api.js";
import { WriteQueue } from "../api/write-queue.js";
import { type ControllerEnv, persist } from "../pause.js";
import { type Namespace, STATE_MAP } from "../pods/namespace.js";

/** Maximum number of addresses to remember. Only small pools need them. */
const ADDRESSES_MAX = 1_024;

const stored = z.record(z.string(), z.string());

function nullIfForbidden(caught: unknown): null {
  if (hasStatus(caught, FORBIDDEN)) return null;
  throw caught;
}

export class RestingAddresses {
  readonly #env: ControllerEnv;
  readonly #namespace: Namespace;
  /** Key in the ConfigMap. Controllers of several classes may share a namespace. */
  readonly #key: string;
  readonly #signal: AbortSignal;
  readonly #queue: WriteQueue;
  /** Namespaces by address, the oldest first. */
  #namespaces = new Map<string, string>();

  constructor(env: ControllerEnv, namespace: Namespace, loadBalancerClass: string, signal: AbortSignal) {
    this.#env = env;
    this.#namespace = namespace;
    this.#key = `resting.${loadBalancerClass.replace("/", ".")}`;
    this.#signal = signal;
    this.#queue = new WriteQueue(env, "cannot store the resting addresses", signal);
  }

  /** Call it before the first pass. */
  async load(): Promise<void> {
    const read = () => this.#namespace.get("configmaps", STATE_MAP).catch(nullIfForbidden);
    const map = await persist(this.#env, this.#signal, "cannot read the resting addresses", read);
    try {
      this.#namespaces = new Map(Object.entries(stored.parse(JSON.parse(map?.data?.[this.#key] ?? "{}"))));
    } catch {
      this.#env.log.warn("the resting addresses are damaged, and are forgotten", { configMap: STATE_MAP });
    }
  }

  /** Returns the addresses that the namespace has released, the oldest first. They may still be in quarantine. */
  releasedBy(namespace: string): readonly string[] {
    return [...this.#namespaces].flatMap(([address, former]) => (former === namespace ? address : []));
  }

  released(address: string, namespace: string): void {
    const [oldest = ""] = this.#namespaces.set(address, namespace).keys();
    if (this.#namespaces.size > ADDRESSES_MAX) this.#namespaces.delete(oldest);
    this.#save();
  }

  taken(address: string): void {
    if (this.#namespaces.delete(address)) this.#save();
  }

  #save(): void {
    const text = (): string => JSON.stringify(Object.fromEntries(this.#namespaces));
    this.#queue.set(this.#key, () => this.#namespace.setKey(STATE_MAP, this.#key, text()).catch(nullIfForbidden));
  }
}
