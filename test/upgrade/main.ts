/**
 * `npm run upgrade-test`: replaces the processes of a running site one at a time, by a newer build, with TLS, and back.
 * Exit codes: 0 nothing was lost, 1 something was lost or the run failed, 2 wrong arguments.
 */
import { randomInt } from "node:crypto";
import { AnantaError } from "../../lib/core/errors.js";
import { FEATURE_LEVEL_FIRST, FEATURE_LEVEL_MAX, LEVEL_OF } from "../../lib/core/feature-level.js";
import type { OwnedPorts } from "../../sandbox/control/manager-api.js";
import { GrantWorkload } from "../../sandbox/grant-workload.js";
import { changedOwners, doublyOwned, longestGapMs } from "../../sandbox/ownership.js";
import { exampleObjects } from "../../sandbox/site.js";
import * as methods from "../../manager/api/methods.js";
import { mapStacksOnDemand, stackOf } from "../../lib/runtime/stacks.js";
import { buildOf } from "../bench/measure/build-of.js";
import { temporaryFolder } from "../bench/measure/cleanup.js";
import { keepEvidence, withEvidence } from "../kit/evidence.js";
import type { Release } from "../released/releases.js";
import { MixedSite, OLD } from "./mixed-site.js";
import { planMoves } from "./moves.js";
import { ObjectsLoad, objectsOfLevel, specsOf } from "./objects-load.js";
import { parseOptions, type Options } from "./options.js";

const DIPS = Array.from({ length: 8 }, (_, at) => `10.9.0.${at + 1}`);
const GRANTS = { name: "upgrade-client", vip: "203.0.113.90" };

const print = (line: string): void => void process.stdout.write(`${line}\n`);
const say = (text: string): void =>
  void process.stderr.write(`[${(performance.now() / 1_000).toFixed(1).padStart(6)}s] ${text}\n`);

async function run(release: Release, path: string, { seed, portsFrom, perRole }: Options): Promise<boolean> {
  const { version, featureLevel } = release;
  print(
    `from ${version}, seed ${seed} (the same order again: npm run upgrade-test -- --from ${version} --seed ${seed})`,
  );
  const problems: string[] = [];
  const mixed = await MixedSite.start({ old: buildOf(release.commit), path, seed, portsFrom, client: GRANTS.name });
  const { site } = mixed;
  const { env, api } = site;
  const pool = { tenant: "default", name: GRANTS.name };
  for (let level = FEATURE_LEVEL_FIRST + 1; level <= featureLevel; level++) await raise(mixed, level);
  await site.apply([
    ...exampleObjects(site.plan),
    ...objectsOfLevel(featureLevel, env.clock.wallMs()),
    { metadata: pool, backendPool: { members: DIPS.map((dip) => ({ dip })) } },
    { metadata: pool, vip: { address: GRANTS.vip, outbound: { pools: [GRANTS.name], maxPorts: 4_096 } } },
  ]);
  const specs = await specsOf(api, featureLevel);
  const ports = (await api.snatList({ endpoint: null, stale: false })).blocks;
  const grants = new GrantWorkload(mixed.client.env, mixed.client.api, {
    host: GRANTS.name,
    dips: DIPS,
    periodMs: 400, // 20 grants and releases a second leave most of two cores to the processes that start
    blocksKept: 50,
  });
  const objects = new ObjectsLoad(env, api);
  await grants.start();
  objects.start();
  say("the old build serves; replacing its processes");

  const fromMs = env.clock.nowMs();
  const moves = planMoves((role) => mixed.names(role), env.random.fork(), perRole);
  for (const { title, to, names } of moves) {
    for (const name of names) {
      const old = mixed.names("manager").filter((other) => mixed.formOf(other).build === "old");
      if (old.length > 0) problems.push(...(await refusedUpgrade(mixed, featureLevel, old)));
      await mixed.replace(name, to);
      await mixed.whenWell();
      say(`${name}: ${title}`);
    }
    if (to.tls === "both") await mixed.whenEncrypted();
  }
  // Agents with reserves return idle ranges when they like. The client's ledger still judges every range of its own.
  const lostByHosts = featureLevel < LEVEL_OF.portReserve ? changedOwners : lostReserves;
  problems.push(...lostByHosts(ports, (await api.snatList({ endpoint: null, stale: false })).blocks));
  const upgrade = await mixed.ananta("cluster", "upgrade");
  if (upgrade.code !== 0) problems.push(`ananta cluster upgrade exits ${upgrade.code}`);
  say(upgrade.output.trim());
  if (FEATURE_LEVEL_MAX > featureLevel) problems.push(...(await refusedReplica(mixed)));
  const toMs = env.clock.nowMs();
  await grants.stop();
  await objects.stop();

  const { blocks } = await api.snatList({ endpoint: null, stale: false });
  const after = await specsOf(api, featureLevel);
  const lost = grants.ledger.lost(blocks);
  const doubled = [...doublyOwned(blocks), ...grants.ledger.conflicts];
  const changed = [
    ...(await objects.changed()),
    ...[...specs].flatMap(([name, spec]) =>
      after.get(name) === spec ? [] : [`${name}: ${after.get(name) ?? "gone"}`],
    ),
  ];
  problems.push(...lost, ...doubled, ...changed);
  for (const [code, count] of grants.refusals) problems.push(`${count} requests for ports were refused with ${code}`);
  for (const [code, count] of objects.refusals) problems.push(`${count} applies were refused with ${code}`);
  if (problems.length > 0) await keepEvidence(problems.join("\n"));
  await mixed.stop();
  const replacements = moves.reduce((sum, { names }) => sum + names.length, 0);
  print(`${replacements} replacements, ${grants.ledger.grants} grants, ${objects.applies} applies`);
  for (const problem of problems.slice(0, 30)) print(`PROBLEM ${problem}`);
  const result = {
    from: version,
    grantsLost: lost.length,
    doublyOwnedRanges: doubled.length,
    objectsChanged: changed.length,
    longestPauseMs: Math.round(longestGapMs(grants.answeredMs, fromMs, toMs)),
  };
  print(`RESULT ${JSON.stringify(result)}`);
  return problems.length === 0;
}

