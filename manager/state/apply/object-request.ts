/** Objects of one request, indexed by name and address, together with the stored ones, for the checks. */
import type { IpAddress } from "../../../lib/core/brands.js";
import type { ErrorCode } from "../../../lib/core/errors.js";
import { type ApplyObject, objectKey, type ObjectRef } from "../../../lib/objects/kinds.js";
import { isEqual } from "../../../lib/core/equal.js";
import type { AnyStoredObject } from "../objects.js";
import type { State } from "../state.js";
import type { Problems } from "./problems.js";

export interface CheckedObject {
  /** Index in the request. */
  readonly at: number;
  readonly request: ApplyObject;
  /** Object that is stored under this name now, or null. */
  readonly before: AnyStoredObject | null;
  /** False when spec and labels equal the stored ones. */
  readonly isChanged: boolean;
}

/** Text such as "VIP default/web". */
export const displayName = ({ kind, tenant, name }: ObjectRef): string =>
  kind === "Tenant" ? `Tenant ${name}` : `${kind === "Vip" ? "VIP" : kind} ${tenant}/${name}`;

export const isInteger = (value: number, min: number, max: number): boolean =>
  Number.isInteger(value) && value >= min && value <= max;

export class ObjectRequest {
  readonly state: State;
  readonly #problems: Problems;
  readonly checked: readonly CheckedObject[];
  readonly requested = new Map<string, CheckedObject>();
  /** VIPs of the request by address. */
  readonly addresses = new Map<IpAddress, CheckedObject>();

  constructor(state: State, objects: readonly ApplyObject[], problems: Problems) {
    this.state = state;
    this.#problems = problems;
    this.checked = objects.map((request, at) => {
      const before = state.objects.get(request.ref);
      const isChanged =
        before === null || !isEqual(before.spec, request.object.spec) || !isEqual(before.labels, request.labels);
      return { at, request, before, isChanged };
    });
    for (const object of this.checked) this.#indexObject(object);
  }

  /**
   * All objects, unchanged ones first. Checks of changed objects against the others then have the same result in any
   * order of the request.
   */
  unchangedFirst(): readonly CheckedObject[] {
    const objects = [...this.requested.values()];
    return [...objects.filter(({ isChanged }) => !isChanged), ...objects.filter(({ isChanged }) => isChanged)];
  }

  add(object: CheckedObject, code: ErrorCode, path: string, what: string): void {
    this.#problems.add({ object: object.at, path, code, message: `${displayName(object.request.ref)}: ${what}` });
  }

  #indexObject(object: CheckedObject): void {
    const { ref, object: wanted } = object.request;
    if (wanted.kind !== ref.kind) this.add(object, "INVALID_ARGUMENT", "kind", `the spec is that of a ${wanted.kind}`);
    const key = objectKey(ref);
    const twin = this.requested.get(key);
    if (twin !== undefined) {
      this.add(
        object,
        "INVALID_ARGUMENT",
        "metadata.name",
        `named twice in one request, as objects ${twin.at} and ${object.at}`,
      );
      return;
    }
    this.requested.set(key, object);
    if (wanted.kind === "Vip" && !this.addresses.has(wanted.spec.address))
      this.addresses.set(wanted.spec.address, object);
  }
}
