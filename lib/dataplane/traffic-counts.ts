/** Numbers that hosts keep for each VIP and backend (docs/reference/diagnostics.md). "In" is towards the backend. */

/** Names of the counters. Code relies on the order of the first four: packets, then bytes, each "in" before "out". */
export const COUNT_NAMES = [
  "packetsIn",
  "packetsOut",
  "bytesIn",
  "bytesOut",
  "connections",
  "resetsByRemote",
  "resetsByMember",
  "resetsByHost",
  "redispatched",
] as const;

export type CountName = (typeof COUNT_NAMES)[number];
export type Counts = Record<CountName, number>;

/** Creates counts from the value of each name. `at`: its index in `COUNT_NAMES`. */
export const countsOf = (value: (name: CountName, at: number) => number): Counts => ({
  packetsIn: value("packetsIn", 0),
  packetsOut: value("packetsOut", 1),
  bytesIn: value("bytesIn", 2),
  bytesOut: value("bytesOut", 3),
  connections: value("connections", 4),
  resetsByRemote: value("resetsByRemote", 5),
  resetsByMember: value("resetsByMember", 6),
  resetsByHost: value("resetsByHost", 7),
  redispatched: value("redispatched", 8),
});

export const noCounts = (): Counts => countsOf(() => 0);

export function addCounts(sum: Counts, more: Readonly<Counts>): void {
  for (const name of COUNT_NAMES) sum[name] += more[name];
}

export const resetsOf = ({ resetsByRemote, resetsByMember, resetsByHost }: Readonly<Counts>): number =>
  resetsByRemote + resetsByMember + resetsByHost;
