/** The objects that operators write: VIPs, backend pools, tenants and others. */
import { FEATURE_LEVEL_MAX } from "../core/feature-level.js";
import { nullIf } from "../core/errors.js";
import type { ObjectKind } from "../objects/kinds.js";
import { selectorOf } from "../objects/label-selector.js";
import { ananta } from "../../proto/gen/wire.js";
import type { Method } from "../runtime/env.js";
import { Client, type CallOptions } from "./client.js";
import { operator } from "./methods.js";
import { watchObjects, type Listener, type WatchRequest } from "./watch.js";

/** One object with its name in `metadata`, and its spec in the field of its kind, such as `backendPool`. */
export type ApiObject = ananta.v1.Object.$Properties;
/** An object as the Managers return it, for reading: scalars and lists are present at every depth. */
export type DecodedObject = ananta.v1.Object;
/** A returned object that a program may edit and apply again: its status is decoded, its other fields are optional. */
export type EditableObject = Omit<ApiObject, "status"> & Pick<DecodedObject, "status">;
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
  /** True: all live MUXes have applied the change. False: some did not within the time limit. */
  readonly inForce: boolean;
  readonly outcomes: readonly ananta.v1.Outcome[];
  readonly warnings: readonly string[];
}

interface Addresses {
  /** Addresses of the Vips among the objects, also those that the Managers have chosen. */
  readonly addresses: readonly ananta.v1.VipAddress[];
}

type WithObject<Message> = Omit<Message, "object"> & { object?: EditableObject | null };

export type WatchListener = Listener<WithObject<ananta.v1.WatchEvent>>;

/** The methods of the operator's service, with editable objects in their responses. */
export interface ObjectMethods extends Omit<typeof operator, "get" | "list" | "watch"> {
  readonly get: Method<ananta.v1.GetRequest.$Properties, WithObject<ananta.v1.GetResponse>>;
  readonly list: Method<
    ananta.v1.ListRequest.$Properties,
    Omit<ananta.v1.ListResponse, "objects"> & { objects: EditableObject[] }
  >;
  readonly watch: Method<ananta.v1.WatchRequest.$Properties, WithObject<ananta.v1.WatchEvent>>;
}

export class ObjectClient extends Client {
  /** Writes all objects or none. Unchanged objects keep their generation. */
  async apply(objects: readonly ApiObject[], options: CallOptions = {}): Promise<Applied & Addresses> {
    const request = { objects: [...objects], featureLevel: FEATURE_LEVEL_MAX };
    return (await this.change(operator.apply, request, options)).response;
  }

  /** Returns null when the object does not exist. */
  async get(name: ObjectName, options: CallOptions = {}): Promise<EditableObject | null> {
    const answer = await this.read(operator.get, { ref: name }, options).catch(nullIf("NOT_FOUND"));
    return answer?.response.object ?? null;
  }

  /** Returns all objects of a kind; of all tenants unless one is given. `selector`: such as "app=web,!old". */
  async list(
    kind: ObjectKind,
    tenant = "",
    { selector = "", ...options }: CallOptions & { readonly selector?: string } = {},
  ): Promise<readonly EditableObject[]> {
    const selects = selectorOf(selector); // older Managers ignore the field
    const { pages } = await this.readPages(operator.list, { kind, tenant, selector }, options);
    return pages.flatMap(({ objects }) => objects.filter(({ metadata }) => selects(metadata?.labels ?? {})));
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
