/** Media servers behind one VIP send first from the ports of a rule. Phones answer each datagram at once. */
import { afterEach, expect, test } from "vitest";
import type { Port } from "../../lib/core/brands.js";
import type { Endpoint } from "../../sandbox/endpoints/endpoint.js";
import { address, poolObject, ruleObject, vipObject, WholeSite, type WholeSiteOptions } from "./whole-site.js";

const VIP = "203.0.113.10";
const VIP6 = "2001:db8:113::10";
const DIPS = ["10.1.0.1", "10.1.0.2", "10.1.0.3"];
const SHARED = { hosts: [DIPS.map((dip) => ({ dip, locator: "10.2.0.1" }))] };
const CALLS = 12;
const PHONE_PORT = 5_004 as Port;
const RTP = ruleObject("udp/10000 -> media:10000", { endPort: 10_100, sendFirst: true });
const SIP = ruleObject("udp/5060 -> media:5070", { sendFirst: true });

let site: WholeSite;
/** Sources of the datagrams that each phone has got. */
let heard: Map<Endpoint, Set<string>>;
afterEach(() => site.stop());

async function begin(name: string, options: Partial<WholeSiteOptions> = {}, vip = VIP, dips = DIPS): Promise<void> {
  const rules = [RTP, SIP, ruleObject("udp/7000 -> media:7000")];
  site = await WholeSite.start(
    { name, hosts: dips.map((dip) => [dip]), muxes: 3, managers: 1, clients: CALLS, clientsIpv6: CALLS, ...options },
    poolObject("media", dips),
    vipObject("media", vip, { rules, outbound: { pools: ["media"] } }),
  );
  heard = new Map();
  for (const phone of site.clients) {
    heard.set(phone, new Set());
    phone.listenUdp(PHONE_PORT, (payload, { source, sourcePort }, reply) => {
      heard.get(phone)!.add(`${source} ${sourcePort}`);
      reply(payload);
    });
  }
}

/** One port of a backend, and the phone that it talks to. */
class Call {
  received = 0;
  readonly #backend: Endpoint;
  readonly #port: Port;
  readonly #phone: Endpoint;

