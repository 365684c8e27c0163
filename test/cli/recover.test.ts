/** `recover`, `readdress`, switched-off units and open metrics, on a simulated server. */
import { describe, expect, test } from "vitest";
import { AnantaError } from "../../lib/core/errors.js";
import { changedAddress } from "../../lib/identity/changed-address.js";
import { FakeServer, link, SILENT, surveysOf } from "./fake-server.js";

const UNITS = "/etc/systemd/system";

async function installed(line = "init", server = new FakeServer()): Promise<FakeServer> {
  expect(await server.run(line)).toMatchObject({ code: 0 });
  server.changes.length = 0;
  return server;
}

const settingsOf = ({ files }: FakeServer, program: string): unknown =>
  JSON.parse(files.get(`/etc/ananta/${program}.json`)!);

async function expectRepeatable(given: () => Promise<FakeServer>, line: string): Promise<void> {
  const whole = await given();
  await whole.run(line);
  expect(whole.changes.length).toBeGreaterThan(5);
  for (const [count, next] of whole.changes.entries()) {
    const server = Object.assign(await given(), { powerFor: count });
    await server.run(line);
    server.boot();
    expect(await server.run(line), next).toMatchObject({ code: 0 });
    expect([server.files, server.site, server.running], next).toEqual([whole.files, whole.site, whole.running]);
  }
}

describe("recover", () => {
  test("says what may be lost, begins an epoch in a folder that the unit may write, and leaves MUX and agent", async () => {
    const server = Object.assign(await installed(), { agrees: () => true });
    const { code, out } = await server.run("recover");
    expect(code).toBe(0);
    expect(out).toMatch(/Changes after index 40 may be lost.*gone for good: web2.*epoch 2.*ananta join/s);
    expect(settingsOf(server, "manager")).toMatchObject({ clusterEpoch: 2, dataFolder: "/var/lib/ananta/manager-2" });
    expect(server.files.get(`${UNITS}/ananta-manager.service`)).toContain("StateDirectory=ananta/manager-2\n");
    expect([...server.site.removed]).toEqual(["web2"]);
    expect(server.changes.filter((change) => /mux|agent/.test(change))).toEqual([]);
  });

  test("changes nothing in a dry run, without consent, or if the majority returns during the question", async () => {
    const server = await installed();
    expect([(await server.run("recover --dry-run --yes")).code, (await server.run("recover")).code]).toEqual([0, 1]);
    server.agrees = () => Boolean((server.site.surveys = surveysOf({}, {})));
    expect((await server.run("recover")).err).toContain("the Managers have a majority");
    expect(server.changes).toEqual([]);
  });

  test.each([
    ["a later term", { lastTerm: 3, lastIndex: 41, commitIndex: 30 }, 1],
    ["a longer log of the same term", { lastTerm: 2, lastIndex: 46, commitIndex: 30 }, 1],
    ["only a higher commit index", { lastTerm: 2, lastIndex: 44, commitIndex: 44 }, 0],
    ["a longer log of an earlier term", { lastTerm: 1, lastIndex: 90, commitIndex: 30 }, 0],
    ["a higher commit index, and a build that tells no more", { commitIndex: 41 }, 1],
  ])("ranks survivors as Raft does: the other one has %s", async (_, other, code) => {
    const server = await installed();
    server.site.surveys = surveysOf({ lastTerm: 2, lastIndex: 45, commitIndex: 40 }, other, SILENT, SILENT, SILENT);
    const { err, ...run } = await server.run("recover --dry-run");
    expect([run.code, err.includes("web2 is at least as new")]).toEqual([code, code === 1]);
  });

  test("keeps servers that show any sign of life", async () => {
    const server = await installed();
    const refused = new AnantaError("UNAVAILABLE", "nothing listens", { refused: true });
    server.site.surveys = surveysOf({ hosts: [{ name: "web4", connectedHere: true }] }, {}, refused, SILENT, SILENT);
    expect((await server.run("recover --yes")).out).toMatch(/web2 stays.*web3 stays.*web4 stays/s);
    expect([...server.site.removed]).toEqual(["web5"]);
  });

  test("takes a backup where no Manager runs", async () => {
    const server = await installed();
    server.site.surveys = surveysOf(SILENT);
    expect((await server.run("recover --yes --from own.snap")).out).toContain(
      "All changes after own.snap (index 7) are lost",
    );
    expect(server.files.get("/var/lib/ananta/manager-2/data")).toBe("own.snap");
  });

  test.each([
    ["its MUX has followed an earlier recovery", { heardEpochs: [1, 2, 0] }, "", 3, true],
    ["the backup is of a later epoch", { backupEpoch: 4, heardEpochs: [4] }, " --from own.snap", 5, false],
    ["a process claims the last epoch", { heardEpochs: [0xffff_fffe] }, " --epoch 2", 2, false],
    ["this server has missed a recovery", {}, " --epoch 12", 12, false],
    ["a restore has taken the date", { heardEpochs: [20_270_101] }, " --epoch 20270102", 20_270_102, false],
  ])("begins an epoch that the site has not had: %s", async (_, known, from, clusterEpoch, warns) => {
    const server = await installed();
    Object.assign(server.site, known);
    const { code, out, err } = await server.run(`recover --yes${from}`);
    expect([code, out.includes("has recovered the site before")], err).toEqual([0, warns]);
    expect(settingsOf(server, "manager")).toMatchObject({ clusterEpoch });
  });

  test.each([
    [[20_270_101], "", "has followed epoch 20270101"],
    [[3], " --epoch 3", "has had epoch 3"],
    [[], " --epoch 1e3", '"1e3" is not a number'],
  ])("begins no epoch that may have been used: heard %j, with%s", async (heardEpochs, flag, said) => {
    const server = await installed();
    Object.assign(server.site, { heardEpochs });
    expect((await server.run(`recover --yes${flag}`)).err).toContain(said);
    expect(settingsOf(server, "manager")).toMatchObject({ clusterEpoch: 1 });
  });

  test("asks for a rotation if the backup is older than the CA", async () => {
    const server = await installed();
    Object.assign(server.site, { surveys: surveysOf(SILENT), needsRotation: true });
    expect((await server.run("recover --yes --from own.snap")).out).toContain("then run: ananta ca rotate");
  });

  test("starts the former Manager again if the folder cannot be written", async () => {
    const server = await installed();
    server.failure = (change) => (change === "restore" ? new AnantaError("STORAGE_FAILED", "the disk is full") : null);
    expect((await server.run("recover --yes")).err).toContain("the disk is full");
    expect([server.running.has("manager"), settingsOf(server, "manager")]).toMatchObject([true, { clusterEpoch: 1 }]);
  });

  test("gives another survivor a new Manager", async () => {
    const server = await installed();
    Object.assign(server.site, { surveys: surveysOf(SILENT, { identity: { clusterEpoch: 2 } }), nodeId: 4 });
    expect(await server.run("recover")).toMatchObject({ code: 0 });
    expect(settingsOf(server, "manager")).toMatchObject({ nodeId: 4 });
    expect(server.changes).not.toContain("restore");
  });

  test("finishes after a loss of power at any step", () => expectRepeatable(installed, "recover --yes"));
});

