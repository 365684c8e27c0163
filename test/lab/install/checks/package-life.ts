/** Upgrades and removals of the packages on servers that serve. */
import { FEATURE_LEVEL_MAX, LEVEL_OF } from "../../../../lib/core/feature-level.js";
import { NEWEST_RELEASE, type Release, RELEASE_0_3 } from "../../../released/releases.js";
import { type Check, expect } from "../../checks/check.js";
import { Guide } from "../guide.js";
import { SYSTEMS, WEB1, WEB2, WEB3 } from "../lan.js";
import { Load } from "../load.js";
import { expectBareNetwork } from "../network-state.js";
import { archive, debianPackage, install, newerDebianPackage, releasedPackage, VERSION } from "../packages.js";
import { buildSite, given, leaves, tokenIn, typeCommands, untilServedBy } from "../sites.js";
import type { System } from "../system.js";
import { expectRolesApart, untilNoSharedKeys } from "./roles.js";

/** Returns the programs that the units run. Linux appends " (deleted)" to one whose file is gone. */
async function programsOf(system: System): Promise<readonly string[]> {
  const lines = await system.run(`for role in manager mux agent; do [ -e /etc/ananta/$role.json ] || continue
    readlink /proc/$(systemctl show --property MainPID --value ananta-$role)/exe; done`);
  return [...new Set(lines.trim().split("\n"))];
}

/** Throws unless all units run the current copy in `root`, which is not `former`, and the only one. */
async function expectNewCopy(system: System, root: string, former: readonly string[]): Promise<void> {
  const programs = (await programsOf(system)).join();
  const copies = (await system.run(`echo ${root}/copy.*/node`)).trim();
  expect(programs === copies && !former.includes(programs), `${system.name} runs ${programs}, and has ${copies}`);
}

async function expectNoFiles(system: System): Promise<void> {
  const left = await system.run("find / -xdev -iname '*ananta*' ! -path '/root/*' ! -path '/var/log/*' -print -prune");
  expect(left === "", `files are left:\n${left}`);
}

export const upgrade: Check = {
  title: "A newer Debian package is installed on one server after the other under load",
  async run() {
    await given("three servers");
    const file = await newerDebianPackage();
    const load = await Load.begin();
    for (const system of SYSTEMS) {
      const former = await programsOf(system);
      await system.run(`dpkg --unpack ${system.receive(file)}`);
      const unpacked = (await programsOf(system)).join();
      expect(unpacked === former.join(), `the files of running processes have changed: ${unpacked}`);
      await system.run("dpkg --configure ananta");
      await expectNewCopy(system, "/usr/lib/ananta", former);
    }
    await untilServedBy(SYSTEMS);
    return (await load.endWithoutFailure()).summary;
  },
};

/** Returns the site's feature level, and the versions of its Managers. */
async function versionsOfSite(): Promise<{ readonly level: number; readonly versions: string }> {
  const { featureLevel, replicas } = JSON.parse(await WEB1.run("ananta status -o json")) as {
    readonly featureLevel: number;
    readonly replicas: readonly { readonly version: string }[];
  };
  return { level: featureLevel, versions: [...new Set(replicas.map(({ version }) => version))].join() };
}

const upgradeOf = (release: Release): Check => ({
  title: `docs/how-to/upgrade.md upgrades release ${release.version} under load, and the servers then have keys for their roles`,
  async run() {
    await given("bare");
    leaves(null);
    const file = releasedPackage(release);
    await Promise.all(SYSTEMS.map((system) => install(system, file)));
    await buildSite([WEB1, WEB2]);
    // A server without the role manager cannot drain itself, and must ask for the certificates of its roles.
    await WEB3.run(`ananta join ${WEB1.address} ${tokenIn(await WEB1.run("ananta token create --roles mux,host"))}`);
    await WEB1.run("ananta pool add web web3");
    await untilServedBy(SYSTEMS);
    const before = await versionsOfSite();
    const isRelease = before.versions === release.version && before.level === release.featureLevel;
    expect(isRelease, `${before.versions} at level ${before.level}`);
    for (const system of SYSTEMS) {
      await system.run("rm *.deb");
      system.receive(await debianPackage());
    }
    const former = (await Promise.all(SYSTEMS.map(programsOf))).flat();
    const guide = new Guide("how-to/upgrade");
    const load = await Load.begin();
    await guide.follow("Install the new package");
    for (const system of SYSTEMS) await expectNewCopy(system, "/usr/lib/ananta", former);
    await untilServedBy(SYSTEMS);
    const { level, versions } = await versionsOfSite();
    expect(versions === VERSION && level === before.level, `${versions} at level ${level}`);
    if (level < LEVEL_OF.keys) await WEB1.run("[ ! -e /var/lib/ananta/server-mux ]");
    if (level < FEATURE_LEVEL_MAX) await guide.follow("Switch on the new features");
    const raisedMs = performance.now();
    await untilNoSharedKeys();
    const seconds = Math.round((performance.now() - raisedMs) / 1_000);
    await untilServedBy(SYSTEMS);
    const { summary } = await load.endWithoutFailure();
    for (const system of SYSTEMS) await expectRolesApart(system);
    return `${summary}; own keys and users ${seconds} s after cluster upgrade`;
  },
});

export const upgradeOfRelease = upgradeOf(NEWEST_RELEASE);
export const upgradeOfSharedKeys = upgradeOf(RELEASE_0_3);

export const removal: Check = {
  title: "Removing the package leaves the network as it was, and installing it again brings the server back",
  async run() {
    await given("three servers");
    await WEB1.run("dpkg --remove ananta; [ ! -e /usr/lib/ananta ]; [ -d /var/lib/ananta/manager ]");
    const compared = await expectBareNetwork(WEB1);
    await install(WEB1);
    await untilServedBy(SYSTEMS);
    return compared;
  },
};

export const purge: Check = {
  title: "Purging the package after a crash of its processes leaves no file and nothing in the network",
  async run() {
    await given("three servers");
    leaves(null);
    await WEB3.run(`systemctl kill --signal STOP ananta-mux ananta-agent
      systemctl --no-block stop ananta-mux ananta-agent; systemctl kill --signal KILL ananta-mux ananta-agent || true
      dpkg --purge ananta`);
    await expectNoFiles(WEB3);
    return expectBareNetwork(WEB3);
  },
};

export const fromArchive: Check = {
  title: "The archive installs, upgrades under load and removes Ananta as the Debian package does",
  async run() {
    await given("bare");
    leaves(null);
    const servers = [WEB1, WEB2];
    const file = await archive();
    const unpack = "umask 077; tar --no-same-permissions -xf"; // as a careful user without root would
    await Promise.all(servers.map((system) => system.run(`${unpack} ${system.receive(file)}; ananta-*/install.sh`)));
    const { code, output } = await WEB1.attempt(`dpkg -i ${WEB1.receive(await debianPackage())}`);
    expect(code !== 0 && output.includes("would hide"), `the Debian package beside it:\n${output}`);
    await typeCommands(servers);
    await untilServedBy(servers);
    const load = await Load.begin();
    const former = await programsOf(WEB1);
    await WEB1.run("ananta-*/install.sh");
    await expectNewCopy(WEB1, "/opt/ananta", former);
    const { summary } = await load.endWithoutFailure();
    await WEB2.run("ananta-*/install.sh --purge");
    await expectNoFiles(WEB2);
    return `${summary}; ${await expectBareNetwork(WEB2)}`;
  },
};
