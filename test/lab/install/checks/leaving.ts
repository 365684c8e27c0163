/** Servers leave their site, alive or dead. */
import { type Check, expect } from "../../checks/check.js";
import { sleep } from "../../site/commands.js";
import { SYSTEMS, WEB1, WEB2, WEB3 } from "../lan.js";
import { Load } from "../load.js";
import { expectBareNetwork } from "../network-state.js";
import { given, leaves, tokenIn, untilListed, untilServedBy } from "../sites.js";
import { expectNone, otherMembers } from "../states.js";

/** Time in ms in which the processes of a booted server would have reached the Managers. */
const RETURN_MS = 10_000;

export const leave: Check = {
  title: "The first server leaves under load, twice, and joins again",
  async run() {
    await given("three servers");
    leaves(null);
    const load = await Load.begin();
    await WEB1.run("ananta leave; ananta leave");
    const { failures } = await load.report();
    await load.stop();
    // Its open connections end with it.
    const ofNew = Object.keys(failures).filter((reason) => reason.startsWith("new"));
    expect(ofNew.length === 0, JSON.stringify(failures));
    await expectBareNetwork(WEB1);
    await untilListed([WEB2, WEB3]);
    await WEB2.run("ananta pool remove web 10.0.0.11");
    await untilServedBy([WEB2, WEB3]);
    await WEB1.run(`ananta join ${WEB2.address} ${tokenIn(await WEB2.run("ananta token create"))}`);
    await WEB1.run("ananta pool add web web1");
    await untilServedBy(SYSTEMS);
    leaves("three servers");
    return "no new connection failed, and its network was as before";
  },
};

export const removeDead: Check = {
  title: "A dead server is removed, and is refused when it boots again",
  async run() {
    await given("three servers");
    leaves(null);
    await WEB3.switchOff();
    await WEB1.run("ananta server remove web3; ananta server remove web3; ananta pool remove web 10.0.0.13");
    await untilServedBy([WEB1, WEB2]);
    // New processes have never heard of it.
    for (const system of [WEB1, WEB2]) await system.run("ananta restart");
    const load = await Load.begin();
    await WEB3.boot();
    await sleep(RETURN_MS);
    const { code, output } = await WEB3.attempt("ananta get vips");
    expect(code !== 0, `the removed server may read:\n${output}`);
    expectNone(await otherMembers([WEB1, WEB2]));
    const { summary } = await load.endWithoutFailure();
    await WEB3.run("ananta leave");
    await expectBareNetwork(WEB3);
    return `${summary} meanwhile; it is told "${output.trim()}"`;
  },
};
