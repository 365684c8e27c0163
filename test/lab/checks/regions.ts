/** Two regions with one DNS name: traffic goes to the best one that works, and follows the database. */
import { rmSync, writeFileSync } from "node:fs";
import { until } from "../../kit/until.js";
import { ananta } from "../site/ananta.js";
import { CommandError, on } from "../site/commands.js";
import { pool, TENANT, vipOnly } from "../site/objects.js";
import { CLIENT, CONTAINER, inFolder } from "../site/plan.js";
import { untilRouted } from "../site/router.js";
import {
  anantaOfEast,
  EAST,
  EAST_DNS,
  HEALTH_PORT,
  removeEast,
  restartManagerOfWest,
  startEast,
  startManagerOfEast,
  WEST_DNS,
  ZONE,
} from "../site/second-region.js";
import { servedFile } from "../site/services.js";
import { defer, expect, measured, type Check } from "./check.js";
import { withNameServers } from "./tools.js";
import { changeObjects, create } from "./undone.js";

const WEST = "203.0.113.70";
const BOUND = "203.0.113.71";

const backends = { west: CONTAINER, east: EAST };
type Region = keyof typeof backends;

/** A region works while its web server has the file: the application "app", the database's "primary". */
function set(region: Region, part: "app" | "primary", works: boolean): void {
  const file = servedFile(backends[region], part);
  if (works) writeFileSync(file, `${part} in the ${region}\n`);
  else rmSync(file, { force: true });
}

const checkOf = (part: string, address = ""): string =>
  `{ protocol: http, port: 8080, path: /${part}${address === "" ? "" : `, address: ${address}`} }`;

const global = (name: string, part: string, more: (address: string) => string = () => ""): string => `
apiVersion: ananta/v1
kind: GlobalEndpoint
metadata: { name: ${name} }
spec:
  dnsName: ${name}.${ZONE}
  ttlSeconds: 1
  intervalSeconds: 10
  toleratedFailures: 0
  timeoutSeconds: 5
  checks: [${checkOf(part)}]
  endpoints:
    - { name: west, address: ${WEST}, priority: 50, checks: [${more(WEST)}] }
    - { name: east, address: ${EAST.ipv4}, priority: 1000, checks: [${more(EAST.ipv4)}] }
`;

const RULE = "{ name: http, protocol: tcp, port: 8080, pool: regional }";

/** Creates the VIPs of the west, one of which is bound to its region. */
async function serveWest(): Promise<void> {
  const networks = '["198.51.100.0/24", "10.20.91.0/24", "10.20.90.0/24"]';
  await changeObjects([TENANT.replace("spec: {", `spec: { regionNetworks: ${networks},`)]);
  await create([
    pool("regional", [CONTAINER.ipv4]),
    vipOnly("regional", WEST, RULE),
    vipOnly("bound", BOUND, RULE, "  reach: region\n"),
  ]);
  await untilRouted(WEST, BOUND);
}

async function addEast(): Promise<void> {
  defer(removeEast);
  await startEast();
}

async function addFrontOfWest(): Promise<void> {
  defer(() => restartManagerOfWest(false));
  await restartManagerOfWest(true);
}

/** Starts both regions with the same global endpoints. The west has the database's primary. */
async function twoRegions(): Promise<void> {
  await addEast();
  startManagerOfEast();
  await addFrontOfWest();
  defer(() => {
    for (const part of ["app", "primary"] as const) set("west", part, false);
  });
  for (const region of ["west", "east"] as const) set(region, "app", true);
  set("west", "primary", true);
  await serveWest();
  const endpoints = [
    global("shop", "app"),
    global("sql", "primary"),
    global("follow", "app", (address) => checkOf("primary", address)),
  ];
  await create(endpoints);
  const file = inFolder(EAST.name, "global.yaml");
  writeFileSync(file, endpoints.join("---"));
  await until("the Manager of the east", () => anantaOfEast("get vips"));
  await anantaOfEast(`apply -f ${file}`);
}

const dig = async (name: string, server: string): Promise<string> =>
  (await on("client", `dig @${server} +short +time=2 +tries=3 ${name}.${ZONE}`)).trim();