/** Names each backend that had ports of a VIP and protocol, and has none any more. */
function lostReserves(before: readonly OwnedPorts[], after: readonly OwnedPorts[]): readonly string[] {
  const ownersIn = (blocks: readonly OwnedPorts[]): ReadonlySet<string> =>
    new Set(blocks.flatMap(({ state, dip, vip, protocol }) => (state === "owned" ? `${dip} ${vip}/${protocol}` : [])));
  const now = ownersIn(after);
  return [...ownersIn(before)].flatMap((owner) => (now.has(owner) ? [] : `${owner}: no ports any more`));
}

const raise = async ({ site }: MixedSite, featureLevel: number): Promise<number> => {
  const limits = { deadlineMs: 10_000, hedgeMs: 5_000 };
  const answer = await site.api.any(methods.CLUSTER_RAISE_FEATURE_LEVEL, { featureLevel }, limits);
  return answer.featureLevel ?? 0;
};

/**
 * While a replica runs the old build, the level cannot be raised. Any replica may be asked; an old one does not know
 * the call, or the next level.
 */
async function refusedUpgrade(mixed: MixedSite, level: number, old: readonly string[]): Promise<readonly string[]> {
  try {
    return [`the level was raised to ${await raise(mixed, level + 1)} while ${old.join(", ")} ran the old build`];
  } catch (caught) {
    const { code, message } = AnantaError.from(caught);
    if (code === "UNIMPLEMENTED" || message.includes(`this build supports levels 1 to ${level},`)) return [];
    const isNamed = old.some((name) =>
      message.includes(`replica ${name.replace("manager-", "")} supports level ${level}`),
    );
    return isNamed ? [] : [`raising the level was refused without a reason: ${code} ${message}`];
  }
}

/** Afterwards a replica with the old build is refused with the reason, and no other process is affected. */
async function refusedReplica(mixed: MixedSite): Promise<readonly string[]> {
  const [name = ""] = mixed.names("manager");
  const form = mixed.formOf(name);
  const before = mixed.logOf(name).length;
  await mixed.replace(name, OLD);
  const refusal = /at feature level \d|command batch of format \d|snapshot format \d/;
  const isTold = (): boolean => refusal.test(mixed.logOf(name).slice(before));
  const problem = await mixed.site.wait
    .until("the old build to be refused", () => (isTold() ? null : "it says nothing"))
    .then(
      () => [],
      (caught: unknown) => [String(caught)],
    );
  await mixed.replace(name, form);
  await mixed.whenWell();
  say(`${name} was refused with the old build, and takes part again with the new one`);
  return problem;
}

mapStacksOnDemand();
const options = parseOptions(process.argv.slice(2), randomInt(2 ** 31));
if ("problem" in options) {
  process.stderr.write(`ananta: ${options.problem}\n`);
  process.exit(2);
}
try {
  let isWhole = true;
  for (const release of options.releases) {
    const { path, remove } = temporaryFolder("upgrade");
    if (!(await withEvidence({ name: "upgrade", folder: path }, () => run(release, path, options)))) isWhole = false;
    remove();
  }
  process.exit(isWhole ? 0 : 1);
} catch (caught) {
  process.stderr.write(`ananta: ${caught instanceof Error ? (stackOf(caught) ?? caught.message) : String(caught)}\n`);
  process.exit(1);
}
