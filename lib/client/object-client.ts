/** The objects that operators write: VIPs, backend pools, tenants and others. */
import { FEATURE_LEVEL_MAX } from "../core/feature-level.js";
import { AnantaError } from "../core/errors.js";
import type { ObjectKind } from "../objects/kinds.js";
import { ananta } from "../../proto/gen/wire.js";
import { Client, type CallOptions } from "./client.js";
import { operator } from "./methods.js";
import { watchObjects, type WatchListener, type WatchRequest } from "./watch.js";

/** One object with its name in `metadata`, and its spec in the field of its kind, such as `backendPool`. */
export type ApiObject = ananta.v1.Object.$Properties;
/** Protocols of a VIP's rules. */
export const { RuleProtocol } = ananta.v1;
export type { ObjectKind };

export interface ObjectName {
  readonly kind: ObjectKind;
  readonly name: string;
  /** Default "default". */
  readonly tenant?: string;
}

export interface Applied {
  /** Log index of the change. */
  readonly index: number;
  /** True: all live MUXes use it. False: some did not within the time limit. */
  readonly inForce: boolean;
  readonly outcomes: readonly ananta.v1.Outcome.$Properties[];
  readonly warnings: readonly string[];
}

export class ObjectClient extends Client {
  /** Writes all objects or none. Unchanged objects keep their generation. */
  async apply(objects: readonly ApiObject[], options: CallOptions = {}): Promise<Applied> {
    const request = { objects: [...objects], featureLevel: FEATURE_LEVEL_MAX };
    return (await this.change(operator.apply, request, options)).response;
  }

  /** Returns null when the object does not exist. */
  async get(name: ObjectName, options: CallOptions = {}): Promise<ApiObject | null> {
    try {
      return (await this.read(operator.get, { ref: name }, options)).response.object ?? null;
    } catch (caught) {
      if (AnantaError.from(caught).code === "NOT_FOUND") return null;
      throw caught;
    }
  }

  /** Returns all objects of a kind; of all tenants unless one is given. */
  async list(kind: ObjectKind, tenant = "", options: CallOptions = {}): Promise<readonly ApiObject[]> {
    const { pages } = await this.readPages(operator.list, { kind, tenant }, options);
    return pages.flatMap(({ objects }) => objects);
  }

  /** Deletes all objects or none. */
  async delete(names: readonly ObjectName[], options: CallOptions = {}): Promise<Applied> {
    const { response } = await this.change(operator.delete, { refs: [...names] }, options);
    return response;
  }

  /** Reports objects and then their changes, until `request.signal` ends it. */
  watch(request: WatchRequest, listener: WatchListener): Promise<void> {
    return watchObjects(this, request, listener);
  }
}
