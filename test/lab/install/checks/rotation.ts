/** Sites replace their CA under load. */
import { setTimeout as sleep } from "node:timers/promises";
import { type Check, expect } from "../../checks/check.js";
import { DEADLINE_SECONDS } from "../../site/commands.js";
import { figures } from "../figures.js";
import { SYSTEMS, WEB1, WEB2, WEB3 } from "../lan.js";
import { Load } from "../load.js";
import { given, leaves, tokenIn, untilServedBy } from "../sites.js";
import type { System } from "../system.js";
import { CALM_MS, untilSays } from "./bad-days.js";

const FOLDER = "/var/lib/ananta/server";
/** Time in ms for which a server runs that trusts no Manager. Its MUX has decided long before whether to announce. */
const STRANDED_MS = 20_000;

/** Returns a load that begins after the failover. */
async function loadWithout(system: System): Promise<Load> {
  const failover = await Load.begin();
  await system.switchOff();
  await sleep(CALM_MS);
  await failover.until("new connections", ({ calmMs }) => calmMs > CALM_MS);
  await failover.stop();
  return Load.begin();
}

export async function endRotationLoad(load: Load): Promise<string> {
  const failed = Object.values((await load.report()).failures).reduce((sum, count) => sum + count, 0);
  figures.rotationFailedRequests = (figures.rotationFailedRequests ?? 0) + failed;
  const { summary, outageMs } = await load.endWithoutFailure();
  return `${summary}, delayed by at most ${Math.round(outageMs)} ms`;
}

export const rotationUnderLoad: Check = {
  title: "The CA is rotated under load while all servers run",
  async run() {
    await given("three servers");
    const load = await Load.begin();
    const said = await WEB1.run(`ananta ca rotate --wait ${DEADLINE_SECONDS}s 2>&1`);
    expect(said.includes("key of the MUXes rotated"), said);
    await untilServedBy(SYSTEMS);
    return endRotationLoad(load);
  },
};

export const routineRotation: Check = {
  title: "The CA is rotated under load, and a server that was off returns by itself",
  async run() {
    await given("three servers");
    const load = await loadWithout(WEB3);
    const { output } = await WEB1.attempt("ananta ca rotate --wait 8s");
    expect(output.includes("server web3 has the former CA"), output);
    await WEB3.boot();
    const bootMs = performance.now();
    await untilServedBy(SYSTEMS);
    const seconds = Math.round((performance.now() - bootMs) / 1_000);
    return `${await endRotationLoad(load)}; the site was healthy ${seconds} s after its boot`;
  },
};

/** Tries the stolen keys of web3 at the API and at Raft. Returns those that the Manager has not refused. */
async function acceptedKeys({ address }: System): Promise<string> {
  const script = `for port in 7400 7100; do for name in $(ls ${FOLDER}*/*.crt forged/*.crt | grep -v /ca.crt); do
      files="--cert $name --key $(dirname $name)/node.key"
      answer=$(curl -sik -m 5 $files https://${address}:$port/v1/server/listTokens) || continue
      echo "$answer" | grep -q refuses || echo "$name at $port: $answer"
    done; done`;
  return (await WEB3.run(script)).trim();
}

export const stolenServer: Check = {
  title: "The CA is rotated after a theft: the stolen disk opens nothing, and a server that was off needs a token",
  async run() {
    await given("three servers");
    leaves(null);
    await WEB1.run("ananta pool remove web web3");
    await WEB3.run(`systemctl disable --now ananta-mux ananta-agent ananta-manager
      ananta certs create operator/thief --ca ${FOLDER} --out forged`);
    const offer = await WEB1.run("ananta server remove web3 2>&1");
    expect(offer.includes("ananta ca rotate --stolen"), offer);
    const isFirstVoter = /web1 .* leader/.test(await untilSays(WEB1, "ananta server list", /^(?!.*web3).*learner/s));
    const [voter, learner] = isFirstVoter ? [WEB1, WEB2] : [WEB2, WEB1];
    expect((await acceptedKeys(voter)).includes("forged/node.crt at 7400"), "the thief gets in before the rotation");
    const expectLockedOut = async (system: System): Promise<void> => {
      const accepted = await acceptedKeys(system);
      expect(accepted === "", `${system.name} accepts ${accepted}`);
    };
    const load = await loadWithout(learner);
    const { output } = await voter.attempt("ananta ca rotate --stolen --wait 8s");
    expect(output.includes(`server ${learner.name} trusts only a stolen CA`), output);
    await expectLockedOut(voter);
    await learner.boot();
    await sleep(STRANDED_MS);
    await learner.run(
      `ananta join ${voter.address} ${tokenIn(await voter.run("ananta token create --roles host --uses 1"))}`,
    );
    await untilServedBy([WEB1, WEB2]);
    for (const system of [voter, learner]) {
      await system.run("systemctl restart --no-block ananta-manager");
      do await expectLockedOut(system);
      while ((await system.run("systemctl list-jobs --no-legend")).includes("ananta-manager"));
      await expectLockedOut(system);
    }
    return endRotationLoad(load);
  },
};
