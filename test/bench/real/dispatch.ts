/**
 * Compares the connection rates of two healthy pools behind the same MUX and host: one with redispatch and least
 * connections, and one with the plain hash. Each has a client, and these take short turns.
 */
import { until } from "../../kit/until.js";
import { whoAnswers } from "../../lab/checks/tools.js";
import { ananta } from "../../lab/site/ananta.js";
import { apply, pool, vip } from "../../lab/site/objects.js";
import { print, progress } from "../measure/benchmark.js";
import { spreadOf, spreadText } from "../measure/statistics.js";
import type { Timing } from "./rounds.js";
import { POOLED, routeVip } from "./site.js";
import { printTable } from "./tables.js";
import { faultlessRate, inTurns, wrk } from "./tools.js";

/** Fields of a pool. */
export const LEAST_CONNECTIONS = "  balance: leastConnections\n  redispatch: true\n";
export const PLAIN_HASH = "  balance: hash\n  redispatch: false\n";

/** The agent works on a connection after the kernel. With shorter turns, more of that would burden the other pool. */
const TURN_MS = 100;
/** Each pool gets this many times `seconds` of traffic in a round. */
const LENGTH = 2;

const POOLS = [
  { name: "least", address: "203.0.113.6", members: POOLED.slice(0, 2), more: LEAST_CONNECTIONS },
  { name: "hashed", address: "203.0.113.7", members: POOLED.slice(2), more: PLAIN_HASH },
];

async function addPools(): Promise<void> {
  for (const { name, address, members, more } of POOLS) {
    const dips = members.map(({ ipv4 }) => ipv4);
    await apply([pool(name, dips, { more }), vip(name, address, name)]);
    await routeVip(address, 1);
    await until(`all members of ${name}`, async () => (await whoAnswers("client", address, 10)).length === dips.length);
  }
}

/** Returns the connections/s of each pool during its turns. The pool that begins alternates. */
async function runRound(round: number, seconds: number): Promise<{ readonly least: number; readonly hashed: number }> {
  const ordered = (list: readonly string[]): readonly string[] => (round % 2 === 0 ? list : list.toReversed());
  const commands = POOLS.map(({ address }) => wrk({ address, webPort: 80 }, POOLS.length * LENGTH * seconds, "new"));
  const outputs = ordered(await inTurns(ordered(commands), TURN_MS));
  const [least = Number.NaN, hashed = Number.NaN] = outputs.map((output) => POOLS.length * faultlessRate(output));
  return { least, hashed };
}

/** Returns the medians of the rounds' rates and ratios. */
export async function compareDispatch({ rounds, seconds }: Timing) {
  progress(`inbound connections/s of two pools: ${rounds * POOLS.length * LENGTH * seconds} s`);
  await addPools();
  await runRound(0, 1); // V8 compiles the code, and the tables grow
  const rates = [];
  for (let round = 0; round < rounds; round++) rates.push(await runRound(round, seconds));
  await ananta(`delete ${POOLS.map(({ name }) => `vip/${name} pool/${name}`).join(" ")}`);
  const ratio = spreadOf(rates.map((rate) => rate.least / rate.hashed));
  const [least, hashed] = [spreadOf(rates.map((rate) => rate.least)), spreadOf(rates.map((rate) => rate.hashed))];
  print(`\ninbound connections/s to two members, ${rounds} x ${LENGTH * seconds} s in turns of ${TURN_MS} ms`);
  printTable([
    ["pool", "median [range]"],
    ["redispatch and least connections", spreadText(least)],
    ["plain hash", spreadText(hashed)],
    ["ratio; the goal is 0.97", spreadText(ratio, 3)],
  ]);
  return { least: least.median, hashed: hashed.median, ratio: ratio.median };
}
