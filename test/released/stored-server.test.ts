/**
 * Every later build must open what a release stored on a server of `ananta init`. `npm run lab -- install record` makes
 * the archives. Their keys belong to a site that no longer exists. All clocks here show the time of the recording.
 */
import { execFileSync } from "node:child_process";
import { X509Certificate } from "node:crypto";
import { mkdtempSync, readdirSync, readFileSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterAll, beforeAll, describe, expect, test } from "vitest";
import { createAgent } from "../../agent/agent.js";
import { agentConfig } from "../../agent/config.js";
import { HeldRanges } from "../../agent/control/held-ranges.js";
import { agentSettings } from "../../agent/settings.js";
import { formatFlow } from "../../cli/flows/five-tuple.js";
import type { LocalServer } from "../../cli/install/local-server.js";
import { choicesIn, readSetup } from "../../cli/install/setup.js";
import type { IpAddress } from "../../lib/core/brands.js";
import { LEVEL_OF } from "../../lib/core/feature-level.js";
import { OBJECT_KINDS } from "../../lib/objects/kinds.js";
import type { Disk } from "../../lib/runtime/env.js";
import { createNodeDisk } from "../../lib/runtime/node/disk.js";
import { LocalCa } from "../../lib/identity/local-ca.js";
import { knownManagers, readServer } from "../../lib/identity/server-folder.js";
import { nodeClock } from "../../lib/runtime/node/env.js";
import { AUDIT_SETTINGS, ChangeHistory } from "../../manager/history/change-history.js";
import { historyFolder } from "../../manager/history/history-backup.js";
import { HISTORY_SETTINGS, OwnershipHistory } from "../../manager/history/ownership-history.js";
import { readSnapshotFile } from "../../manager/raft/snapshot-file.js";
import { configOf, managerSettings } from "../../manager/settings.js";
import { createStateMachine } from "../../manager/state/index.js";
import { readStoppedReplica } from "../../manager/stopped-replica.js";
import { KeptView } from "../../mux/control/kept-view.js";
import { muxSettings } from "../../mux/settings.js";
import { silentLog } from "../kit/silent-log.js";
import { testSeed, VirtualWorld } from "../kit/virtual-world.js";
import { RELEASES } from "./releases.js";

const WITHOUT_INIT = ["0.1.0", "0.2.0"];
/** Their closed connections were still on hold at the recording, so the file `ended-flows` is empty. */
const WITHOUT_ENDED_FLOWS = ["0.4.0"];
const ADDRESS = "10.0.0.11" as IpAddress;

/** Fields of the items in `said/`, which are the output of the release's own commands. */
interface Said {
  readonly objects: {
    readonly kind: string;
    readonly metadata: { readonly name: string; readonly generation: number };
    readonly spec: { readonly address?: string };
  };
  readonly server: { readonly name: string };
  readonly token: { readonly id: string };
  readonly credential: { readonly id: string };
  readonly history: { readonly index: number; readonly action: string };
  readonly flows: { readonly flow: string; readonly endedAt: string | null };
  readonly snat: {
    readonly vip: IpAddress;
    readonly dip: string;
    readonly state: string;
    readonly range: number;
    readonly rangeCount: number;
  };
}

async function bytesOf(parts: AsyncIterable<Uint8Array>): Promise<Buffer> {
  const all: Uint8Array[] = [];
  for await (const part of parts) all.push(part);
  return Buffer.concat(all);
}