describe("readdress", () => {
  async function moved(line?: string): Promise<FakeServer> {
    const server = Object.assign(await installed(line), { interfaces: [link("eth0", "10.0.0.21")] });
    server.site.surveys = surveysOf(SILENT);
    return server;
  }

  test("leaves the former address in no file, and tells site and pools", async () => {
    const server = await moved();
    expect((await server.run("readdress --dry-run")).out).toContain("would move from 10.0.0.11 to 10.0.0.21");
    expect(server.changes).toEqual([]);
    expect(await server.run("readdress")).toMatchObject({ code: 0, err: "" });
    expect([...server.files].filter(([, text]) => text.includes("10.0.0.11"))).toEqual([]);
    expect(server.changes).toEqual(expect.arrayContaining(["move to 10.0.0.21", "members 10.0.0.11 to 10.0.0.21"]));
    expect((await server.run("readdress")).out).toContain("Nothing was changed");
  });

  test("on a host, takes the address of a Manager, and prints the commands for pools", async () => {
    const server = await moved("join 10.0.0.1 TOKEN --roles host");
    expect((await server.run("readdress --manager 10.0.0.31")).out).toContain("ananta pool add POOL 10.0.0.21");
    expect(server.site.managers[0]).toBe("10.0.0.31:7400");
  });

  test("finishes after a loss of power at any step", () => expectRepeatable(moved, "readdress"));

  test("is named by a server that lacks its address", () => {
    const server = { name: "web1", address: "10.0.0.11", roles: ["host"] } as const;
    expect(changedAddress(server, ["10.0.0.21"])).toContain("ananta readdress");
    expect(changedAddress(server, ["10.0.0.21", "10.0.0.11"])).toBeNull();
    expect(changedAddress({ ...server, roles: ["operator"] }, [])).toBeNull();
  });
});

test.each([
  ["ananta-mux.service", "masked"],
  ["ananta-backup.timer", "masked"],
  ["ananta-agent.service", "disabled"],
])("restart leaves %s %s, and restarts the others", async (unit, state) => {
  const server = await installed();
  server.files.delete(`${UNITS}/target.wants/${unit}`);
  if (state === "masked") server.files.set(`${UNITS}/${unit}`, "");
  server.boot();
  expect(await server.run("restart")).toMatchObject({ code: 0 });
  expect(server.changes.filter((change) => change.includes(unit))).toEqual([]);
  expect(server.changes).toContain("systemctl restart ananta-manager.service");
});

test.each([
  ["init", false, "127.0.0.1"],
  ["init --metrics", false, "0.0.0.0"],
  ["join 10.0.0.1 TOKEN --metrics", false, "0.0.0.0"],
  ["join 10.0.0.1 TOKEN", true, "0.0.0.0"],
  ["join 10.0.0.1 TOKEN --no-metrics", true, "127.0.0.1"],
])("%s, where the site has --metrics: %s, shows metrics at %s", async (line, metrics, host) => {
  const server = new FakeServer();
  server.site.setup = JSON.stringify({ bgp: null, vipPrefixes: [], muxSubnet: null, metrics });
  await installed(line, server);
  for (const [at, program] of ["manager", "mux", "agent"].entries())
    expect(settingsOf(server, program)).toMatchObject({ opsAddress: `${host}:750${at}` });
});
