/**
 * The controller's objects in the site: a cache of their relevant fields, and all writes to them.
 *
 * (S1) An object without the owner's labels is never changed or deleted. Each write is conditional on the generation
 *      at which the labels were seen.
 * (S2) An object is sent only if it differs from what was last sent, or if somebody else has changed it since.
 * (S3) A pool or security group is deleted when no Vip of the owner names it.
 * (S4) If the Managers give a Vip the address of another cached Vip, they have lost that Vip, as in a rebuilt site. The
 *      new Vip is deleted, and the pass fails, so that the next pass gives all Services their addresses back.
 */
import {
  type ApiObject,
  type EditableObject,
  type ObjectClient,
  type ObjectName,
  operator,
  RuleProtocol,
} from "../../lib/client/index.js";
import { isEqual } from "../../lib/core/equal.js";
import { FEATURE_LEVEL_MAX, LEVEL_OF } from "../../lib/core/feature-level.js";
import type { Log } from "../../lib/runtime/env.js";
import { type AddressPools, readAddressPools } from "../translate/address-pools.js";
import type { Attempt } from "../translate/frontend.js";
import { groupIn, NAMESPACE_LABEL, type Owner, ownerSelector, owns, SHARING_LABEL } from "../translate/owner.js";
import type { VipAddress, Problem } from "../translate/placement.js";
import { sendInBatches } from "./batches.js";
import { MultiIndex } from "./multi-index.js";
import type { RestingAddresses } from "./resting-addresses.js";
import type { ShortPools } from "./short-pools.js";

const KINDS = ["Vip", "BackendPool", "SecurityGroup"] as const;
type Kind = (typeof KINDS)[number];

interface Stored {
  readonly kind: Kind;
  readonly name: string;
  readonly generation: number;
  readonly isOwned: boolean;
  /** JSON of the object as last sent. Null: this process has not sent it, or it has changed since. */
  readonly sent: string | null;
  /** Null for other kinds, and for Vips of others. */
  readonly vip: StoredVip | null;
}

export interface StoredVip extends VipAddress {
  readonly group: string;
  /** Null for the Vip of an EgressAddress. */
  readonly namespace: string | null;
  /** See `SHARING_LABEL`. */
  readonly sharingId: string | null;
  /** Ports of its rules, such as "TCP 80". */
  readonly ports: readonly string[];
  /** True if all live MUXes use it. */
  readonly isInForce: boolean;
  /** Reason why clients cannot reach it, such as a missing BGP session; null: none is known. */
  readonly networkProblem: Problem | null;
  /** Keys of the pools and security groups that it names. */
  readonly uses: readonly string[];
}

/** A quarter of the Managers' limits for one request, because they apply it in one event-loop turn. */
const REQUEST_OBJECTS_MAX = 250;
const REQUEST_BYTES_MAX = 500_000;

const kindOf = ({ vip, backendPool }: ApiObject): Kind => (vip ? "Vip" : backendPool ? "BackendPool" : "SecurityGroup");
const keyOf = (kind: Kind, name: string): string => `${kind}/${name}`;
const keyOfObject = (object: ApiObject): string => keyOf(kindOf(object), object.metadata?.name ?? "");

/** Returns the reason why clients cannot reach a Vip even if the MUXes have it, or null. */
function networkProblemOf({ status }: EditableObject): Problem | null {
  const conditions = status?.conditions ?? [];
  // Managers of release 0.4.0 name a missing session with a pool's routers only in the message of CannotAnnounce.
  const lacksSession = conditions.some(
    ({ reason, message }) => reason === "NoBgpSession" || message.includes("has no BGP session for it with "),
  );
  for (const { reason, message } of conditions) {
    if (["CannotAnnounce", "NoBgpSession"].includes(reason)) return { reason, message, lacksSession };
    if (reason === "NoReturnPath") return { reason, message };
    if (reason === "MuxesDrained") return { reason: "CannotAnnounce", message };
    // The Vip's own message counts the seconds, and each change would be an Event.
    if (reason === "Withdrawn")
      return { reason: "CannotAnnounce", message: "its address is withdrawn; ananta status says why" };
  }
  return null;
}

/** Components that are notified of the objects in the site. */
interface Listeners {
  readonly shortPools: ShortPools;
  readonly resting: RestingAddresses;
}

