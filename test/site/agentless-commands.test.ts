/** Backends without an agent, as operators and tenants meet them in commands. */
import { afterEach, expect, test } from "vitest";
import type { Port } from "../../lib/core/brands.js";
import { parseAnswer } from "../../sandbox/endpoints/identity-server.js";
import { BACKEND_PORT } from "../../sandbox/site.js";
import { DATA_PORT, Session, VIP } from "./database-site.js";
import { type EverydaySite, everydaySite } from "./everyday-site.js";
import { serverAddresses } from "./whole-site.js";

const [A, B] = ["10.9.0.1", "10.9.0.2"] as const;
const EXPOSE = `expose api --address ${VIP} --port ${DATA_PORT}:${BACKEND_PORT} --to ${A},${B}`;
const PRICE =
  "sees a server's address instead of the client's, replies pass that server, and a connection ends with it";

let made: EverydaySite;
/** The router drops packets that have all these IPv4 addresses. */
let cut: readonly string[] = [];
afterEach(() => made.site.stop());

async function begin(user?: string): Promise<EverydaySite> {
  cut = [];
  const firewall = (packet: Uint8Array): boolean => {
    const ends = [12, 16].map((at) => packet.subarray(at, at + 4).join("."));
    return cut.length > 0 && cut.every((one) => ends.includes(one));
  };
  const shape = { hosts: [["10.0.0.11"], []], agentless: [A, B], managers: 1, firewall };
  return (made = await everydaySite(expect.getState().currentTestName!, shape, user));
}

const specOf = async (pool: string) => (JSON.parse(await made.ok(`get pool ${pool} -o json`)) as { spec: object }).spec;

test("a capture that runs only on hosts shares its name with no other one, whichever comes first", async () => {
  const { run, ok } = await begin();
  await ok(`${EXPOSE} --agentless`);
  await ok("pool add api 10.0.0.11");
  const [onHosts, withMuxes] = [`--dip ${A}`, "--dip 10.0.0.11"];
  for (const [at, [first, second]] of [
    [onHosts, `--dip ${B}`],
    [onHosts, withMuxes],
    [withMuxes, onHosts],
  ].entries()) {
    await ok(`capture start ${first} --name c${at}`);
    expect(await run(`capture start ${second} --name c${at}`)).toMatchObject({
      code: 1,
      out: "",
      err: expect.stringContaining(`capture "c${at}" takes other packets`) as string,
    });
    await ok(`capture stop c${at}`);
  }
});

test("expose offers carriers with their price, and uses them only on request", async () => {
  const { run, ok } = await begin();
  const plain = await run(EXPOSE);
  expect([plain.code, plain.out]).toEqual([3, expect.stringContaining(`add --agentless: the backend then ${PRICE}`)]);
  const { code, out, err } = await run(`${EXPOSE},10.0.0.11 --agentless`);
  expect([code, err]).toEqual([0, ""]);
  expect(out).toContain(`${A}, ${B}: without an agent, a backend ${PRICE}`);
  expect(out).toContain("is served by 3 of 3 backends, and survives the loss of any one server");
  expect(await specOf("api")).toMatchObject({
    members: [{ agentless: true }, { agentless: true }, expect.not.objectContaining({ agentless: true })],
    probe: { unhealthyThreshold: 2 },
  });
  expect(await ok(`${EXPOSE},10.0.0.11`)).toContain("backendpool/api unchanged");
  expect((await run("pool add api 10.9.0.3")).err).toContain("add --agentless");
  expect((await run("pool add api 10.9.0.3 --carriers host-2")).err).toContain(`10.9.0.3: without an agent`);
  expect(await ok("describe pool api")).toMatch(/Carriers: +host-2\n[^]*10.9.0.1 .* via host-2 +up/);
});

