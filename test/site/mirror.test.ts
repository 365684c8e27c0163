/** A backend of a running site gets the packets of another one (virtual time). */
import { afterEach, expect, test } from "vitest";
import { parseIdentity } from "../../lib/core/identity.js";
import type { Port } from "../../lib/core/brands.js";
import { BACKEND_PORT } from "../../sandbox/site.js";
import * as methods from "../../manager/api/methods.js";
import { read } from "../packet/packet-kit.js";
import { Call } from "./call.js";
import { ananta as run, type Run } from "./desk.js";
import { destination, poolObject, ruleObject, vipObject, WholeSite } from "./whole-site.js";

const VIP = "203.0.113.10";
const [WEB, TARGET, NEIGHBOUR] = ["10.0.1.1", "10.0.2.1", "10.0.1.2"] as const;

let site: WholeSite;
afterEach(() => site.stop());

async function start(name: string): Promise<void> {
  site = await WholeSite.start(
    { name, hosts: [[WEB, NEIGHBOUR], [TARGET]], muxes: 2 },
    poolObject("web", [WEB]),
    vipObject("web", VIP, { rules: [ruleObject(`tcp/80 -> web:${BACKEND_PORT}`)] }),
  );
}

const ananta = (words: string): Promise<Run> => run(site, site.clients[1]!, words); // it has 20

/** Virtual time as text. */
const until = (ms: number): string =>
  // oxlint-disable-next-line no-restricted-globals -- reads no clock
  `${new Date(site.world.env("desk").clock.wallMs() + ms).toISOString().slice(0, 19)}Z`;

const session = (target: string, seconds: number, name = "watch") => ({
  metadata: { name },
  mirrorSession: { dip: WEB, target, until: until(seconds * 1_000) },
});

async function call(): Promise<void> {
  const one = new Call(site, site.clients[0]!, destination(VIP, 80)); // it has 20
  await site.advance(1_000);
  expect(one.end).toBe("closed");
}

test.each([TARGET, NEIGHBOUR])("%s gets every packet of a connection once, until the session ends", async (target) => {
  await start(`mirror to ${target}`);
  const flows: string[] = [];
  const backend = target === TARGET ? site.backend(2) : site.backend(1, 2);
  backend.listenUdp(4_789 as Port, (payload, { source }) => {
    const { flow, protocol } = read(payload.subarray(22));
    if (protocol === 6 && flow.includes("198.51.100.")) flows.push(`${source} ${flow}`);
  });
  await site.apply(session(target, 5));
  await site.advance(100);
  await call();
  const { flows: found } = await site.managers.call(1, methods.OPERATOR_FIND_FLOWS, { dip: WEB });
  const packets = (found?.[0]?.client?.packets ?? 0) + (found?.[0]?.server?.packets ?? 0);
  expect(packets).toBeGreaterThan(5);
  expect(flows).toHaveLength(packets);
  const toBackend = /^169\.254\.100\.1 198\.51\.100\.10:\d+ > 10\.0\.1\.1:8080$/;
  const fromBackend = /^169\.254\.100\.1 10\.0\.1\.1:8080 > 198\.51\.100\.10:\d+$/;
  expect(flows.filter((flow) => toBackend.test(flow))).toHaveLength(found?.[0]?.client?.packets ?? 0);
  expect(flows.filter((flow) => fromBackend.test(flow))).toHaveLength(found?.[0]?.server?.packets ?? 0);
  const shown = await ananta("describe mirrorsession watch");
  expect(shown.out).toMatch(/Host: +host-1\n/);
  expect(shown.out).toMatch(/Copied: +[1-9]\d* packets, \d+ bytes; 0 packets left out/);
  expect((await ananta("get mirrorsessions")).out).toMatch(new RegExp(`watch +${WEB} +${target} +20.*Z +Ready`));

  await site.advance(5_000);
  flows.length = 0;
  await call();
  expect(flows).toEqual([]);
  expect((await ananta("describe mirrorsession watch")).out).toContain("(it has ended)");
  const known = Object.keys(site.hostDrops());
  expect(
    known.filter((reason) => reason.includes("encapsul")),
    "the host of the target accepts copies",
  ).toEqual([]);
});

test("only operators mirror, for at most a week, and the history names them", async () => {
  await start("mirror rights");
  await expect(site.apply(session(TARGET, -60))).rejects.toThrow("is over; use a time within the next 7 days");
  await expect(site.apply(session(TARGET, 8 * 86_400))).rejects.toThrow("is more than 7 days ahead");
  const apply = async (path: string, object: ReturnType<typeof session>) => {
    const identity = parseIdentity(`spiffe://site/${path}`)!;
    const { network } = site.world.env(path.replaceAll("/", "-"), { identity });
    const channel = network.connect(site.managers.apiAddresses[0]!); // it has three
    const origin = { session: "a".repeat(32), sequence: 1 };
    const done = channel.call(methods.OPERATOR_APPLY, { origin, objects: [object] }, { deadlineMs: 5_000 });
    return site.world.run(done.finally(() => channel.close()));
  };
  await expect(apply("tenant/default/tom", session(TARGET, 60))).rejects.toThrow("may not mirror packets");
  await apply("operator/olga", session(TARGET, 60));
  const { changes } = await site.managers.call(1, methods.OPERATOR_HISTORY, { limit: 1 });
  expect(changes?.map(({ actor, action, kind, name }) => [actor, action, kind, name].join(" "))).toEqual([
    "operator/olga created MirrorSession watch",
  ]);
});
