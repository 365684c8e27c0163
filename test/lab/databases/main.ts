/**
 * `npm run lab -- databases`. Exit codes: 0 all checks passed, 1 some failed, 2 wrong arguments, 3 this machine cannot
 * run the servers.
 */
import "./own-site.js";
import { withEvidence } from "../../kit/evidence.js";
import { type Check, defer, times } from "../checks/check.js";
import { missingPackages, type Packages, whyNot } from "../requirements.js";
import { runChecks } from "../runner.js";
import { FOLDER } from "../site/plan.js";
import { fencing, rotating, switching } from "./active-member.js";
import { failingOver } from "./failovers.js";
import { DIVIDED, KILLED, OFF, PLANNED } from "./faults.js";
import { figures, resumeTimes, table } from "./figures.js";
import { checkingMariaDb, galera, oneWriter, promotedRedis } from "./one-writer.js";
import { followingPage, promotingPage } from "./page.js";
import { POSTGRESQL, postgresqlPrograms } from "./postgresql.js";
import { REDIS } from "./redis.js";
import { down } from "./site.js";

const PACKAGES: Packages = {
  curl: ["curl"],
  "etcd-server": ["etcd"],
  ethtool: ["ethtool"],
  haproxy: ["haproxy"],
  iproute2: ["ip", "ss"],
  keepalived: ["keepalived"],
  "mariadb-server": ["mariadbd", "wsrep_sst_rsync"], // it depends on Galera and rsync
  nftables: ["nft"],
  patroni: ["patroni"],
  ...(postgresqlPrograms() === null ? { postgresql: ["a server, which Debian keeps outside PATH"] } : {}),
  procps: ["ps", "sysctl"],
  "redis-server": ["redis-server", "redis-cli"],
};

/** On two servers the role goes back and forth, so each kind of fault meets both. Only the first one has a vote. */
const FAULTS = [OFF, DIVIDED, KILLED, PLANNED, DIVIDED, OFF, PLANNED, KILLED];

const TEN_FAULTS = [
  "switched",
  "killed",
  "cut off",
  "off",
  "cut off",
  "killed",
  "off",
  "switched",
  "cut off",
  "killed",
] as const;

const ALL_CHECKS: readonly Check[] = [
  ...([2, 3] as const).flatMap((count) => [
    failingOver({ database: POSTGRESQL, count, faults: count === 2 ? FAULTS : FAULTS.slice(0, -1), isTimed: true }),
    failingOver({ database: REDIS, count, faults: count === 2 ? FAULTS : FAULTS.slice(0, -1), isTimed: true }),
  ]),
  followingPage,
  promotingPage,
  oneWriter(promotedRedis(2), ["off", "switched", "killed", "switched", "switched", "off", "killed"]),
  oneWriter(promotedRedis(3), TEN_FAULTS),
  oneWriter(galera, TEN_FAULTS),
  checkingMariaDb(1_000),
  switching("available", 6),
  switching("fenced", 6),
  rotating(10),
  fencing([]),
  fencing(["agent"]),
  fencing(["agent", "mux"]),
];

const SHORT_CHECKS: readonly Check[] = [
  failingOver({ database: POSTGRESQL, count: 2, faults: [OFF], isTimed: false }),
  failingOver({ database: REDIS, count: 3, faults: [PLANNED, DIVIDED], isTimed: false }),
  oneWriter(promotedRedis(3), ["switched", "killed", "cut off"]),
  oneWriter(galera, ["switched", "cut off"]),
  switching("available", 1),
  rotating(1),
  fencing(["agent", "mux"]),
];

const print = (line: string): void => void process.stdout.write(`${line}\n`);

function end(code: number, problem: string): never {
  process.stderr.write(`ananta: ${problem}\n`);
  process.exit(code);
}

/** After a failure, the next check gets a new site. */
const withOwnFailure = (check: Check): Check => ({
  ...check,
  async run() {
    let hasFailed = true;
    defer(() => hasFailed && down());
    const seen = await check.run();
    hasFailed = false;
    return seen;
  },
});

async function run(checks: readonly Check[]): Promise<boolean> {
  const { passed, failed } = await withEvidence({ name: "databases", folder: FOLDER, down }, async () => {
    await down();
    return runChecks(checks.map(withOwnFailure));
  });
  for (const line of table()) print(line);
  print(`${passed} passed, ${failed} failed`);
  print(`RESULT ${JSON.stringify({ ...figures(), ...resumeTimes(), ...times, passed, failed })}`);
  return failed === 0;
}

const args = process.argv.slice(2);
const verb = ["down", "packages"].find((known) => known === args[0]);
const words = args.filter((word) => word !== "--short" && word !== "--all");
const wrong = words.find((word) => word.startsWith("-"));
if (wrong !== undefined) end(2, `unknown option ${wrong}; --help lists all`);
if (verb !== undefined && args.length > 1) end(2, `${verb} takes no arguments`);
if (verb === "packages") {
  print(missingPackages(PACKAGES).join(" "));
  process.exit(0);
}
const chosen = (args.includes("--short") ? SHORT_CHECKS : ALL_CHECKS).filter(
  ({ title }) => words.length === 0 || words.some((word) => title.includes(word)),
);
if (verb === undefined && chosen.length === 0) end(2, `no check has ${words.join(" or ")} in its title`);
const problem = whyNot(PACKAGES, {});
if (problem !== null) end(3, problem);
if (verb === "down") await down();
process.exit(verb === "down" || (await run(chosen)) ? 0 : 1);