describe.each(RELEASES.filter(({ version }) => !WITHOUT_INIT.includes(version)))("release $version", (release) => {
  const root = mkdtempSync(join(tmpdir(), "ananta-stored-"));
  const text = (path: string): string => readFileSync(join(root, path), "utf8");
  const said = <Name extends keyof Said>(name: Name): readonly Said[Name][] =>
    (JSON.parse(text(`said/${name}.json`)) as { items: Said[Name][] }).items;
  const settingsOf = (program: string): unknown => JSON.parse(text(`etc/ananta/${program}.json`));
  const clock = { ...nodeClock, wallMs: () => Number(text("said/wall-ms")) };
  const machine = { disk: createNodeDisk(root), clock, log: silentLog };
  const rangeCount = (isMeant: (block: Said["snat"]) => boolean): number =>
    said("snat").reduce((sum, block) => sum + (isMeant(block) ? block.rangeCount : 0), 0);

  beforeAll(() => {
    execFileSync("tar", ["-xzf", join(import.meta.dirname, "stored", `${release.version}.tar.gz`), "-C", root]);
  });
  afterAll(() => rmSync(root, { recursive: true }));

  test("the record of init, and the server's keys", async () => {
    const folder = join(root, "var/lib/ananta/server");
    const setup = await readSetup({ read: (path: string) => Promise.resolve(text(path)) } as LocalServer);
    expect(setup).toEqual(settingsOf("setup"));
    const server = readServer(folder)!;
    expect(server).toEqual(JSON.parse(text("var/lib/ananta/server/server.json")));
    expect(choicesIn(server.setup)).toEqual(setup!.choices);
    expect(knownManagers(folder)).toEqual(
      (JSON.parse(text("var/lib/ananta/server/managers.json")) as { addresses: string[] }).addresses,
    );

    const ca = new LocalCa(folder, clock);
    const renewed = await ca.issue(ca.own);
    expect(renewed.map(({ role }) => role).sort()).toEqual(["host", "manager", "mux", "operator"]);
    for (const { role, pem } of renewed) {
      const [before, after] = [text(`var/lib/ananta/server/${role}.crt`), pem].map((one) => new X509Certificate(one));
      expect(after!.subjectAltName).toBe(before!.subjectAltName);
      expect(after!.publicKey.equals(before!.publicKey)).toBe(true);
      expect(after!.verify(new X509Certificate(ca.certificate).publicKey)).toBe(true);
    }
  });

  test.runIf(release.featureLevel >= LEVEL_OF.keys).each(["mux", "host"])("the own folder of the role %s", (role) => {
    const folder = `var/lib/ananta/server-${role}`;
    expect(readServer(join(root, folder))).toEqual(JSON.parse(text(`${folder}/server.json`)));
    expect(knownManagers(join(root, folder))).toEqual(knownManagers(join(root, "var/lib/ananta/server")));
  });

  describe("the Manager's folder", () => {
    const config = () => {
      const stored = configOf(managerSettings.strict().parse(settingsOf("manager")));
      return { ...stored, dataFolder: join(root, stored.dataFolder) };
    };

    test("gives the backup that the release made of it, byte for byte", async () => {
      const { parts, damage } = await readStoppedReplica(machine, config(), true);
      expect(damage).toBeNull();
      expect((await bytesOf(parts)).toString("latin1")).toBe(readFileSync(join(root, "said/snapshot"), "latin1"));
    });

    async function restored() {
      const file = await readSnapshotFile(machine.disk, join(root, "said/snapshot"));
      const state = createStateMachine();
      state.restore([await bytesOf(file.chunks())], file.facts.snapshot.meta.index);
      await file.close();
      return state;
    }

    test("its backup has every kind of object, the servers and the tokens", async () => {
      const state = await restored();
      expect(state.featureLevel).toBe(release.featureLevel);
      const objects = OBJECT_KINDS.flatMap((kind) => state.objects(kind, null));
      expect(new Set(objects.map(({ ref }) => ref.kind)).size).toBeGreaterThanOrEqual(7);
      expect(objects.map(({ ref, generation }) => `${ref.kind}/${ref.name} ${generation}`).sort()).toEqual(
        said("objects")
          .map(({ kind, metadata }) => `${kind}/${metadata.name} ${metadata.generation}`)
          .sort(),
      );
      expect(state.servers.members().map(({ name }) => name)).toEqual(said("server").map(({ name }) => name));
      expect(
        state.servers
          .tokens()
          .map(({ id }) => id)
          .sort(),
      ).toEqual(
        said("token")
          .map(({ id }) => id)
          .sort(),
      );
    });

    test.runIf(release.featureLevel >= LEVEL_OF.keys)("its backup has the credentials and the second CA", async () => {
      const { servers } = await restored();
      expect(said("credential")).not.toEqual([]);
      expect(servers.credentials().map(({ id }) => id)).toEqual(said("credential").map(({ id }) => id));
      expect(servers.rotation).not.toBeNull();
    });

    test("has the audit log and the past owners of ports", async () => {
      const stores = { ...machine, folder: historyFolder(config().dataFolder) };
      const audit = await ChangeHistory.open({ ...stores, settings: AUDIT_SETTINGS });
      const { changes } = await audit.find({}, null, 1_000);
      await audit.stop();
      const lines = (all: readonly Said["history"][]) => all.map(({ index, action }) => `${index} ${action}`).sort();
      expect(changes.length).toBeGreaterThan(100);
      expect(lines(changes)).toEqual(lines(said("history")));

      const { vip, range, dip } = said("snat").find(({ state }) => state === "quarantined")!;
      const ownership = await OwnershipHistory.open({ ...stores, settings: HISTORY_SETTINGS });
      const owners = await ownership.ownersOf({ vip, protocol: 6 }, range);
      await ownership.stop();
      expect(owners).toMatchObject([{ tenant: "default", dip }]);
    });
  });

  test("the MUX's folder has the VIPs and all port ranges", async () => {
    const { dataFolder, clusterId } = muxSettings.strict().parse(settingsOf("mux"));
    const kept = (await KeptView.open(machine, join(root, dataFolder!), clusterId))!;
    const { items } = (await kept.read())!; // has compared them with the release's digest
    await kept.close(false);
    const vips = said("objects").flatMap(({ kind, spec }) => (kind === "Vip" ? [spec.address] : []));
    expect(items.flatMap((item) => (item.kind === "vip" ? [item.address] : [])).sort()).toEqual(vips.sort());
    const owned = rangeCount(({ state }) => state === "owned");
    expect(owned).toBeGreaterThan(0);
    expect(items.filter(({ kind }) => kind === "snat")).toHaveLength(owned);
  });

  test("an agent without Managers starts with the rules, port ranges and flows of its folder", async () => {
    const { name, clusterId, managers, dataFolder } = agentSettings.strict().parse(settingsOf("agent"));
    const world = new VirtualWorld({ seed: testSeed("stored agent"), logLevel: "info" });
    const env = world.env(name, { wallOffsetMs: clock.wallMs() - world.env("clock").clock.wallMs() });
    await copyFolder(world, env.disk, dataFolder);
    const io = { kind: "fabric", listen: `${name}:8000`, router: "router:8000", vmListen: `${name}:8001` } as const;
    const dips = [{ address: ADDRESS, nic: "machine:8002" }];
    const agent = createAgent(env, agentConfig({ name, clusterId, managers, dataFolder, io, dips }), {
      failed: (error) => expect.unreachable(error.message),
    });
    await world.run(agent.start());
    await world.advance(100);
    const { flows } = agent.dataplane.findFlows({}, 1_000, env.clock.nowMs());
    await world.run(agent.stop());

    const found = flows.map(({ tuple, end }) => `${formatFlow(tuple)} ${end === null ? "open" : "ended"}`);
    const wanted = said("flows").map(({ flow, endedAt }) => `${flow} ${endedAt === null ? "open" : "ended"}`);
    expect(new Set(wanted.map((line) => line.split(" ")[1]))).toEqual(new Set(["open", "ended"]));
    const isStored = (line: string): boolean => line.endsWith("open") || !WITHOUT_ENDED_FLOWS.includes(release.version);
    expect(found).toEqual(expect.arrayContaining(wanted.filter(isStored)));
    const held = await world.run(HeldRanges.open(env.disk, dataFolder, silentLog));
    expect(held.size).toBe(rangeCount(({ dip }) => dip === ADDRESS)); // with those of the Vip that was just deleted
  });

  /** Copies the agent's stores and files to a virtual disk. */
  async function copyFolder(world: VirtualWorld, disk: Disk, folder: string): Promise<void> {
    await world.run(disk.makeFolder(folder));
    for (const entry of readdirSync(join(root, folder), { withFileTypes: true })) {
      const path = `${folder}/${entry.name}`;
      if (entry.isFile()) {
        const file = await world.run(disk.openFile(path));
        await world.run(file.writeAt(0, readFileSync(join(root, path))).then(() => file.close()));
        continue;
      }
      const stored = await machine.disk.openStore(join(root, path));
      const puts = (await stored.iterator().all()).map(([key, value]) => ({ type: "put" as const, key, value }));
      await stored.close();
      const copy = await world.run(disk.openStore(path));
      await world.run(copy.batch(puts).then(() => copy.close()));
    }
  }
});
