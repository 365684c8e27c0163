/**
 * Converts items of a projection to messages (proto/ananta/v1/projection.proto) and back: a replica encodes, a MUX or
 * Host Agent decodes. Decoding checks every field; an invalid one ends the stream.
 */
import { parseIpAddress } from "../../core/address.js";
import type { DipId, HostId, IpAddress, LogIndex, MuxId, PoolId, VipId } from "../../core/brands.js";
import { AnantaError } from "../../core/errors.js";
import { given } from "../../core/present.js";
import type { Distribution } from "../../dataplane/flow-hash.js";
import type { ActiveMember, Dispatch, PortProtocol } from "../../dataplane/mux-items.js";
import type { ProjectionStep } from "../../dataplane/projection-receiver.js";
import type { ananta } from "../../../proto/gen/wire.js";
import type { SecurityRuleItem } from "../../dataplane/security-rule.js";

export type WireUpdate = ananta.v1.ProjectionUpdate.$Properties;

export interface ItemCodec<Item> {
  /** Key of the item in its projection. */
  readonly key: (item: Item) => string;
  /** Returns the update with these items added. */
  readonly encode: (update: WireUpdate, items: readonly Item[]) => WireUpdate;
  /** Throws INVALID_ARGUMENT when an item violates the schema. */
  readonly decode: (update: ananta.v1.ProjectionUpdate) => ProjectionStep<Item>;
}

export const decodeStep = <Item>(
  update: ananta.v1.ProjectionUpdate,
  upserts: readonly Item[],
): ProjectionStep<Item> => ({
  clusterEpoch: update.clusterEpoch,
  index: update.index as LogIndex,
  snapshot: update.snapshot,
  last: update.last,
  upserts,
  removedKeys: update.removedKeys,
  digest: update.digest,
});

/** Returns the fields of an item, which have the same names in its message. Undefined fields are not sent. */
export function withoutKind<Item extends { readonly kind: string }>({ kind: _, ...fields }: Item): Omit<Item, "kind"> {
  return fields;
}

type Id = VipId | DipId | PoolId | MuxId | HostId;
type Wire<Value> = Value | null | undefined;

/** Checks single fields. Each method throws INVALID_ARGUMENT with the name of the list that contains the item. */
export class ItemFields {
  readonly #list: string;
  readonly #receiver: string;

  /** `list`: field of the update, for example "mux_items". `receiver`: "MUX" or "agent". */
  constructor(list: string, receiver: string) {
    this.#list = list;
    this.#receiver = receiver;
  }

  id<Kind extends Id>(value: Wire<number>): Kind {
    if (value === null || value === undefined || value < 1) throw this.#wrong("ids count from 1");
    return value as Kind;
  }

  protocol(value: Wire<number>): PortProtocol {
    if (value === 6 || value === 17) return value;
    throw this.#wrong(`protocol ${value ?? 0} has no ports`);
  }

  port(value: Wire<number>): number {
    if ((value ?? 0) <= 65_535) return value ?? 0;
    throw this.#wrong(`${value ?? 0} is no port`);
  }

  address(text: Wire<string>): IpAddress {
    const parsed = parseIpAddress(text ?? "");
    if (parsed === null) throw this.#wrong(`"${text ?? ""}" is not an IP address`);
    return parsed;
  }

  distribution(value: Wire<number>): Exclude<Distribution, 0> | undefined {
    if (value === null || value === undefined || value === 0) return undefined;
    if (value === 1 || value === 2) return value;
    throw this.unknown(`distribution ${value}`);
  }

  /** Checks that the text is one of a fixed set. */
  oneOf<const Value extends string>(text: Wire<string>, known: readonly Value[]): Value {
    const value = known.find((candidate) => candidate === text);
    if (value !== undefined) return value;
    throw this.unknown(`"${text ?? ""}"`);
  }

  optionalOneOf<const Value extends string>(text: Wire<string>, known: readonly Value[]): Value | undefined {
    return text === null || text === undefined ? undefined : this.oneOf(text, known);
  }

  /** Returns the error for a value that only newer builds know. */
  unknown(value: string): AnantaError {
    return this.#wrong(`${value} is not known; this ${this.#receiver} is too old for its Managers`);
  }

  #wrong(why: string): AnantaError {
    return new AnantaError("INVALID_ARGUMENT", `${this.#list}: ${why}`);
  }
}

/** Returns `written` if the field has that value, otherwise undefined: items omit a flag that has its default. */
export const only = <const Value extends boolean>(value: Wire<boolean>, written: Value): Value | undefined =>
  value === written ? written : undefined;

/** Returns a copy, because the bytes of a decoded message are a view of a buffer that is reused. */
export const copied = (bytes: Wire<Uint8Array>): Uint8Array => Uint8Array.from(bytes ?? []);

export const copiedUnlessEmpty = (bytes: Wire<Uint8Array>): Uint8Array | undefined =>
  bytes?.length ? Uint8Array.from(bytes) : undefined;

export const decodeDispatch = ({ redispatch, leastConnections, slowStartSeconds }: ananta.v1.Dispatch): Dispatch =>
  given({
    redispatch: only(redispatch, true),
    leastConnections: only(leastConnections, true),
    slowStartSeconds: slowStartSeconds || undefined,
  });

export const decodeActive = ({ epoch, dipId, waiting, fenced }: ananta.v1.ActiveMember): ActiveMember => ({
  epoch,
  dipId: dipId as DipId,
  ...given({ waiting: only(waiting, true), fenced: only(fenced, true) }),
});

export const decodeSecurityRule = (field: ItemFields, rule: ananta.v1.HostSecurityRule): SecurityRuleItem => ({
  direction: field.oneOf(rule.direction, ["in", "out"]),
  protocol: field.oneOf(rule.protocol, ["tcp", "udp", "icmp", "all"]),
  ports: rule.ports,
  peer: rule.peer,
  action: field.oneOf(rule.action, ["allow", "deny"]),
  priority: rule.priority,
});

export const encodeSecurityRule = (rule: SecurityRuleItem): ananta.v1.HostSecurityRule.$Properties => ({
  ...rule,
  ports: [...rule.ports],
});