export class SiteView {
  readonly #client: ObjectClient;
  readonly #owner: Owner;
  readonly #shortPools: ShortPools;
  readonly #resting: RestingAddresses;
  readonly #log: Log;
  readonly #signal: AbortSignal;
  readonly #stored = new Map<string, Stored>();
  readonly #vipsByGroup = new MultiIndex<StoredVip>();
  readonly #texts = new WeakMap<ApiObject, string>();
  /** The running listing, and the keys written since it began, for which its result may be stale. */
  #listing: { readonly done: Promise<readonly string[]>; readonly written: Set<string> } | null = null;
  readonly #vipsByAddress = new MultiIndex<StoredVip>();
  #mayHaveUnused = false;
  /** Feature level of the site; 0: not read yet. */
  #level = 0;

  /** Nothing is written after `signal` aborts. */
  constructor(client: ObjectClient, owner: Owner, { shortPools, resting }: Listeners, log: Log, signal: AbortSignal) {
    this.#client = client;
    this.#owner = owner;
    this.#shortPools = shortPools;
    this.#resting = resting;
    this.#log = log;
    this.#signal = signal;
  }

  vipsOf(group: string): readonly StoredVip[] {
    return this.#vipsByGroup.get(group);
  }

  vipNamed(name: string): StoredVip | undefined {
    return this.#stored.get(keyOf("Vip", name))?.vip ?? undefined;
  }

  vipAt(address: string): StoredVip | undefined {
    return this.#vipsByAddress.get(address)[0];
  }

  /** True if the site's feature level lets Vips refuse closed ports. */
  get refusesPorts(): boolean {
    return this.#level >= LEVEL_OF.vipAnswers;
  }

  get hasStickyClients(): boolean {
    return this.#level >= LEVEL_OF.stickyClients;
  }

  /** Calls `changed` when a Vip is deleted, or its network problem differs from the cache. Ends with the signal. */
  async watchNetworks(changed: () => void): Promise<void> {
    const request = {
      kind: "Vip",
      tenant: this.#owner.tenant,
      selector: ownerSelector(this.#owner),
      signal: this.#signal,
    };
    await this.#client.watch(request, {
      event: ({ type, object }) => {
        const known = object && this.#stored.get(keyOfObject(object))?.vip?.networkProblem;
        if (object && type === "deleted" && this.#stored.has(keyOfObject(object))) changed();
        if (object && !isEqual(known ?? null, networkProblemOf(object))) changed();
      },
    });
  }

