/** Sites lose their majority for good, and servers their addresses. */
import { until } from "../../../kit/until.js";
import { type Check, expect } from "../../checks/check.js";
import { on } from "../../site/commands.js";
import { SYSTEMS, WEB1, WEB2, WEB3 } from "../lan.js";
import { Load } from "../load.js";
import { install } from "../packages.js";
import { buildSite, given, leaves, tokenIn, untilServedBy } from "../sites.js";
import { expectNone, otherMembers } from "../states.js";
import type { System } from "../system.js";

/** Time in ms without a late connection after which a failover counts as over. */
export const CALM_MS = 3_000;

export const untilSays = (system: System, command: string, text: RegExp): Promise<string> =>
  until(`${String(text)} from ${command}`, async () => {
    const { output } = await system.attempt(`${command}; sleep 0.5`);
    return expect(text.test(output), output);
  });

export const untilFenced = (system: System): Promise<string> =>
  untilSays(system, "systemctl show ananta-manager -p ExecMainStatus -p ActiveState", /=78\s+ActiveState=failed/);

export const lostVoter: Check = {
  title: "The voter of two servers is lost for good: one command recovers the site, and a new server joins",
  async run() {
    await given("two servers");
    leaves(null);
    const failover = await Load.begin();
    await WEB1.switchOff();
    await untilSays(WEB2, "ananta status", /1 of 2 live, 1 unknown.*ananta recover/s);
    const { outageMs } = await failover.until("new connections", ({ calmMs }) => calmMs > CALM_MS);
    const load = await Load.begin();
    await failover.stop();
    const said = await WEB2.run("ananta recover --yes");
    expect(/may be lost.*web1 is removed/s.test(said), said);
    await WEB3.run(`ananta join ${WEB2.address} ${tokenIn(said)}`);
    await WEB3.run(`ananta pool add web web3; ananta pool remove web ${WEB1.address}`);
    await WEB1.boot();
    await untilFenced(WEB1);
    const again = await WEB1.attempt("ananta recover --yes");
    expect(again.code === 1, `the former voter makes a second site:\n${again.output}`);
    await WEB1.run("ananta leave");
    const { summary, outageMs: laterMs } = await load.endWithoutFailure();
    await untilServedBy([WEB2, WEB3]);
    expectNone(await otherMembers([WEB2, WEB3]));
    return `failover in ${Math.round(outageMs)} ms; then ${summary}, delayed by at most ${Math.round(laterMs)} ms`;
  },
};

export const cutOffManagers: Check = {
  title: "One of three servers recovers from a backup; a Manager that was cut off ends, and a stopped one rejoins",
  async run() {
    await given("three servers");
    leaves(null);
    await WEB3.run("ananta cluster snapshot save backup.snap");
    await WEB1.run("ip link set eth0 down");
    await WEB2.run("systemctl stop ananta-manager");
    await untilSays(WEB3, "ananta status", /Leader: +none/);
    const said = await WEB3.run("ananta recover --yes --from backup.snap");
    expect(/web1 is removed.*web2 stays/s.test(said), said);
    await WEB1.run("ip link set eth0 up");
    await untilFenced(WEB1);
    await WEB2.run("ananta recover");
    await untilSays(WEB2, "ananta server list", /web2 .* learner +live +connected/);
    return "web1 has ended, and web2 is a learner";
  },
};

export async function changeAddress(system: System, address: string): Promise<void> {
  await system.run(`sed -i s/${system.address}/${address}/ /etc/systemd/network/eth0.network
    ip -4 address flush dev eth0; systemctl restart systemd-networkd`);
  await untilSays(system, "ananta status --timeout 1s", /no longer has that address/);
}

export const changedAddresses: Check = {
  title: "Each of two servers gets another address, says so, and is followed by one command",
  async run() {
    await given("two servers");
    leaves(null);
    for (const [system, address] of [
      [WEB1, "10.0.0.21"],
      [WEB2, "10.0.0.22"],
    ] as const) {
      await changeAddress(system, address);
      await untilSays(system, "ananta restart", /does not start: .* ananta readdress/);
      await system.run("ananta readdress");
      await untilServedBy([WEB1, WEB2]);
    }
    for (const system of [WEB1, WEB2]) await system.switchOff();
    await Promise.all([WEB1, WEB2].map((system) => system.boot()));
    await WEB3.run(`ananta join 10.0.0.21 ${tokenIn(await untilSays(WEB2, "ananta token create", /ananta join/))}`);
    await WEB3.run("ananta pool add web web3");
    await untilServedBy(SYSTEMS);
    return "they serve after a boot, and a third one joins";
  },
};

export const openMetrics: Check = {
  title: "With --metrics all targets of Prometheus answer, processes have their names, and an upgrade keeps a mask",
  async run() {
    await given("installed");
    leaves(null);
    await buildSite([WEB1, WEB2], "--metrics");
    const targets = (await WEB2.run("ananta server prometheus")).match(/[\d.]+:750\d/g) ?? [];
    for (const target of targets) await on("client", `curl -fsS -o /dev/null http://${target}/metrics`);
    const sockets = await WEB2.run("ss -ltnp");
    for (const name of ["manager", "mux", "agent"]) expect(sockets.includes(`"ananta-${name}"`), sockets);
    await WEB2.run(
      "systemctl disable --now ananta-mux; rm /etc/systemd/system/ananta-mux.service; systemctl mask ananta-mux",
    );
    await install(WEB2);
    await WEB2.run('[ "$(systemctl is-enabled ananta-mux) $(systemctl is-active ananta-mux)" = "masked inactive" ]');
    return expect(targets.length === 6, targets.join(" "));
  },
};
