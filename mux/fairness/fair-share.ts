/**
 * Computes the fair shares of an overloaded MUX: weighted max-min. Every VIP gets its demand, up to its weight's part
 * of what the others leave. The excess is dropped with a probability that grows with it (Ananta §3.6.2).
 *
 *     capacity 100, weights 1 each:   demands 10, 20, 200  ->  10, 20, 70     the third loses 65 %
 */

export interface Demand {
  readonly packetsPerSecond: number;
  /** Relative weight of this demand, at least 1. */
  readonly weight: number;
}

/** Returns the share of each demand, in O(n log n). The sum is `capacity`, or the total demand if that is less. */
export function fairShares(demands: readonly Demand[], capacity: number): number[] {
  const shares = new Array<number>(demands.length).fill(0);
  // Ordered by demand per unit of weight: the smallest demands are served in full first.
  const order = demands.map((_, i) => i).sort((a, b) => perWeight(demands[a]!) - perWeight(demands[b]!));
  let left = capacity;
  let weightLeft = demands.reduce((sum, { weight }) => sum + weight, 0);
  for (const i of order) {
    const { packetsPerSecond, weight } = demands[i]!;
    const share = Math.min(packetsPerSecond, (left * weight) / weightLeft);
    shares[i] = share;
    left -= share;
    weightLeft -= weight;
  }
  return shares;
}

const perWeight = ({ packetsPerSecond, weight }: Demand): number => packetsPerSecond / weight;

/** Returns the share of packets to drop as a number out of 2^31, which the pipeline compares with a random number. */
export function dropThreshold(packetsPerSecond: number, share: number): number {
  if (packetsPerSecond <= share || packetsPerSecond <= 0) return 0;
  return Math.min(0x7fff_ffff, Math.floor((1 - share / packetsPerSecond) * 2 ** 31));
}