  /** Reads the AddressPools as they are now. */
  async addressPools(): Promise<AddressPools> {
    const all = readAddressPools(await this.#client.list("AddressPool"), this.#owner.tenant);
    return { all, isComplete: all.length > 0 || this.#level >= LEVEL_OF.poolNamespaces };
  }

  /** Reads all objects again, while writes go on. Returns the groups whose objects were not as expected. */
  refresh(): Promise<readonly string[]> {
    const written = new Set<string>();
    this.#listing ??= { written, done: this.#list(written).finally(() => (this.#listing = null)) };
    return this.#listing.done;
  }

  /** Returns the reasons of the attempts that were refused. */
  async apply(attempts: readonly Attempt[]): Promise<ReadonlyMap<Attempt, string>> {
    const refused = new Map<Attempt, string>();
    for (const attempt of attempts) {
      const foreign = attempt.objects.map(keyOfObject).find((key) => this.#stored.get(key)?.isOwned === false); // (S1)
      if (foreign !== undefined) refused.set(attempt, `${foreign} exists, and lacks the labels of this cluster`);
    }
    const isChanged = (object: ApiObject) => this.#stored.get(keyOfObject(object))?.sent !== this.#textOf(object);
    // The Managers refuse the later of two Vips with one address in a request, so the stored Vip must come first.
    const isNew = ({ vipName }: Attempt): number => Number(this.vipNamed(vipName) === undefined);
    const others = await sendInBatches(
      attempts.filter((attempt) => !refused.has(attempt)).sort((a, b) => isNew(a) - isNew(b)),
      {
        partsOf: ({ objects }) => objects.filter(isChanged), // (S2)
        shareOf: (object) => Math.max(1 / REQUEST_OBJECTS_MAX, this.#textOf(object).length / REQUEST_BYTES_MAX),
        send: (objects) => this.#send(objects),
      },
    );
    return new Map([...refused, ...others]);
  }

  /** Returns the names of the Vips that could not be deleted. */
  deleteVips(names: readonly string[]): Promise<ReadonlySet<string>> {
    return this.#delete(names.flatMap((name) => this.#stored.get(keyOf("Vip", name)) ?? []));
  }

  /** (S3) O(all objects), but only after a listing, or after a Vip has stopped using an object. */
  async deleteUnused(): Promise<void> {
    if (!this.#mayHaveUnused) return;
    this.#mayHaveUnused = false;
    const all = [...this.#stored.values()];
    const used = new Set(all.flatMap(({ vip }) => vip?.uses ?? []));
    await this.#delete(
      all.filter(({ kind, name, isOwned }) => isOwned && kind !== "Vip" && !used.has(keyOf(kind, name))),
    );
  }

  async #list(written: ReadonlySet<string>): Promise<readonly string[]> {
    const level = this.#level < FEATURE_LEVEL_MAX ? await this.#featureLevel() : this.#level;
    const isRaised = level > this.#level;
    const found = new Map<string, Stored>();
    for (const kind of KINDS) {
      for (const object of await this.#client.list(kind, this.#owner.tenant)) {
        const isInForce = object.status?.conditions.find(({ type }) => type === "Ready")?.status === true;
        if (object.status?.phase === "Deleting") continue;
        if (kind === "BackendPool" && owns(this.#owner, object)) this.#shortPools.note(object);
        found.set(
          keyOfObject(object),
          this.#storedOf(object, null, { isInForce, networkProblem: networkProblemOf(object) }),
        );
      }
    }
    const changed = new Set<string>();
    const groups: string[] = [];
    for (const key of new Set([...this.#stored.keys(), ...found.keys()])) {
      if (written.has(key)) continue;
      const [before, after] = [this.#stored.get(key), found.get(key)];
      const isSame = before?.generation === after?.generation && before?.vip?.address === after?.vip?.address;
      if (!isSame) changed.add(key);
      if (
        !isSame ||
        before?.vip?.group !== after?.vip?.group ||
        before?.vip?.isInForce !== after?.vip?.isInForce ||
        !isEqual(before?.vip?.networkProblem, after?.vip?.networkProblem)
      )
        groups.push(...[before, after].flatMap((stored) => stored?.vip?.group ?? []));
      this.#put(key, after === undefined ? null : { ...after, sent: isSame ? (before?.sent ?? null) : null });
    }
    for (const { vip } of this.#stored.values())
      if (vip && (isRaised || vip.uses.some((key) => changed.has(key)))) groups.push(vip.group);
    this.#level = level;
    this.#mayHaveUnused = true;
    return groups;
  }

  async #featureLevel(): Promise<number> {
    return (await this.#client.read(operator.clusterStatus, {})).response.featureLevel;
  }

  async #send(objects: readonly ApiObject[]): Promise<void> {
    this.#signal.throwIfAborted();
    const { outcomes, addresses, inForce } = await this.#client.apply(
      objects.map((object) => {
        const generation = this.#stored.get(keyOfObject(object))?.generation ?? 0;
        return { ...object, metadata: { ...object.metadata, generation } };
      }),
    );
    const addressOf = new Map(addresses.map(({ name, address }) => [name, address]));
    const outcomeOf = new Map(outcomes.map((outcome) => [keyOf(outcome.kind as Kind, outcome.name), outcome]));
    const created = addresses.filter(({ name }) => outcomeOf.get(keyOf("Vip", name))?.change === "created");
    const areNewAnnounced = await this.#areAnnounced(created);
    for (const sent of objects) {
      const key = keyOfObject(sent);
      const { name = "", generation = 0, change = "" } = outcomeOf.get(key) ?? {};
      // Cache the Vip with the address that the Managers chose: later passes name it, and must compare as equal.
      const object = sent.vip ? { ...sent, vip: { ...sent.vip, address: addressOf.get(name) ?? "" } } : sent;
      const before = this.#stored.get(key)?.vip;
      // `inForce` is false if any object of the request is late, which does not concern the unchanged ones.
      const wasInForce = change === "unchanged" && before?.isInForce === true;
      const isInForce = wasInForce || (inForce && (areNewAnnounced || change !== "created"));
      const state = { isInForce, networkProblem: before?.networkProblem ?? null };
      this.#wrote(key, { ...this.#storedOf(object, this.#textOf(object), state), generation });
      if (change !== "unchanged") this.#log.info(`object ${change}`, { object: key, address: object.vip?.address });
    }
    const doubles = addresses.filter(({ address }) => this.#vipsByAddress.get(address).length > 1); // (S4)
    if (doubles.length === 0) return;
    await this.deleteVips(doubles.map(({ name }) => name));
    throw new Error("the site has lost Vips of this cluster");
  }

  /** A write returns no conditions, so this reads one new Vip per family. If false, all wait for the next listing. */
  async #areAnnounced(vips: readonly { readonly name: string; readonly address: string }[]): Promise<boolean> {
    const names = new Map(vips.map(({ name, address }) => [address.includes(":"), name])).values();
    const { tenant } = this.#owner;
    const read = [...names].map((name) => this.#client.get({ kind: "Vip", tenant, name }).catch(() => null));
    return (await Promise.all(read)).every((vip) => vip !== null && networkProblemOf(vip) === null);
  }

  async #delete(objects: readonly Stored[]): Promise<ReadonlySet<string>> {
    const refused = await sendInBatches(objects, {
      partsOf: (object) => [object],
      shareOf: () => 1 / REQUEST_OBJECTS_MAX,
      send: async (batch) => {
        this.#signal.throwIfAborted();
        const { tenant } = this.#owner;
        await this.#client.delete(
          batch.map(({ kind, name, generation }): ObjectName & { generation: number } => ({
            kind,
            tenant,
            name,
            generation,
          })),
        );
        for (const { kind, name, vip } of batch) {
          if (vip?.namespace) this.#resting.released(vip.address, vip.namespace);
          this.#wrote(keyOf(kind, name), null);
          this.#log.info("object deleted", { object: keyOf(kind, name) });
        }
      },
    });
    for (const [{ kind, name }, reason] of refused)
      this.#log.warn("cannot delete an object", { object: keyOf(kind, name), reason });
    return new Set([...refused.keys()].map(({ name }) => name));
  }

  #wrote(key: string, stored: Stored | null): void {
    const used = this.#stored.get(key)?.vip?.uses ?? [];
    const uses = new Set(stored?.vip?.uses);
    if (used.some((other) => !uses.has(other))) this.#mayHaveUnused = true;
    this.#listing?.written.add(key);
    this.#put(key, stored);
  }

  #put(key: string, stored: Stored | null): void {
    this.#vipsByGroup.replace(this.#stored.get(key)?.vip ?? null, stored?.vip ?? null, ({ group }) => group);
    this.#vipsByAddress.replace(this.#stored.get(key)?.vip ?? null, stored?.vip ?? null, ({ address }) => address);
    if (stored?.vip) this.#resting.taken(stored.vip.address);
    if (stored === null) this.#stored.delete(key);
    else this.#stored.set(key, stored);
  }

  #storedOf(
    object: EditableObject | ApiObject,
    sent: string | null,
    state: Pick<StoredVip, "isInForce" | "networkProblem">,
  ): Stored {
    const { metadata, vip: spec } = object;
    const name = metadata?.name ?? "";
    const isOwned = owns(this.#owner, object);
    const stored = { kind: kindOf(object), name, generation: metadata?.generation ?? 0, isOwned, sent };
    if (!spec || !isOwned) return { ...stored, vip: null };
    const pools = [...(spec.rules ?? []).map(({ pool }) => pool ?? ""), ...(spec.outbound?.pools ?? [])];
    const uses = [
      ...new Set(pools.map((pool) => keyOf("BackendPool", pool))),
      ...(spec.securityGroups ?? []).map((group) => keyOf("SecurityGroup", group)),
    ];
    const vipAddress = { name, address: spec.address ?? "", addressPool: spec.addressPool ?? "" };
    return {
      ...stored,
      vip: {
        ...vipAddress,
        group: groupIn(this.#owner, object) ?? "",
        namespace: metadata?.labels?.[NAMESPACE_LABEL] ?? null,
        sharingId: metadata?.labels?.[SHARING_LABEL] ?? null,
        ports: (spec.rules ?? []).map(
          ({ protocol, port }) => `${protocol === RuleProtocol.RULE_PROTOCOL_UDP ? "UDP" : "TCP"} ${port ?? 0}`,
        ),
        ...state,
        uses,
      },
    };
  }

  /** Returns the object as JSON. It is cached, because the pool of all nodes is in thousands of attempts. */
  #textOf(object: ApiObject): string {
    return this.#texts.getOrInsertComputed(object, () => JSON.stringify(object));
  }
}
