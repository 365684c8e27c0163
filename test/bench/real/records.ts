/**
 * Compares real connections through a host with records of flows and an equal one without. Two runs of a client, one
 * after the other, differ by far more than records cost. So both hosts have a client, and these take short turns.
 */
import { print, progress } from "../measure/benchmark.js";
import { resultNumber, spreadOf, spreadText } from "../measure/statistics.js";
import { faultlessRate, inTurns, iperf, readIperf, wrk } from "./tools.js";
import { makeTwins, type Variant, variantOf } from "./site.js";

const TURN_MS = 25;
/** Each host gets this many times `seconds` of traffic in a measurement. */
const LENGTH = 2;

interface Client {
  readonly unit: string;
  readonly command: (variant: Variant, seconds: number) => string;
  readonly rate: (output: string) => number;
}

const CLIENTS: readonly Client[] = [
  {
    unit: "requests/s",
    command: (variant, seconds) => wrk(variant, seconds, "kept"),
    rate: faultlessRate,
  },
  {
    unit: "Gbit/s",
    command: (variant, seconds) => iperf(variant, "up", seconds),
    rate: (output) => readIperf(output).perSecond,
  },
];

/** The ways through host1 and host2. */
const TWINS = [variantOf("kernel"), variantOf("pipeline")];

/** Returns the smallest median of the ratios of a rate with records to the same rate without them. */
export async function compareRecords(rounds: number, seconds: number): Promise<number | null> {
  const ratios = new Map<string, number[]>();
  for (let round = 1; round <= rounds; round++) {
    for (const { name, title } of TWINS) {
      // Each host keeps the records once. The quotient of the two results has their effect twice, and no other
      // difference between the hosts.
      const [first, second] = [await compareHosts(name, 1, seconds), await compareHosts(name, 2, seconds)];
      CLIENTS.forEach(({ unit }, at) => {
        const row = `${title}, ${unit}`;
        ratios.set(row, [...(ratios.get(row) ?? []), Math.sqrt(first[at]! / second[at]!)]); // one ratio per client
      });
    }
    progress(`records of flows: round ${round} of ${rounds} is over`);
  }
  print("\nwith records of flows, compared with a host that keeps none; median [smallest..largest] of the rounds");
  const spreads = [...ratios].map(([name, values]) => ({ name, spread: spreadOf(values) }));
  for (const { name, spread } of spreads) print(`${name.padEnd(50)} ${spreadText(spread, 3)}`);
  return resultNumber(Math.min(...spreads.map(({ spread }) => spread.median)), 3);
}

/** Returns for each client its rate through host1, divided by that through host2. */
async function compareHosts(like: Variant["name"], recorder: 1 | 2, seconds: number): Promise<readonly number[]> {
  await makeTwins(like, recorder);
  const ratios: number[] = [];
  for (const { command, rate } of CLIENTS) {
    const outputs = await inTurns(
      TWINS.map((variant) => command(variant, TWINS.length * LENGTH * seconds)),
      TURN_MS,
    );
    const [first, second] = outputs.map(rate);
    ratios.push(first! / second!); // one for each twin
  }
  return ratios;
}
