/** The index of the flow table at its fullest, where flows overflow from their groups. */
import { describe, expect, it } from "vitest";
import { createRandom } from "../../../lib/core/random.js";
import { NOT_FOUND } from "../../../lib/dataplane/word-index.js";
import { FlowIndex, type Source } from "../../../mux/dataplane/flow-index.js";
import { ENTRY_SHIFT, MEMBER } from "../../../mux/dataplane/flow-record.js";
import { SEED } from "../../packet/packet-kit.js";

const ROOM = 600;
const KEY = [7, 80, 6] as const;

/** Clients of IPv4, and of IPv6 that differ in only one word. */
const sourceOf = (n: number): Source =>
  [
    { source0: 0, source1: 0, source2: 0xffff, source3: n },
    { source0: n, source1: 1, source2: 2, source3: 3 },
    { source0: -1, source1: n, source2: 2, source3: 3 },
    { source0: -1, source1: 1, source2: n, source3: 3 },
  ][n % 4]!;

function filled(): { readonly index: FlowIndex; readonly clients: number[] } {
  const random = createRandom(SEED);
  const index = new FlowIndex(ROOM, null);
  index.setKey(Uint8Array.from({ length: 8 }, () => random.below(256)));
  const clients: number[] = [];
  for (let n = 1; n <= 20 * ROOM; n++) {
    if (clients.length === ROOM) index.remove(index.find(sourceOf(clients.splice(random.below(ROOM), 1)[0]!), ...KEY));
    expect(index.add(0, sourceOf(n), ...KEY, n, 0), `seed ${SEED}`).not.toBe(NOT_FOUND);
    clients.push(n);
  }
  return { index, clients };
}

/** Returns the clients that have an entry of their own. */
const found = (index: FlowIndex): readonly number[] =>
  Array.from({ length: 20 * ROOM }, (_, at) => at + 1).filter((n) => {
    const entry = index.find(sourceOf(n), ...KEY);
    if (entry === NOT_FOUND) return false;
    expect([index.entries[(entry << ENTRY_SHIFT) + MEMBER], index.sourceOf(entry)]).toEqual([
      n,
      Object.values(sourceOf(n)),
    ]);
    return true;
  });

describe("the index of the flow table", () => {
  it("finds exactly its flows after many have come and gone", () => {
    const { index, clients } = filled();
    expect(found(index), `seed ${SEED}`).toEqual(clients);
  });

  it("tells flows apart by VIP, ports and protocol", () => {
    const { index, clients } = filled();
    const others = [
      [8, 80, 6],
      [7, 81, 6],
      [7, 80, 17],
      [7 + 2 ** 23, 80, 6], // it has the same table hash
    ] as const;
    const entries = clients.flatMap((n) =>
      others.map(([vipId, ports, protocol]) => index.find(sourceOf(n), vipId, ports, protocol)),
    );
    expect(new Set(entries)).toEqual(new Set([NOT_FOUND]));
  });

  it("lists each entry once", () => {
    const { index, clients } = filled();
    const listed: number[] = [];
    for (let entry = index.next(0); entry < index.end; entry = index.next(entry + 1))
      listed.push(index.entries[(entry << ENTRY_SHIFT) + MEMBER]!);
    expect(listed.sort((a, b) => a - b)).toEqual(clients);
  });
});