const answered = async (name: string, address: string): Promise<void> => {
  for (const server of [WEST_DNS, EAST_DNS])
    await until(`${address} for ${name} from ${server}`, async () => (await dig(name, server)) === address);
};

const get = async (name: string, path: string): Promise<string> =>
  (await withNameServers([WEST_DNS], `curl -sSf -m 10 http://${name}.${ZONE}:8080/${path}`)).trim();

/** Every state, and back to the first one. Each step changes one part. */
const WALK = [
  { app: true, primary: true },
  { app: true, primary: false },
  { app: false, primary: false },
  { app: false, primary: true },
  { app: true, primary: true },
] as const;

/** One check goes through all states, because each change of an answer takes up to an interval. */
const walk: Check = {
  onlyWithAll: "takes long",
  title:
    "Two regions, one name: with application and database each up or down in the first, clients reach the best " +
    "region that works, and traffic follows the database's primary",
  async run() {
    await twoRegions();
    const seen: string[] = [];
    for (const { app, primary } of WALK) {
      set("west", "app", app); // TCP still works without it
      set("west", "primary", primary);
      set("east", "primary", !primary);
      const startMs = performance.now();
      await answered("shop", app ? WEST : EAST.ipv4);
      await answered("sql", primary ? WEST : EAST.ipv4);
      const hasWhole = app || !primary; // a region with both parts
      if (hasWhole) await answered("follow", primary ? WEST : EAST.ipv4);
      const took = measured("regionChangeMs", performance.now() - startMs);
      const paths = `${await get("shop", "app")}, ${await get("sql", "primary")}`;
      expect(paths === `app in the ${app ? "west" : "east"}, primary in the ${primary ? "west" : "east"}`, paths);
      if (app && !primary) {
        const description = await anantaOfEast("describe ge follow");
        expect(/west .* status 404/.test(description), description);
      }
      seen.push(`${paths} after ${took}`);
    }
    return seen.join("; ");
  },
};

const page: Check = {
  onlyWithAll: "takes long",
  title: "GET /health tells other front doors with 200 or 503 whether a VIP serves, and why not",
  async run() {
    await addFrontOfWest();
    await serveWest();
    const health = (): Promise<string> =>
      on("client", `curl -s -m 5 -w ' %{http_code}' http://${WEST_DNS}:${HEALTH_PORT}/health/regional`);
    const answer = (code: string): Promise<string> =>
      until(code, async () => {
        const said = await health();
        return said.endsWith(code) && said;
      });
    const good = await answer("200");
    await ananta("vip withdraw regional --reason maintenance");
    const bad = await answer("503");
    await ananta("vip restore regional");
    await answer("200");
    return expect(bad.includes("maintenance"), `${good.slice(-3)}, then ${bad.replaceAll("\n", "").slice(0, 80)}`);
  },
};

const bound: Check = {
  onlyWithAll: "takes long",
  title: "A VIP that is bound to its region refuses other regions, and ananta reach says that peering is not the cause",
  async run() {
    await addEast();
    await serveWest();
    const url = (address: string, seconds = 10): string =>
      `curl -sS -o /dev/null -m ${seconds} http://${address}:8080/who`;
    await on("client", url(BOUND));
    await on(EAST.name, url(WEST));
    const refused = await on(EAST.name, url(BOUND, 3)).then(
      () => false,
      () => true,
    );
    const said = await ananta(`reach --from ${EAST.ipv4} --to bound`).catch((caught: unknown) =>
      caught instanceof CommandError ? caught.output : String(caught),
    );
    await ananta(`reach --from ${CLIENT.ipv4} --to bound`);
    return expect(refused && said.includes("bound to its region; peering does not change that"), said.trim());
  },
};

const paths: Check = {
  title: "ananta path show has the mode, the round trip and the bytes that cross regions",
  onlyWithAll: "takes long",
  async run() {
    await twoRegions();
    await on(EAST.name, `curl -sS -m 10 http://${WEST}:8080/who`);
    const said = await until("bytes of other regions", async () => {
      const table = await ananta("path show shop");
      return /west .*direct .* ms .* [1-9]\d* bytes/.test(table) && table;
    });
    return said.trim().split("\n").slice(1).join("; ").replaceAll(/ +/g, " ");
  },
};

export const regions: readonly Check[] = [walk, page, bound, paths];