  constructor(backend: Endpoint, port: number, phone: Endpoint) {
    [this.#backend, this.#port, this.#phone] = [backend, port as Port, phone];
    backend.listenUdp(this.#port, () => (this.received += 1));
  }

  get heard(): readonly string[] {
    return [...heard.get(this.#phone)!];
  }

  send(): void {
    const ends = { source: this.#backend.address, destination: this.#phone.address };
    this.#backend.sendUdp({ ...ends, sourcePort: this.#port, destinationPort: PHONE_PORT }, Uint8Array.of(1));
  }

  sendFromPhone(vipPort: number = this.#port): void {
    const ends = { source: this.#phone.address, destination: address(VIP) };
    this.#phone.sendUdp({ ...ends, sourcePort: PHONE_PORT, destinationPort: vipPort as Port }, Uint8Array.of(1));
  }
}

function calls(backendOf = (at: number) => site.backend((at % 3) + 1), isIpv6 = false): readonly Call[] {
  const phones = site.clients.filter((phone) => phone.address.includes(":") === isIpv6);
  return phones.map((phone, at) => new Call(backendOf(at), 10_000 + 2 * at, phone));
}

/** Does this for each call, and expects that each backend gets one datagram by it. */
async function expectEach(all: readonly Call[], action: "send" | "sendFromPhone", withinMs = 50): Promise<void> {
  for (const call of all) call.received = 0;
  for (const call of all) call[action]();
  await site.advance(withinMs);
  expect(all.map(({ received }) => received)).toEqual(all.map(() => 1));
}

test.each([
  [VIP, DIPS],
  [VIP6, ["fd00:1::1", "fd00:1::2", "fd00:1::3"]],
])("phones hear from the backend's port of %s, and even their first answers return to it", async (vip, dips) => {
  await begin("first", {}, vip, dips);
  const all = calls(undefined, vip === VIP6);
  for (let round = 0; round < 3; round++) await expectEach(all, "send", round === 1 ? 1_000 : 50);
  expect(all.map((call) => call.heard)).toEqual(all.map((_, at) => [`${vip} ${10_000 + 2 * at}`]));
});

test("a single port keeps its backendPort, and the ports of other rules still use SNAT", async () => {
  await begin("others");
  const [sip, other] = [5_070, 7_000].map((port, at) => new Call(site.backend(1), port, site.clients[at]!));
  await expectEach([sip!, other!], "send");
  expect(sip!.heard).toEqual([`${VIP} 5060`]);
  expect(other!.heard).toEqual([expect.not.stringMatching(/ 7000$/)]);
});

test("a backend gets its flow from another one to which the phone's early datagrams have gone", async () => {
  await begin("early");
  const all = calls();
  for (let round = 0; round < 4; round++) {
    for (const call of all) call.sendFromPhone();
    await site.advance(300);
  }
  expect(all.some(({ received }) => received === 0)).toBe(true);
  await expectEach(all, "send");
});

test("backends that share a locator get their own answers", async () => {
  await begin("shared", SHARED);
  const all = calls((at) => site.backend(1, (at % 3) + 1));
  for (const withinMs of [50, 1_000, 50]) await expectEach(all, "send", withinMs);
});

test.each([
  ["of three hosts", {}, (n: number) => site.backend(n)],
  ["at one locator", SHARED, (n: number) => site.backend(1, n)],
])("backends %s that take turns with the same ports each get their answers", async (name, options, backendOf) => {
  await begin(name, options);
  const all = [1, 2, 3].map((n) => new Call(backendOf(n), 5_070, site.clients[0]!));
  for (const at of [0, 1, 0, 2, 1, 0]) await expectEach([all[at]!], "send", 1_500);
});

test("a backend that is in the pool twice sends first from the port of each member", async () => {
  await begin("twice");
  const members = [5_071, 5_072].map((port) => ({ dip: DIPS[0]!, port }));
  await site.apply(poolObject("media", [], { members }), vipObject("media", VIP, { rules: [SIP] }));
  const all = members.map(({ port }, at) => new Call(site.backend(1), port, site.clients[at]!));
  for (const withinMs of [50, 1_000, 50]) await expectEach(all, "send", withinMs);
  expect(all.map((call) => call.heard)).toEqual(all.map(() => [`${VIP} 5060`]));
});

test("calls go on through MUXes that have started since, also after a restart of the agents", async () => {
  await begin("restarts");
  const all = calls();
  await expectEach(all, "send", 2_000);
  for (const host of [1, 2, 3]) await site.restartAgent(host);
  for (const mux of [1, 2, 3]) await site.restartMux(mux);
  await site.advance(2_000);
  await expectEach(all, "sendFromPhone");
});

test("a dead MUX delays only the first new flows", async () => {
  await begin("dead MUX");
  const all = calls();
  site.killMux(1);
  await site.world.runUntil(() => site.nextHops(VIP) === 2, 60_000, "the routes of the MUX to go");
  await expectEach(all.slice(0, 3), "send", 600);
  await expectEach(all.slice(3), "send");
});

test("the flow of a backend that is down moves, and that backend cannot take it back", async () => {
  await begin("down");
  const phone = site.clients[0]!;
  const [first, ...others] = [1, 2, 3].map((host) => new Call(site.backend(host), 5_070, phone));
  await expectEach([first!], "send");
  const members = DIPS.map((dip, at) => ({ dip, adminState: at === 0 ? "down" : "" }));
  await site.apply(poolObject("media", DIPS, { members }));
  await site.advance(2_000);
  first!.received = 0;
  first!.send();
  await site.advance(6_000);
  first!.sendFromPhone(5_060);
  await site.advance(50);
  expect([first!.received, others[0]!.received + others[1]!.received]).toEqual([0, 2]);
});
