/** The commands from which the published figures come, in the order in which they run. */

export interface Measurement {
  /** The words after `npm run`, with the parameters of the published figures. */
  readonly command: string;
  /** Replaces the command's options in a run that only shows whether it works. Null: it has no short form. */
  readonly quick: string | null;
  /** Estimated duration on two idle cores. */
  readonly minutes: number;
}

const measurement = (minutes: number, program: string, options: string, quick: string | null): Measurement => ({
  command: `${program} ${options}`.trimEnd(),
  quick: quick === null ? null : `${program} ${quick}`,
  minutes,
});

const bench = (minutes: number, name: string, options: string, quick: string | null): Measurement =>
  measurement(minutes, `bench -- ${name}`, options, quick);

const lab = (minutes: number, options: string): Measurement => measurement(minutes, "lab --", options, null);

/** Parts of `bench -- real`. One failed sample fails a whole run, so they are divided among several. */
const real = (minutes: number, parts: string): Measurement =>
  bench(minutes, "real", `--rounds 3 --pipeline 0 ${parts}`, `--rounds 1 --seconds 1 --pipeline 0 ${parts}`);

const NO_FAULTS = "--kills 0 --stops 0 --transfers 0 --host-blows 0 --etcd-kills 0";

export const MEASUREMENTS = {
  idle: bench(2.5, "idle", "--settle 45 --seconds 45", "--settle 5 --seconds 1"),
  inbound: real(3.5, "--only connections kept throughput haproxy dispatch upgrade"),
  flows: real(3.5, "--only outbound dns flood"),
  records: bench(2.5, "real", "--rounds 2 --seconds 1 --only kept --records 1", null),
  mirror: bench(1, "mirror", "--rounds 2", "--rounds 1"),
  agentless: real(2, "--only agentless"),
  busy: bench(13.5, "busy", "", "--seconds 2 --only random agentless haproxy nftables"),
  million: bench(7.5, "million", "", "--connections 1000 --after 0"),
  backends: bench(6, "backends", "--seconds 10", "--kills 4 --seconds 1 --only restarts slow-member"),
  databases: lab(8, "databases follow 'pool switch' 'is cut off'"),
  xdp: bench(1, "xdp", "--runs 7", "--runs 1"),
  mux: bench(1, "mux", "--runs 3 --seconds 1", "--runs 1 --seconds 1"),
  agent: bench(1.5, "agent", "--runs 3 --seconds 1", "--runs 1 --seconds 1"),
  snat: bench(3, "snat", "--runs 1", "--runs 1 --seconds 1 --warm 1 --requesters 256"),
  raft: bench(1, "raft", "--runs 1", "--runs 1 --seconds 1 --entries 1000"),
  overload: bench(3, "overload", "--seconds 15", "--seconds 2 --hosts 4 --ignoring 1"),
  policy: bench(2, "policy", "--runs 3", "--runs 1"),
  failover: bench(
    4,
    "failover",
    "--kills 8 --stops 8 --transfers 4 --host-blows 9 --etcd-kills 4 --warm 20",
    "--kills 1 --stops 1 --transfers 1 --host-blows 1 --etcd-kills 1 --warm 0",
  ),
  elections: bench(3, "failover", `${NO_FAULTS} --busy-minutes 2 --warm 20`, null),
  routes: lab(1, "--all --managers 3 'MUX killed, BGP by the MUX' '(SIGSTOP), BGP by the MUX'"),
  scale: bench(14, "scale", "", "--hosts 20 --dips-per-host 5"),
  growth: bench(1.5, "growth", "", "--vips 100 --hosts 100 --flows 10000 --times 10"),
  controller: bench(15, "kubernetes", "", "--services 100 --only pods"),
  cluster: lab(10, "kubernetes 'idle pods' 'rolling updates'"),
  dns: bench(1, "dns", "--rounds 3 --seconds 3", "--rounds 1 --seconds 1"),
} satisfies Readonly<Record<string, Measurement>>;

export type Name = keyof typeof MEASUREMENTS;
export const NAMES = Object.keys(MEASUREMENTS) as readonly Name[];

/** Splits a command as a shell does, for `scripts/run.mjs`. npm itself takes the `--`. */
export const wordsOf = (command: string): readonly string[] =>
  (command.match(/'[^']*'|\S+/g) ?? []).filter((word) => word !== "--").map((word) => word.replaceAll("'", ""));
