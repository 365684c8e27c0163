/** Three servers on loopback found and join a site, as real processes with certificates. The tests are one story. */
import { execFile } from "node:child_process";
import { cpSync, existsSync, readdirSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { describe, expect, test } from "vitest";
import { foundSite, joinSite, leaveSite, registerFounder } from "../../lib/enrolment/enrol.js";
import { joinedServer } from "../../cli/install/joined-server.js";
import { enrolment, operator, servers } from "../../lib/client/methods.js";
import { AnantaError } from "../../lib/core/errors.js";
import { parseToken } from "../../lib/core/join-token.js";
import { LocalCa } from "../../lib/identity/local-ca.js";
import { watchRemoval } from "../../lib/identity/removal-watch.js";
import { identitySettings, knownManagers, readServer, writeCertificates } from "../../lib/identity/server-folder.js";
import { createNodeEnv, nodeClock } from "../../lib/runtime/node/env.js";
import { GrpcNetwork } from "../../lib/rpc/grpc-network.js";
import { silentLog } from "../kit/silent-log.js";
import { DEADLINE_MS, eventually } from "../kit/until.js";
import { provokeAll } from "../manager/messages/document.js";
import { joinedServers, ROOT } from "./joined-servers.js";

const DAY_MS = 86_400_000;

const { top, running, endpointOf, folderOf, serverOf, certificateOf, start, kill, ananta, untilListed } =
  joinedServers(19_310);
let token = "";

const joining = (n: number) => ({ ...serverOf(n), endpoint: endpointOf(1), token });
const isValid = (n: number, role: string): boolean => Date.parse(certificateOf(n, role).validTo) > Date.now();

/** Runs a MUX with the folder of server `n` until it ends, and returns its errors. */
function outputOfMux(n: number): Promise<string> {
  const { name, address, clusterId } = readServer(folderOf(n))!;
  const io = { kind: "fabric", listen: `${address}:19316`, router: `${address}:19313` };
  const settings = { name, clusterId, address: "192.0.2.1", managers: [endpointOf(1)], io };
  writeFileSync(join(top, "mux.json"), JSON.stringify({ ...settings, ...identitySettings(folderOf(n), "host") }));
  const words = [join(ROOT, "dist/mux/main.js"), "--config", join(top, "mux.json")];
  return new Promise((done) =>
    execFile(process.execPath, words, { timeout: DEADLINE_MS }, (_error, _out, err) => done(err)),
  );
}

/** Gives a server the certificates that it would have got `agoMs` ago. */
async function age(n: number, agoMs: number): Promise<void> {
  const ca = new LocalCa(folderOf(2), { ...nodeClock, wallMs: () => Date.now() - agoMs });
  const publicKey = certificateOf(n, "host").publicKey.export({ type: "spki", format: "der" }).toString("base64");
  await writeCertificates(folderOf(n), await ca.issue({ ...readServer(folderOf(n))!, publicKey }));
}

test("a site is founded, and three servers join it", async () => {
  const founder = await foundSite({ ...serverOf(1), roles: ["host"], certificateSeconds: 3_600, setup: "choices" });
  expect(await foundSite({ ...serverOf(1), roles: ["host"] })).toEqual(founder);
  start(1, "manager");
  await registerFounder({ folder: folderOf(1), timeoutMs: DEADLINE_MS });
  token = /^ananta join 127\.0\.0\.11:19311 (\S+)$/m.exec(await ananta(1, "token create"))![1]!;
  expect(await joinSite({ ...joining(4), roles: ["host"], dryRun: true })).toMatchObject({ setup: "choices" });
  expect(existsSync(folderOf(4))).toBe(false);
  await joinSite({ ...joining(4), roles: ["host"] });
  expect(readdirSync(folderOf(4)).sort()).toEqual(["ca.crt", "contact.json", "host.crt", "node.key", "server.json"]);
  start(4, "agent");
  for (const n of [2, 3]) {
    expect(await joinSite(joining(n))).toMatchObject({ nodeId: n, certificateSeconds: 3_600 });
    start(n, "manager");
  }
  await untilListed(3, /web4 .* connected\n.*web2 .* voter .*\n.*web3 .* voter /);
  await eventually(() => expect(knownManagers(folderOf(4))).toEqual([1, 2, 3].map(endpointOf)));
});

test("a caller without a certificate reaches only the methods for servers, with small requests", async () => {
  const network = new GrpcNetwork({ clock: nodeClock, log: silentLog, insecure: false, pin: parseToken(token).pin });
  const channel = network.connect(endpointOf(1));
  const limits = { deadlineMs: DEADLINE_MS };
  await expect(channel.call(operator.list, { kind: "Vip" }, limits)).rejects.toThrow("this method needs a certificate");
  await expect(channel.call(servers.createToken, {}, limits)).rejects.toThrow("this method needs a certificate");
  await expect(channel.call(enrolment.join, { name: "x".repeat(5_000) }, limits)).rejects.toThrow("up to 4096 bytes");
  const burst = await Promise.allSettled(Array.from({ length: 200 }, () => channel.call(enrolment.renew, {}, limits)));
  const codes = burst.map((one) => (one.status === "rejected" ? AnantaError.from(one.reason).code : "accepted"));
  expect([...new Set(codes)].sort()).toEqual(["STAGE_OVERLOADED", "UNAUTHENTICATED"]);
  channel.close();
});

describe("mistakes", () => {
  const otherToken = (): string => `${token.slice(0, -32)}${"0".repeat(32)}`;
  provokeAll<() => Promise<unknown>>(
    "The folder of a server",
    {
      "127.0.0.11:19311 is not a Manager of the site that made the token; check the address, and copy the token again":
        () => joinSite({ ...joining(5), token: otherToken() }),
      "this server belongs to another site; first: ananta leave": () =>
        joinSite({ ...joining(4), token: otherToken() }),
      '"web1:http" is not the address of a server; write for example 10.0.0.11': () =>
        joinSite({ ...joining(5), endpoint: "web1:http" }),
      "certificates live for 1 minute to 365 days": () =>
        foundSite({ ...serverOf(5), roles: [], certificateSeconds: 59 }),
      "no Manager of this site answers with that pin; copy it from: ananta ca show": async () => {
        throw new Error(/^error: (.*) \(/.exec(await ananta(4, `ca trust ${"0".repeat(32)}`))?.[1]);
      },
      "this server is no operator; run this on a server with the role manager, or give --certificates": async () =>
        joinedServer(folderOf(4))!.operator(),
    },
    (provoke) =>
      provoke().then(
        () => [],
        (caught: unknown) => (existsSync(folderOf(5)) ? [] : [AnantaError.from(caught).message]),
      ),
  );
});

test("a process renews its certificate when half of its life is over", async () => {
  await age(4, 1_800_000);
  const { serialNumber } = certificateOf(4, "host");
  await eventually(() => expect(certificateOf(4, "host").serialNumber).not.toBe(serialNumber));
});

test("a site whose certificates have all expired starts, without its first server", async () => {
  await kill(...running.keys());
  for (const n of [2, 3, 4]) await age(n, 7 * DAY_MS);
  expect(isValid(2, "operator") || isValid(4, "host")).toBe(false);
  start(4, "agent");
  for (const n of [2, 3]) start(n, "manager");
  await untilListed(2, /web1 .* voter, unreachable .*\n.*web4 .* {2}connected\n/);
});

test("a removed server is cut off and stays so, also when its name comes back", async () => {
  cpSync(folderOf(4), folderOf(9), { recursive: true });
  const { network, tls } = createNodeEnv({ logLevel: "silent", tls: identitySettings(folderOf(9), "host") });
  tls?.store.stop();
  const channel = network.connect(endpointOf(2));
  const refusal = (): Promise<string> =>
    channel.call(operator.list, {}, { deadlineMs: DEADLINE_MS }).then(String, (caught: unknown) => String(caught));
  expect(await refusal()).toContain("host/web4 may not list objects");
  expect(await ananta(3, "server remove web4 --keep-token")).toContain("server/web4 removed");
  await eventually(async () => expect(await refusal()).toContain("server web4 was removed from the site"));
  await kill("agent-4");
  // The first answer comes from the Managers, the second one from the folder.
  expect(await outputOfMux(9)).toContain("server web4 was removed from the site; run ananta leave there");
  rmSync(join(folderOf(9), "ca.crt"));
  await expect(watchRemoval({ clock: nodeClock, log: silentLog }, folderOf(9), () => {})).rejects.toThrow(
    "was removed",
  );
  await leaveSite({ folder: folderOf(4) });
  rmSync(folderOf(4), { recursive: true });
  await joinSite({ ...joining(4), endpoint: endpointOf(2), roles: ["host"], timeoutMs: DEADLINE_MS });
  expect(await ananta(3, "get hosts")).not.toContain("web4");
  expect(await refusal()).toContain("server web4 was removed from the site");
  channel.close();
});

test("a backup is restored on one server, and another one joins again", async () => {
  const backup = join(top, "backup.snap");
  await ananta(2, `cluster snapshot save ${backup}`);
  await kill("manager-2", "manager-3");
  const before = readServer(folderOf(2))!;
  const alone = { clusterEpoch: 2, replicas: before.replicas.filter(({ nodeId }) => nodeId === 2) };
  const settings = { ...alone, nodeId: 2, clusterId: before.clusterId, dataFolder: join(top, "manager-2-2") };
  writeFileSync(join(top, "restore.json"), JSON.stringify(settings));
  expect(await ananta(2, `cluster snapshot restore ${backup} --config ${join(top, "restore.json")}`)).toContain(
    "as epoch 2",
  );
  writeFileSync(join(folderOf(2), "server.json"), JSON.stringify({ ...before, ...alone }));
  start(2, "manager");
  await untilListed(2, /web2 .* leader .*\n.*web3 .* spare /);
  // A restore retires the node ids of the replicas that it leaves out.
  expect(await joinSite({ ...joining(3), endpoint: endpointOf(2) })).toMatchObject({ nodeId: 4, clusterEpoch: 2 });
  start(3, "manager");
  await untilListed(2, /web3 .* learner  /);
  await ananta(2, `certs create viewer/anna --ca ${folderOf(2)} --out ${join(top, "anna")}`);
  expect(await ananta(2, `server remove web3 --certificates ${join(top, "anna")}`)).toContain("viewer/anna may not");
});

test("the dead first server is removed, another one leaves, and the last one cannot", async () => {
  expect(await ananta(2, "server remove web1")).toContain("server/web1 removed");
  expect(await leaveSite({ folder: folderOf(2), timeoutMs: DEADLINE_MS })).toEqual({ voters: ["web3"] });
  await kill("manager-2");
  await leaveSite({ folder: folderOf(4) });
  await expect(leaveSite({ folder: folderOf(3) })).rejects.toMatchObject({ facts: { isLast: true } });
});
