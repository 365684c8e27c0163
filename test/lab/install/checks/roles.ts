/** Each process of a server has its own user and key. */
import { until } from "../../../kit/until.js";
import { type Check, expect } from "../../checks/check.js";
import { SYSTEMS, WEB1, WEB2, WEB3 } from "../lan.js";
import { Load } from "../load.js";
import { given, leaves, tokenIn, untilServedBy } from "../sites.js";
import type { System } from "../system.js";

/** The user of each program, and the entries of /var/lib/ananta that it may read or write. */
const OWN = { mux: "ananta-mux mux server-mux", agent: "ananta-agent agent server-host" };

/** Throws if a MUX or agent can read a file of another role, or change any settings. */
export async function expectRolesApart(system: System): Promise<void> {
  for (const [program, expected] of Object.entries(OWN)) {
    const found = await system.run(`cd /; user=$(stat -c %U /proc/$(systemctl show -P MainPID ananta-${program})/)
      look() { setpriv --reuid $user --regid $user --init-groups find "$@" 2>/dev/null || true; }
      echo $user $(look /var/lib/ananta -mindepth 1 -readable | cut -d/ -f5 | sort -u) $(look /etc/ananta -writable)`);
    expect(found.trim() === expected, `the ${program} of ${system.name} has: ${found}`);
  }
  const keys = await system.run("sha256sum /var/lib/ananta/server*/node.key | cut -c-64 | sort -u | wc -l");
  expect(Number(keys) === 3, `${system.name} has ${keys} different keys`);
}

export const untilNoSharedKeys = (): Promise<unknown> =>
  until("keys for all roles", async () => !(await WEB1.run("ananta server list")).includes("share one key"));

export const rolesApart: Check = {
  title: "MUX and Host Agent have their own users and keys, and read no file of another role",
  async run() {
    await given("three servers");
    for (const system of SYSTEMS) await expectRolesApart(system);
    await untilNoSharedKeys();
    return Object.values(OWN).join("; ");
  },
};

export const serverWithoutManager: Check = {
  title: "A server without a Manager follows the rotation after a theft, and its MUX ends when it is removed",
  async run() {
    await given("three servers");
    leaves(null);
    const token = tokenIn(await WEB1.run("ananta token create --roles mux,host"));
    await WEB3.run(`ananta leave; ananta join ${WEB1.address} ${token}`);
    await untilServedBy(SYSTEMS);
    await expectRolesApart(WEB3);
    const load = await Load.begin();
    await WEB2.run("ananta ca rotate --stolen --wait 60s");
    await WEB3.run("ananta leave --dry-run; ananta restart");
    const { summary } = await load.endWithoutFailure();
    await WEB1.run("ananta pool remove web web3; ananta server remove web3; ananta ca rotate --stolen --wait 60s");
    await until(
      "the end of the removed MUX",
      async () => (await WEB3.attempt("systemctl is-active ananta-mux")).code !== 0,
    );
    await WEB3.run("ananta leave");
    return summary;
  },
};
