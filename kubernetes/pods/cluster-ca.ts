/**
 * The CA of a site inside the cluster. Its Secret never changes: a rotation deletes it, and the keeper makes the next.
 *
 * (A1) The Secret, the ConfigMap and the backup all have the site's id, so the id survives the loss of any two.
 * (A2) The generation only grows. A former Secret that comes back, as from a backup, is replaced.
 * (A3) A certificate is signed only after its CA and its node are published in the ConfigMap.
 */
import { isEqual } from "../../lib/core/equal.js";
import type { Identity } from "../../lib/core/identity.js";
import { factsOf, makeCa, signWith } from "../../lib/tls/ca.js";
import type { Issued } from "../../lib/tls/issue.js";
import { messageOf } from "../api/api.js";
import { Reflector, type Resource, runAll } from "../api/reflector.js";
import type { ControllerEnv } from "../pause.js";
import { TRUST_DOMAIN } from "./identities.js";
import { newestBackup } from "./managers/backups.js";
import type { Namespace } from "./namespace.js";
import type { Nodes } from "./resources.js";
import { Rounds } from "./rounds.js";
import { readOrMakeSecret } from "./secrets.js";
import { markOf, readTrust, type Trust, TRUST_MAP } from "./trust.js";

export const CA_SECRET = "ananta-authority";
const ROUND_MS = 60_000;

export interface ClusterCaOptions {
  readonly namespace: Namespace;
  readonly certificateSeconds: number;
  readonly nodes: Nodes;
}

export class ClusterCa {
  /** Reason why the CA and the nodes are not published; null: the last round has published them. */
  problem: string | null = null;
  readonly #env: ControllerEnv;
  readonly #options: ClusterCaOptions;
  readonly #rounds = new Rounds();
  #published: { readonly own: Issued; readonly trust: Trust } | null = null;

  constructor(env: ControllerEnv, options: ClusterCaOptions) {
    this.#env = env;
    this.#options = options;
  }

  /** The CA and nodes as published in the ConfigMap; null before the first publication. */
  get trust(): Trust | null {
    return this.#published?.trust ?? null;
  }

  nodesChanged(): void {
    this.#rounds.wake();
  }

  /** Reconciles the Secret and the ConfigMap until the signal aborts. Start it after all nodes have been listed. */
  async run(signal: AbortSignal, published: () => void): Promise<void> {
    const { namespace } = this.#options;
    const follow = { read: ({ metadata }: Resource) => metadata.resourceVersion, changed: this.#rounds.wake };
    const sources = [namespace.only("secrets", CA_SECRET), namespace.only("configmaps", TRUST_MAP)];
    const reflectors = sources.map((source) => new Reflector(this.#env, namespace.api, { ...source, ...follow }));
    void runAll(reflectors, signal, () => undefined);
    await this.#rounds.run(this.#env, signal, "cannot publish the CA", async () => {
      const pauseMs = await this.#publish().catch((caught: unknown) => {
        this.problem = `cannot publish the CA: ${messageOf(caught)}`;
        throw caught;
      });
      this.problem = null;
      if (this.#published !== null) published();
      return pauseMs;
    });
  }

  /** `publicKey` is a SubjectPublicKeyInfo in DER. Deleting the node `nodeUid` revokes the certificate. */
  async issue(identity: Identity, publicKey: Uint8Array, nodeUid?: string) {
    const locality = nodeUid === undefined ? undefined : markOf(nodeUid);
    if (this.#published === null || !this.#published.trust.nodes.includes(locality ?? ""))
      throw new Error("the CA or the node is not published yet"); // (A3)
    const { own } = this.#published;
    const life = { nowMs: this.#env.clock.wallMs(), lifeSeconds: this.#options.certificateSeconds };
    return { certificate: await signWith(own, identity, { publicKey, locality, ...life }), ca: own.certificate };
  }

  async #publish(): Promise<number> {
    const { namespace, nodes } = this.#options;
    const map = await namespace.get("configmaps", TRUST_MAP);
    const before = readTrust(map?.data) ?? this.trust;
    const former = before === null ? null : factsOf(before.ca);
    const knownId = before?.clusterId ?? (await newestBackup(namespace))?.clusterId; // (A1)
    const { secret, values: own } = await readOrMakeSecret(namespace, CA_SECRET, async () => ({
      ...(await makeCa(TRUST_DOMAIN, this.#env.clock.wallMs(), (former?.generation ?? 0) + 1)),
      ...(knownId === undefined ? {} : { clusterId: knownId }),
    }));
    const { pin, generation } = factsOf(own.certificate);
    if (generation < (former?.generation ?? 0)) return namespace.delete("secrets", secret).then(() => 0); // (A2)
    const clusterId = knownId ?? own.clusterId ?? pin;
    const marks = [...nodes.values()].map(({ uid }) => markOf(uid)).sort();
    const trust = { clusterId, ca: own.certificate, nodes: marks.join(" "), muxKeyOf: before?.muxKeyOf ?? clusterId };
    if (!isEqual(trust, readTrust(map?.data))) await namespace.writeMap(TRUST_MAP, map, trust);
    if (pin !== former?.pin) this.#env.log.info("published a CA", { pin, generation });
    this.#published = { own, trust };
    return ROUND_MS;
  }
}
