/**
 * Measures the memory that objects keep alive, from a snapshot of this process's heap. Unlike a walk in JavaScript, a
 * snapshot shows private fields and the variables of closures.
 */
import { text } from "node:stream/consumers";
import { fileURLToPath } from "node:url";
import { getHeapSnapshot } from "node:v8";

interface Snapshot {
  readonly snapshot: {
    readonly meta: Readonly<Record<"node_fields" | "edge_fields", readonly string[]>> &
      Readonly<Record<"node_types" | "edge_types", readonly [readonly string[]]>>;
  };
  readonly nodes: readonly number[];
  readonly edges: readonly number[];
  readonly strings: readonly string[];
}

/** Modules, and classes of the virtual world. Both join all processes, and its logs and disks grow by design. */
const HARNESS = /^(Virtual[A-Z]|Fake[A-Z]|Module$|process$|global|system \/ NativeContext)/;
/** Folder of the tests. Their functions, such as those of `Env`, are not followed either. */
const TESTS = fileURLToPath(new URL("..", import.meta.url));
/** References of V8 that lead to data, also from a key to its value in a WeakMap. Others lead to code and shapes. */
const INTERNAL_DATA =
  /^(context|previous|table|elements|properties|buffer|backing_store|first|second|parent|\d+|\d+ \/ part of key .*)$/s;
/** The table of a weak collection keeps its largest size, which depends on when the garbage collector ran. */
const WEAK = /^Weak(Map|Set)$/;
/** The array of a `Fifo` that is always short still grows up to this size, and is then compacted. It does not count. */
const FIFO_SPARE_BYTES = 1_200;

class ReachableRoots extends Array<object> {}

/** Bytes that each root keeps alive, by the last class and field on the shortest way, such as "PoolTable.#pools". */
export async function reachableBytes(objects: readonly object[]): Promise<readonly ReadonlyMap<string, number>[]> {
  const roots = ReachableRoots.from(objects);
  const { snapshot, nodes, edges, strings } = JSON.parse(await text(getHeapSnapshot())) as Snapshot;
  const { node_fields, edge_fields, node_types, edge_types } = snapshot.meta;
  const field = (node: number, name: string): number => nodes[node + node_fields.indexOf(name)]!;
  const typeOf = (node: number): string => node_types[0][field(node, "type")]!;
  const nameOf = (node: number): string => strings[field(node, "name")]!;

  const firstEdges = [0];
  let rootList = 0;
  for (let node = 0; node < nodes.length; node += node_fields.length) {
    firstEdges.push(firstEdges.at(-1)! + field(node, "edge_count") * edge_fields.length);
    if (nameOf(node) === ReachableRoots.name && typeOf(node) === "object" && field(node, "edge_count") > roots.length)
      rootList = Math.max(rootList, node);
  }
  function* edgesOf(node: number) {
    const at = node / node_fields.length;
    for (let edge = firstEdges[at]!; edge < firstEdges[at + 1]!; edge += edge_fields.length) {
      const type = edge_types[0][edges[edge]!]!;
      const isNamed = type !== "element" && type !== "hidden";
      yield { type, name: isNamed ? strings[edges[edge + 1]!]! : "", to: edges[edge + 2]! };
    }
  }

  const follow = (node: number, name: string): number =>
    [...edgesOf(node)].find((edge) => edge.name === name)?.to ?? node;
  function isHarness(node: number): boolean {
    if (typeOf(node) !== "closure") return typeOf(node) === "object" && HARNESS.test(nameOf(node));
    if (nameOf(node) === "require") return true; // it leads to the modules, and to the state of Node.js
    const shared = follow(node, "shared");
    return ["script", "script_or_debug_info"].some((name) => nameOf(follow(shared, name)).includes(TESTS));
  }

  function spareBytes(node: number): number {
    if (typeOf(node) !== "object" || nameOf(node) !== "Fifo") return 0;
    const slots = follow(node, "#slots");
    const elements = follow(slots, "elements");
    return elements === slots ? 0 : Math.min(FIFO_SPARE_BYTES, field(elements, "self_size"));
  }

  function measure(root: number): ReadonlyMap<string, number> {
    const bytes = new Map<string, number>();
    const places = new Map([[root, ""]]);
    for (const [node, place] of places) {
      bytes.set(place, (bytes.get(place) ?? 0) + field(node, "self_size") - spareBytes(node));
      if (typeOf(node) === "object" && WEAK.test(nameOf(node))) continue;
      const owner = nameOf(node).replace(/^system \/ Context.*/, "closure");
      const isOwner = typeOf(node) === "object" && !/^(Object|Array|Map|Set|Fifo)$/.test(owner);
      for (const { type, name, to } of edgesOf(node)) {
        const isData = type === "internal" ? INTERNAL_DATA.test(name) : type !== "weak" && name !== "__proto__";
        if (!isData || places.has(to) || /^(code|hidden|object shape)$/.test(typeOf(to))) continue;
        if (isHarness(to)) continue;
        places.set(to, isOwner && (type === "property" || type === "context") ? `${owner}.${name}` : place);
      }
    }
    return bytes;
  }
  return [...edgesOf(rootList)].filter(({ type }) => type === "element").map(({ to }) => measure(to));
}