test("expose asks a user at a terminal once, and takes a no", async () => {
  const { run, ok } = await begin();
  const asked: string[] = [];
  const saying = (answer: boolean) => ({
    confirm: (question: string) => Promise.resolve(asked.push(question) > 0 && answer),
  });
  expect((await run(EXPOSE, saying(false))).code).toBe(3);
  expect(await ok(EXPOSE, saying(true))).toContain("is served by 2 of 2 backends");
  await ok(EXPOSE, saying(false));
  expect(asked).toEqual([1, 2].map(() => `${A}, ${B}: without an agent, a backend ${PRICE}. Go on with --agentless?`));
});

test("expose changes nothing after Ctrl-C at its question", async () => {
  const { site, run, ok } = await begin();
  const confirm = () =>
    new Promise<boolean>((resolve) => site.world.env("desk").clock.setTimer(500, () => resolve(false)));
  const { err } = await run(EXPOSE, { confirm, interruptAfterMs: 400 });
  expect([err, await ok("get vips -o name")]).toEqual(["error: interrupted before the change (CANCELLED)\n", ""]);
});

test("a UDP service gets a health check that needs an answer, or a warning", async () => {
  const { site, run, ok } = await begin();
  site
    .agentless(A)
    .listenUdp(53 as Port, (query, _, reply) =>
      reply(Uint8Array.from(query, (byte, at) => (at === 2 ? byte | 0x80 : byte))),
    );
  await run(`expose dns --port 53/udp --to ${A}`);
  expect(await ok(`expose dns --port 53/udp --agentless`)).toContain("is served by 1 of 1 backend");
  expect(await specOf("dns")).toMatchObject({ probe: { protocol: "dns" } });
  cut = [A];
  await site.advance(2_200);
  expect((await run("pool health dns")).out).toMatch(/via host-1,host-2 +down/);
  expect((await run(`expose log --port 5353/udp --to ${B} --agentless`)).err).toContain(
    "udpPort takes silence for success",
  );
});

test("status names a carrier that fails, one that cannot carry, a single one, and none", async () => {
  const { site, run, ok } = await begin();
  await ok(`${EXPOSE} --agentless`);
  expect(await ok("status")).toMatch(/Health: +healthy/);
  const status = async () => Object.values(await run("status")).join("\n");
  cut = [A, serverAddresses(1)[0]];
  await site.advance(3_000);
  expect(await status()).toMatch(/degraded[^]*10.9.0.1 fails through host-1 \(.*\), and works through other carriers/);
  expect(await ok("pool health api")).toMatch(/10.9.0.1 +via host-1,host-2 +up +down via host-1: /);
  expect(await ok("get pools")).toMatch(/api +2 +2\/2 +2\/2 .*CarrierFails/);
  for (const command of [EXPOSE, `pool add api ${A}`])
    expect((await run(`${command} --carriers host-2,nobody`)).err).toContain('there is no host "nobody"');
  const carry = (...carriers: string[]) =>
    site.apply({
      metadata: { name: "api", tenant: "default" },
      backendPool: { members: [A, B].map((dip) => ({ dip, agentless: true })), carriers },
    });
  expect((await run(`${EXPOSE} --carriers host-2`)).out).toContain("does not survive the loss of host-2");
  expect(await status()).toContain(`only one carrier works for ${A}, ${B}, of 2 hosts that can carry`);
  await ok(`${EXPOSE} --carriers auto`);
  expect(await ok("pool health api")).toContain("via host-1,host-2");
  await carry("host-2", "nobody");
  expect((await run(`${EXPOSE} --agentless`)).err).toContain("warning: nobody cannot carry");
  await carry("nobody");
  const { code, out } = await run(`${EXPOSE} --agentless`);
  expect([code, out]).toEqual([3, expect.stringContaining(`${A}: none of the pool's carriers can carry it`)]);
  expect(await status()).toContain("no member of pool api is up");
});

