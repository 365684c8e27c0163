/**
 * Names of the site's VIPs: "web.shop.ZONE" for the VIP "web" of the tenant "shop". VIPs of the tenant "default" also
 * have the short name "web.ZONE". Names of VIPs and tenants are always labels of DNS (state/objects.ts).
 */
import { addMember, deleteMember } from "../../lib/core/maps.js";
import type { AppliedBatch } from "../state/commands/results.js";
import type { AnyStoredObject } from "../state/objects.js";
import type { ObjectRef } from "../../lib/objects/kinds.js";
import type { StateMachine } from "../state/state-machine.js";
import { isVip } from "../state/vip-map.js";
import type { NameAnswer, NameSource } from "./name-source.js";

const DEFAULT_TENANT = "default";

export interface VipNamesOptions {
  readonly state: Pick<StateMachine, "object" | "objects">;
  /** Canonical name of the site's own zone. */
  readonly zone: string;
  readonly ttlSeconds: number;
}

export class VipNames implements NameSource {
  revision = 1;
  readonly #options: VipNamesOptions;
  /** Names of the VIPs by tenant. */
  readonly #tenants = new Map<string, Set<string>>();

  constructor(options: VipNamesOptions) {
    this.#options = options;
    this.restored();
  }

  /** Notes the changes of a log entry that was applied. */
  applied({ index, results }: Pick<AppliedBatch, "index" | "results">): void {
    // Copies of a request in one entry share their result.
    for (const result of new Set(results)) {
      if (!result.ok || result.index !== index) continue; // a stored answer: nothing changed now
      const { value } = result;
      if (value.kind !== "objects-applied" && value.kind !== "objects-deleted") continue;
      for (const { ref, change } of value.objects) {
        if (ref.kind !== "Vip" || change === "unchanged") continue;
        this.revision++;
        if (change === "created") addMember(this.#tenants, ref.tenant, ref.name);
        else if (change === "deleted") deleteMember(this.#tenants, ref.tenant, ref.name);
      }
    }
  }

  /** Reads the state again, after a snapshot has replaced it. */
  restored(): void {
    this.revision++;
    this.#tenants.clear();
    for (const object of this.#options.state.objects("Vip", null))
      if (isNamed(object)) addMember(this.#tenants, object.ref.tenant, object.ref.name);
  }

  hasNamesBelow(name: string): boolean {
    const suffix = `.${this.#options.zone}`;
    return name.endsWith(suffix) && this.#tenants.has(name.slice(0, -suffix.length));
  }

  find(name: string): NameAnswer | null {
    const { state, zone, ttlSeconds } = this.#options;
    if (!name.endsWith(`.${zone}`)) return null;
    const labels = name.slice(0, -zone.length - 1).split(".");
    const [vip = "", tenant = DEFAULT_TENANT] = labels;
    if (labels.length > 2) return null;
    const object = state.object({ kind: "Vip", tenant, name: vip });
    if (object === null || !isNamed(object) || !isVip(object)) return null;
    return { ttlSeconds, records: [{ address: object.spec.address }] };
  }

  *names(): Iterable<string> {
    for (const object of this.#options.state.objects("Vip", null))
      if (isNamed(object)) yield* this.#namesOf(object.ref);
  }

  *#namesOf({ tenant, name }: ObjectRef): Iterable<string> {
    yield `${name}.${tenant}.${this.#options.zone}`;
    if (tenant === DEFAULT_TENANT) yield `${name}.${this.#options.zone}`;
  }
}

/** True if the VIP has a DNS name. It loses the name when its deletion begins, before MUXes withdraw it. */
const isNamed = ({ deleting }: AnyStoredObject): boolean => !deleting;
