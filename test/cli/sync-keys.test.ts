/** A server from before feature level 9 gets keys and users for its roles. */
import { expect, test } from "vitest";
import { AnantaError } from "../../lib/core/errors.js";
import { FakeServer } from "./fake-server.js";

const UNATTENDED = "sync-keys --unattended";
const SHARED = ["ananta server", "ananta server", "ananta server"];
const SEPARATE = ["ananta server", "ananta-mux server-mux", "ananta-agent server-host"];

async function joinedAt(featureLevel: number): Promise<FakeServer> {
  const server = new FakeServer();
  server.site.featureLevel = featureLevel;
  await server.run("join 10.0.0.12 TOKEN");
  server.site.featureLevel = 9;
  server.changes.length = 0;
  return server;
}

const unitOf = ({ files }: FakeServer, program: string) => files.get(`/etc/systemd/system/ananta-${program}.service`)!;

/** The user of each process, and the folder of its key. */
const identities = (server: FakeServer): readonly string[] =>
  ["manager", "mux", "agent"].map((program) => {
    const folder = /([\w-]+)\/node\.key/.exec(server.files.get(`/etc/ananta/${program}.json`)!)![1]!;
    return `${/^User=(.*)$/m.exec(unitOf(server, program))![1]!} ${folder}`;
  });

const steps = ({ changes }: FakeServer): readonly string[] => changes.filter((one) => /turn|restart|drain/.test(one));

function failAsOwnUser(server: FakeServer, program: string): void {
  server.failure = (change) =>
    change.includes(`restart ananta-${program}`) && unitOf(server, program).includes("User=ananta-")
      ? new AnantaError("INTERNAL", "no access")
      : null;
}

test("a new server has them from the start, and is not restarted", async () => {
  const server = await joinedAt(9);
  await server.run(UNATTENDED);
  expect([identities(server), steps(server)]).toEqual([SEPARATE, ["end turn"]]);
});

test("nothing changes while the site can still go back to the former release", async () => {
  const server = await joinedAt(8);
  server.site.featureLevel = 8;
  expect((await server.run("sync-keys")).out).toContain("ananta cluster upgrade");
  expect([identities(server), server.changes]).toEqual([SHARED, []]);
});

test("it waits for its turn, and keeps the operator's settings", async () => {
  const server = await joinedAt(8);
  const file = "/etc/ananta/mux.json";
  server.files.set(file, server.files.get(file)!.replace("{", '{"logLevel": "debug",'));
  server.site.turns = ["web2"];
  expect((await server.run(UNATTENDED)).code).toBe(0);
  expect(steps(server).join(", ")).toBe(
    "ask for turn, ask for turn, drain, systemctl restart ananta-agent.service, undrain, " +
      "systemctl restart ananta-mux.service, end turn",
  );
  expect(identities(server)).toEqual(SEPARATE);
  expect(JSON.parse(server.files.get(file)!)).toMatchObject({ logLevel: "debug" });
});

test.each(["mux", "agent"])(
  "if the %s fails as its own user, all goes back until an operator repeats it",
  async (program) => {
    const server = await joinedAt(8);
    failAsOwnUser(server, program);
    expect((await server.run(UNATTENDED)).err).toContain(`ananta-${program} does not start`);
    expect([identities(server), server.site.drain]).toEqual([SHARED, null]);
    server.failure = () => null;
    server.changes.length = 0;
    expect([(await server.run(UNATTENDED)).code, server.changes]).toEqual([3, []]);
    await server.run("sync-keys");
    expect(identities(server)).toEqual(SEPARATE);
  },
);

test.each([
  ["switch", SEPARATE],
  ["way back", SHARED],
])("the next boot completes the %s after a loss of power at any step", async (_, expected) => {
  for (let count = 0, isWhole = false; !isWhole; count++) {
    const server = await joinedAt(8);
    if (expected === SHARED) failAsOwnUser(server, "mux");
    server.powerFor = count;
    await server.run(UNATTENDED);
    isWhole = server.powerFor >= 0;
    server.boot();
    await server.run(UNATTENDED);
    expect([identities(server), server.site.drain], `after ${count} changes`).toEqual([expected, null]);
  }
});

test("a check that an interrupted switch has broken is no excuse at the next boot", async () => {
  const server = await joinedAt(8);
  server.failure = (change) => {
    if (change.includes("restart ananta-agent")) server.powerFor = 0;
    return null;
  };
  await server.run(UNATTENDED);
  Object.assign(server, { failure: () => null, notReady: { agent: { replica: "no access to the key" } } });
  server.boot();
  expect([(await server.run(UNATTENDED)).code, identities(server)]).toEqual([3, SHARED]);
});

test("a removed server gives up", async () => {
  const server = await joinedAt(8);
  server.failure = (change) =>
    change.endsWith("turn") ? new AnantaError("PERMISSION_DENIED", "gone", { removed: true }) : null;
  expect([(await server.run(UNATTENDED)).code, identities(server)]).toEqual([3, SHARED]);
});

test("a restart enables the units that an interrupted upgrade has only written", async () => {
  const server = await joinedAt(8);
  const link = "/etc/systemd/system/target.wants/ananta-keys.path";
  expect(server.files.delete(link)).toBe(true);
  await server.run("restart");
  expect(server.files.has(link)).toBe(true);
});
