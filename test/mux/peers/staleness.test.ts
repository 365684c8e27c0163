/** Conditions under which a MUX that the Managers no longer reach stops announcing. */
import { describe, expect, it } from "vitest";
import { createRandom } from "../../../lib/core/random.js";
import { type PeerStatus, Staleness, STALE_MS, STATUS_MS } from "../../../mux/peers/staleness.js";
import { SEED } from "../../packet/packet-kit.js";

const at = (index: number, clusterEpoch = 1) => ({ clusterEpoch, index });

/** One MUX and its peers, which send their indexes twice a second. */
class Pool {
  readonly staleness = new Staleness();
  nowMs = 0;
  own = at(10);
  holdsLease = false;
  isStale = false;
  readonly peers = new Map<number, Partial<PeerStatus> | null>();

  constructor(peers: number) {
    for (let id = 1; id <= peers; id++) this.peers.set(id, at(10));
  }

  peer(id: number, status: Partial<PeerStatus> | null): void {
    this.peers.set(id, status === null ? null : { ...this.peers.get(id), ...status });
  }

  elapse(ms: number): boolean {
    const untilMs = this.nowMs + ms;
    for (; this.nowMs < untilMs; this.nowMs += 50) {
      for (const [id, status] of this.peers) {
        if (status === null || this.nowMs % 500 !== 0) continue;
        const said = {
          clusterEpoch: 1,
          index: 10,
          isLeased: true,
          isAnnouncing: true,
          lapse: 1,
          knownLapse: 1,
          ...status,
          heardAtMs: this.nowMs,
        };
        this.staleness.received(id, said, this.own);
      }
      const { own, holdsLease } = this;
      this.isStale = this.staleness.step({ own, holdsLease, poolSize: this.peers.size + 1 }, this.nowMs);
    }
    return this.isStale;
  }
}

describe("a MUX that makes no progress", () => {
  it("is stale when half of the pool has been ahead of it for 3 s, and no longer once it has caught up", () => {
    const pool = new Pool(3);
    expect(pool.elapse(10_000)).toBe(false);
    for (const id of [1, 2, 3]) pool.peer(id, at(11));
    expect(pool.elapse(STALE_MS)).toBe(false);
    expect(pool.elapse(600)).toBe(true);
    expect(pool.elapse(60_000)).toBe(true);
    pool.own = at(11);
    expect(pool.elapse(50)).toBe(false);
  });

  it("is not stale while it makes progress, however late it is", () => {
    const pool = new Pool(3);
    for (let index = 11; index < 200; index++) {
      for (const id of [1, 2, 3]) pool.peer(id, at(index));
      pool.own = at(index - 20); // 2 s behind
      expect(pool.elapse(100)).toBe(false);
    }
  });

  it.each([
    ["whose lease is over", { isLeased: false }],
    ["that do not announce", { isAnnouncing: false }],
  ])("ignores peers %s", (_, status) => {
    const pool = new Pool(3);
    for (const id of [1, 2, 3]) pool.peer(id, { ...at(20), ...status });
    expect(pool.elapse(20_000)).toBe(false);
  });

  it("serves again when the peers ahead of it fall silent, because they may be dead", () => {
    const pool = new Pool(3);
    for (const id of [1, 2, 3]) pool.peer(id, at(20));
    expect(pool.elapse(5_000)).toBe(true);
    for (const id of [1, 2, 3]) pool.peer(id, null);
    expect(pool.elapse(STATUS_MS - 500)).toBe(true);
    expect(pool.elapse(1_000)).toBe(false);
  });

  it("compares the epoch before the index, because a restore may go back", () => {
    const pool = new Pool(1);
    pool.peer(1, at(3, 2));
    expect(pool.elapse(5_000)).toBe(true);
    pool.own = at(900, 1);
    expect(pool.elapse(500)).toBe(true);
    pool.own = at(3, 2);
    expect(pool.elapse(500)).toBe(false);
  });
});

describe("the status of one peer", () => {
  it("is not enough in a pool of three and more", () => {
    for (const peers of [2, 3, 7]) {
      const pool = new Pool(peers);
      pool.peer(1, at(1_000_000));
      expect(pool.elapse(60_000), `${peers + 1} MUXes`).toBe(false);
    }
  });

  it("is enough in a pool of two only against a MUX that has no lease", () => {
    const pool = new Pool(1);
    pool.holdsLease = true;
    pool.peer(1, at(20));
    expect(pool.elapse(10_000)).toBe(false);
    pool.holdsLease = false;
    expect(pool.elapse(100)).toBe(true);
  });
});

// All MUXes are connected. Each has its own index, which is constant or increases, and announces unless it is stale.
it("however MUXes lag, at least half of the pool announces", () => {
  const random = createRandom(SEED);
  for (let round = 0; round < 60; round++) {
    const count = 2 + random.below(8);
    const muxes = Array.from({ length: count }, () => ({
      index: 1 + random.below(4),
      staleness: new Staleness(),
      isStale: false,
    }));
    for (let nowMs = 0; nowMs < 20_000; nowMs += 500) {
      for (const mux of muxes) if (random.below(6) === 0) mux.index += random.below(3);
      // Each sends its current status and receives the others' in any order. Some of them are newer than others.
      for (const [from, teller] of muxes.entries()) {
        const status = {
          ...at(teller.index),
          isLeased: true,
          isAnnouncing: !teller.isStale,
          lapse: 1,
          knownLapse: 1,
          heardAtMs: nowMs,
        };
        for (const [to, mux] of muxes.entries()) if (to !== from) mux.staleness.received(from, status, at(mux.index));
      }
      for (const mux of muxes)
        mux.isStale = mux.staleness.step({ own: at(mux.index), holdsLease: false, poolSize: count }, nowMs);
      const announcing = muxes.filter(({ isStale }) => !isStale).length;
      expect(announcing * 2, `seed ${SEED}, round ${round}, ${nowMs} ms`).toBeGreaterThanOrEqual(count);
    }
  }
});
