/** Clients and servers as sites have them: on the MUXes' own network, on a bridge, and with two NICs. */
import { until } from "../../kit/until.js";
import { on } from "../site/commands.js";
import { pool, service, vipOnly } from "../site/objects.js";
import {
  addressOf,
  APP,
  CLIENT,
  DATABASE,
  FAMILIES,
  KINDS,
  NEIGHBOUR,
  TWO_NICS,
  urlHost,
  vipOf,
  type Addresses,
  type Family,
  type Backend,
} from "../site/plan.js";
import { untilRouted } from "../site/router.js";
import { expect, type Check } from "./check.js";
import { transfer, whoAnswers } from "./tools.js";
import { create } from "./undone.js";

const REQUESTS = 20;

interface Call {
  readonly from: string;
  readonly vip: Addresses;
  readonly family: Family;
  readonly backend: Backend;
  /** Source address that the backend must see. */
  readonly seenAs: Addresses;
}

/** Every request must be answered, and a file must pass each way. */
async function call({ from, vip, family, backend, seenAs }: Call): Promise<string> {
  const host = urlHost(vip, family);
  const answers = (await whoAnswers(from, host, REQUESTS)).join(", ");
  expect(answers === `${addressOf(seenAs, family)} ${backend.name}`, answers);
  return `${answers}, ${await transfer(from, host, backend)}`;
}

/** Runs calls through VIPs that exist only meanwhile. */
async function withObjects(manifests: readonly string[], calls: readonly Call[]): Promise<string> {
  await create(manifests);
  const seen: string[] = [];
  for (const one of calls) {
    await untilRouted(addressOf(one.vip, one.family));
    await until("the new VIP", () => whoAnswers(one.from, urlHost(one.vip, one.family), 1));
    seen.push(await call(one));
  }
  return seen.join("; ");
}

const neighbour: readonly Check[] = FAMILIES.map((family) => ({
  title: `A client on the servers' own network, ${family}: each kind of backend answers all its requests`,
  async run() {
    const seen: string[] = [];
    for (const { backend } of KINDS)
      seen.push(await call({ from: "neighbour", vip: vipOf(backend), family, backend, seenAs: NEIGHBOUR }));
    return seen.join("; ");
  },
}));

const fromOutside = (backend: Backend): readonly Call[] =>
  FAMILIES.map((family) => ({ from: "client", vip: vipOf(backend), family, backend, seenAs: CLIENT }));

const between = (from: Backend, backend: Backend, seenAs: Addresses): readonly Call[] =>
  FAMILIES.map((family) => ({ from: from.name, vip: vipOf(backend), family, backend, seenAs }));

const publicBridge: Check = {
  onlyWithAll: "takes long",
  title: "Containers on one bridge serve the client, and call each other through their public VIPs",
  run: () =>
    withObjects(
      [APP, DATABASE].flatMap((backend) => service(backend.name, vipOf(backend), [backend], true)),
      [...fromOutside(APP), ...between(APP, DATABASE, vipOf(APP)), ...between(DATABASE, APP, vipOf(DATABASE))],
    ),
};

const internalBridge: Check = {
  title: "A container calls its neighbour on the bridge through an internal VIP",
  run: () =>
    withObjects(
      FAMILIES.flatMap((family) => {
        const name = `inside-${family.toLowerCase()}`;
        const rule = `{ name: http, protocol: tcp, port: 80, pool: ${name}, backendPort: 8080 }`;
        return [
          pool(name, [addressOf(DATABASE, family)]),
          vipOnly(name, addressOf(vipOf(DATABASE), family), rule, "  scope: internal\n"),
        ];
      }),
      between(APP, DATABASE, APP),
    ),
};

const twoNics: Check = {
  title: "A server with two cards, whose default route leaves by the other one, serves the client and a neighbour",
  async run() {
    const route = await on(TWO_NICS.name, `ip route get ${CLIENT.ipv4}`);
    expect(route.includes("dev eth1"), route);
    const calls = fromOutside(TWO_NICS);
    return withObjects(service(TWO_NICS.name, vipOf(TWO_NICS), [TWO_NICS], false), [
      ...calls,
      ...calls.map((one) => ({ ...one, from: "neighbour", seenAs: NEIGHBOUR })),
    ]);
  },
};

export const layouts: readonly Check[] = [...neighbour, publicBridge, internalBridge, twoNics];
