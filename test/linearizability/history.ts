/**
 * [pure] Requests and responses of the system's clients, as a history for a checker. README.md describes the same as
 * JSON lines.
 *
 * Times are milliseconds of one monotonic clock. An operation took effect at one moment between `callMs` and
 * `returnMs`, or not at all. Operations with equal times overlap. An operation with an unknown outcome may take effect
 * at any moment after its call, or never.
 */

/** Name of one range of 8 ports: "203.0.113.10/tcp/128". */
export type RangeName = string;
/** Name of an object: "BackendPool/default/web". */
export type ObjectName = string;

export type Action =
  | { readonly kind: "snat-allocate"; readonly dip: string }
  | { readonly kind: "snat-release"; readonly dip: string; readonly ranges: readonly RangeName[] }
  /** Linearizable listing of all ranges of `vips`. Ranges that are not listed are free. */
  | { readonly kind: "snat-list"; readonly vips: readonly string[] }
  /**
   * Writes the whole object; `value` stands for its content. `generation`: the write is refused when it differs; 0: no
   * check.
   */
  | { readonly kind: "object-apply"; readonly object: ObjectName; readonly value: string; readonly generation: number }
  | { readonly kind: "object-delete"; readonly object: ObjectName; readonly generation: number }
  | { readonly kind: "object-get"; readonly object: ObjectName }
  /** Saves all objects. */
  | { readonly kind: "backup" }
  /**
   * Sets all objects back to the last backup, and adds `firstGeneration` to the last digits of their generations.
   * `ranges`: those that their owners have declared afterwards. They stay owned, and all others do not.
   */
  | { readonly kind: "restore"; readonly firstGeneration: number; readonly ranges: readonly RangeName[] };

export type Outcome =
  /** Answer of `snat-allocate`: the granted ranges. */
  | { readonly kind: "granted"; readonly ranges: readonly RangeName[] }
  /** Answer of `snat-release`. */
  | { readonly kind: "released" }
  /** Answer of `snat-list`. */
  | { readonly kind: "listed"; readonly owners: ReadonlyMap<RangeName, RangeOwner> }
  /** Answer of `object-apply` and `object-delete`. */
  | {
      readonly kind: "changed";
      readonly change: "created" | "configured" | "unchanged" | "deleted";
      readonly generation: number;
    }
  /** Answer of `object-get`; null: the object does not exist. */
  | { readonly kind: "read"; readonly found: { readonly value: string; readonly generation: number } | null }
  /** Answer of `backup` and `restore`. */
  | { readonly kind: "done" }
  /** The request had no effect. */
  | { readonly kind: "refused"; readonly code: string }
  /** `ranges`: for an allocation whose answer was lost, if the ownership history has them (resolve.ts). */
  | { readonly kind: "unknown"; readonly ranges?: readonly RangeName[] };

export interface RangeOwner {
  readonly dip: string;
  /** A quarantined range has no owner; `dip` is the last one. */
  readonly state: "owned" | "quarantined";
}

export interface Operation {
  /** Unique in the history. */
  readonly id: number;
  /** Name of the client. A client has one open operation at a time. */
  readonly client: string;
  /** Identity of the request, which its repetitions share; null for reads. */
  readonly origin: { readonly session: string; readonly sequence: number } | null;
  readonly callMs: number;
  /** Null: the outcome is unknown, or the operation was still open at the end. */
  readonly returnMs: number | null;
  readonly action: Action;
  readonly outcome: Outcome;
}

export interface History {
  /** Program that recorded the history: "chaos", "simulator". */
  readonly source: string;
  readonly seed: string;
  /** Duration in ms of the quarantine before another DIP may get a released range. */
  readonly quarantineMs: number;
  readonly operations: readonly Operation[];
}

/** Parses a block such as "203.0.113.10/tcp/128+2": two ranges from 128 on; "+1" is left out. */
export function rangesOfBlock(text: string): readonly RangeName[] | null {
  const match = /^([0-9a-f.:]{2,45})\/(tcp|udp)\/([0-9]{1,4})(?:\+([0-9]{1,4}))?$/.exec(text);
  if (match === null) return null;
  const [, vip = "", protocol = "", first = "", count = "1"] = match;
  const end = Number(first) + Number(count);
  if (Number(count) < 1 || end > RANGES_PER_ADDRESS) return null;
  return Array.from({ length: Number(count) }, (_, at) => `${vip}/${protocol}/${Number(first) + at}`);
}

/** 65,536 ports in ranges of 8. */
const RANGES_PER_ADDRESS = 8_192;

/** Joins consecutive ranges into blocks. */
export function blocksOf(ranges: readonly RangeName[]): readonly string[] {
  const blocks: { readonly space: string; readonly first: number; count: number }[] = [];
  for (const name of ranges) {
    const slash = name.lastIndexOf("/");
    const [space, range] = [name.slice(0, slash), Number(name.slice(slash + 1))];
    const last = blocks.at(-1);
    if (last?.space === space && last.first + last.count === range) last.count++;
    else blocks.push({ space, first: range, count: 1 });
  }
  return blocks.map(({ space, first, count }) => `${space}/${first}${count === 1 ? "" : `+${count}`}`);
}

export const vipOf = (range: RangeName): string => range.slice(0, range.indexOf("/"));