test("the commands on flows name the client behind a backend's source port, and count a member once", async () => {
  const { site, run, ok } = await begin();
  await ok(`${EXPOSE} --agentless`);
  const sessions = Array.from({ length: 20 }, (_, n) => new Session(site, site.clients[n]));
  await site.advance(1_500);
  const ofA = sessions.filter(({ answer }) => parseAnswer(answer)?.by === A);
  const { tuple, answer } = ofA[0]!;
  const [client, saw] = [`${tuple.source}:${tuple.sourcePort}`, parseAnswer(answer)!.saw];
  const host = saw.startsWith(serverAddresses(1)[0]) ? "host-1" : "host-2";
  for (const flow of [`${saw} ${A}:${BACKEND_PORT}`, `${client} ${VIP}:${DATA_PORT}`])
    expect(await ok(`flow why tcp ${flow}`)).toContain(`${A} sees client ${client} as ${saw}, on ${host}`);
  const listed = await ok(`flow list --dip ${A} --open -t default`);
  expect(listed).toMatch(new RegExp(`${client}.* ${saw} +${A} +${host}`));
  expect(listed.trim().split("\n")).toHaveLength(1 + ofA.length);
  expect(await ok(`flow explain tcp ${client} ${VIP}:${DATA_PORT}`)).toMatch(
    new RegExp(`2 of 2 members[^]*${host} .* carries it`),
  );
  expect(await ok("describe vip api")).toMatch(new RegExp(`^ *${A} +${ofA.length} `, "m"));
  expect(await ok(`scope tcp ${VIP} ${DATA_PORT}`)).toMatch(
    /L4 OK[^]*10.9.0.\d sees client \S+ as 10.254.0.\d:\d+, on host-\d/,
  );
  await ok(`capture start --dip ${A}`);
  for (const session of ofA) session.write();
  await site.advance(1_000);
  await ok("capture stop");
  expect(await ok(`flow why tcp ${saw} ${A}:${BACKEND_PORT}`)).toContain("Captured:");
  expect(await ok(`flow reset --dip ${A}`)).toContain("host-2");
  await site.advance(100);
  expect(sessions.filter(({ end }) => end === "reset")).toEqual(ofA);
  site.agentless(A).unlisten(BACKEND_PORT);
  expect((await run(`scope tcp ${VIP} ${DATA_PORT}`)).out).toContain(`${A}: nothing listens on port ${BACKEND_PORT}`);
});

test.for(["shop", "default"])(
  "an operator of tenant %s reaches only the networks that the site allows",
  async (name) => {
    const { site, run, ok } = await begin(`tenant/${name}/bob`);
    const allow = (agentlessNetworks: string[]) => site.apply({ metadata: { name }, tenant: { agentlessNetworks } });
    const expose = (to: string) => `expose api -t ${name} --port 80:${BACKEND_PORT} --to ${to} --agentless`;
    const refusal = async (to: string) => (await run(expose(to))).err;
    expect(await refusal(A)).toContain(`${A} lies in none of the agentlessNetworks of tenant ${name}`);
    const files = {
      "t.yaml": `{apiVersion: ananta/v1, kind: Tenant, metadata: {name: ${name}}, spec: {agentlessNetworks: [10.0.0.0/8]}}`,
    };
    expect((await run("apply -f t.yaml", { files })).err).toContain("may not change or delete Tenant");
    await allow([`${A}/32`, "10.254.0.0/15"]);
    expect(await refusal(B)).toContain("lies in none of the agentlessNetworks");
    expect(await refusal(site.plan.muxes[0]!.address)).toContain("belongs to a server of this site");
    if (name === "shop")
      expect(await refusal(serverAddresses(1)[0])).toContain("belongs to a backend of another tenant");
    expect(await ok(expose(A))).toContain("is served by 1 of 1 backend");
    await ok(`flow list -t ${name}`);
    await expect(allow(["10.8.0.0/16"])).rejects.toThrow("would lie in none of them");
  },
);
