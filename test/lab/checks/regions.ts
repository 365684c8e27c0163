/** Two regions with one DNS name: traffic goes to the best one that works, and follows the database. */
import { rmSync, writeFileSync } from "node:fs";
import { ananta } from "../site/ananta.js";
import { CommandError, on, until } from "../site/commands.js";
import { apply, pool, TENANT, vipOnly } from "../site/objects.js";
import { CLIENT, CONTAINER } from "../site/plan.js";
import {
  anantaOfEast,
  applyInBoth,
  EAST,
  EAST_DNS,
  HEALTH_PORT,
  startSecondRegion,
  stopSecondRegion,
  WEST_DNS,
  ZONE,
} from "../site/second-region.js";
import { servedFile } from "../site/services.js";
import { atEnd, type Check, expect } from "./check.js";

const WEST = "203.0.113.70";
const BOUND = "203.0.113.71";
/** 10 s and 0 tolerated failures, a time-out of 5 s, 1 s for the commit, and some for a busy machine. */
const CHANGE_SECONDS = 10 + 5 + 1 + 4;

const machines = { west: CONTAINER, east: EAST };
type Region = keyof typeof machines;

/** A region works while its web server has the file: the application "app", the database's "primary". */
function set(region: Region, part: "app" | "primary", works: boolean): void {
  const file = servedFile(machines[region], part);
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

let isReady = false;

/** Starts the second region, and applies the same file in both. */
async function ready(): Promise<void> {
  const isFirst = !isReady;
  isReady = true;
  if (isFirst) {
    atEnd(stopSecondRegion);
    await startSecondRegion();
  }
  for (const region of ["west", "east"] as const) set(region, "app", true);
  set("west", "primary", true);
  set("east", "primary", false);
  if (!isFirst) return;
  const rule =
    "{ name: http, protocol: tcp, port: 8080, pool: regional }\n    - { name: text, protocol: udp, port: 7000, pool: regional, backendPort: 5353 }";
  await apply([
    TENANT.replace("spec: {", 'spec: { regionNetworks: ["198.51.100.0/24", "10.20.91.0/24", "10.20.90.0/24"],'),
    pool("regional", [CONTAINER.ipv4]),
    vipOnly("regional", WEST, rule),
    vipOnly("bound", BOUND, rule, "  reach: region\n"),
  ]);
  await applyInBoth([
    global("shop", "app"),
    global("sql", "primary"),
    global("follow", "app", (address) => checkOf("primary", address)),
  ]);
}

const dig = async (name: string, server: string): Promise<string> =>
  (await on("client", `dig @${server} +short +time=2 +tries=3 ${name}.${ZONE}`)).trim();

const answered = async (name: string, address: string): Promise<void> => {
  for (const server of [WEST_DNS, EAST_DNS])
    await until(
      `${address} for ${name} from ${server}`,
      CHANGE_SECONDS,
      async () => (await dig(name, server)) === address,
    );
};

/** Runs a command on the client, which resolves names at the west's name server. */
const withNames = (command: string): Promise<string> =>
  on(
    "client",
    `echo nameserver ${WEST_DNS} > /tmp/lab-resolv.$$; mount --bind /tmp/lab-resolv.$$ /etc/resolv.conf; rm /tmp/lab-resolv.$$; ${command}`,
  );

const get = async (name: string, path: string): Promise<string> =>
  (await withNames(`curl -sSf -m 5 http://${name}.${ZONE}:8080/${path}`)).trim();

/** State of the west, and what clients get meanwhile. The database's primary is always in exactly one region. */
interface Step {
  readonly app: boolean;
  readonly primary: boolean;
  /** Time until all answers had changed. */
  readonly seconds: number;
  readonly shop: string;
  readonly sql: string;
  /** Address for an endpoint that needs both, and what the other region says about it. */
  readonly follow: string;
  readonly description: string;
}

/** Every state, and back to the first one. Each step changes one part. */
const WALK = [
  { app: true, primary: true },
  { app: true, primary: false },
  { app: false, primary: false },
  { app: false, primary: true },
  { app: true, primary: true },
] as const;
let walked: Promise<readonly Step[]> | null = null;

/** Goes through all states once for all checks, because each change of an answer takes up to an interval. */
function walk(): Promise<readonly Step[]> {
  walked ??= (async () => {
    await ready();
    const steps: Step[] = [];
    for (const { app, primary } of WALK) {
      set("west", "app", app); // TCP still works without it
      set("west", "primary", primary);
      set("east", "primary", !primary);
      const startMs = performance.now();
      await answered("shop", app ? WEST : EAST.ipv4);
      await answered("sql", primary ? WEST : EAST.ipv4);
      const hasWhole = app || !primary; // a region with both parts
      if (hasWhole) await answered("follow", primary ? WEST : EAST.ipv4);
      const seconds = (performance.now() - startMs) / 1_000;
      const [shop, sql] = [await get("shop", "app"), await get("sql", "primary")];
      const follow = hasWhole ? await dig("follow", WEST_DNS) : "";
      steps.push({ app, primary, seconds, shop, sql, follow, description: await anantaOfEast("describe ge follow") });
    }
    return steps;
  })();
  return walked;
}

const priority: Check = {
  title: "Two regions, one name: clients reach the first one, and the second while the first answers with an error",
  async run() {
    const steps = await walk();
    const seen = steps.map(({ shop, seconds }) => `${shop} (after ${seconds.toFixed(1)} s)`).join(", ");
    return expect(
      steps.every(({ app, shop }) => shop === `app in the ${app ? "west" : "east"}`),
      seen,
    );
  },
};

const database: Check = {
  title: "Traffic follows the primary of the database, although the application works in both regions",
  async run() {
    const steps = (await walk()).filter(({ app }) => app);
    const seen = steps.map(({ follow }) => follow).join(", ");
    const hasReason = /west .* status 404/.test(steps[1]?.description ?? "");
    return expect(seen === [WEST, EAST.ipv4, WEST].join(", ") && hasReason, `${seen}: status 404 of the database`);
  },
};

const matrix: Check = {
  title: "Application and database, each up or down in the west: every state ends with a working path to both",
  async run() {
    const steps = await walk();
    const paths = new Set(steps.map(({ shop, sql }) => `${shop}, ${sql}`));
    return expect(
      paths.size === 4 && steps.every(({ primary, sql }) => sql === `primary in the ${primary ? "west" : "east"}`),
      [...paths].join("; "),
    );
  },
};

const page: Check = {
  title: "GET /health tells other front doors with 200 or 503 whether a VIP serves, and why not",
  async run() {
    await ready();
    const health = (): Promise<string> =>
      on("client", `curl -s -m 5 -w ' %{http_code}' http://${WEST_DNS}:${HEALTH_PORT}/health/regional`);
    const good = await health();
    await ananta("vip withdraw regional --reason maintenance");
    const bad = await until("503", 10, async () => {
      const said = await health();
      return said.endsWith("503") && said;
    });
    await ananta("vip restore regional");
    return expect(
      good.endsWith("200") && bad.includes("maintenance"),
      `${good.slice(-3)}, then ${bad.replaceAll("\n", "").slice(0, 80)}`,
    );
  },
};

const bound: Check = {
  title: "A VIP that is bound to its region refuses other regions, and ananta reach says that peering is not the cause",
  async run() {
    await ready();
    const url = (address: string): string => `curl -sS -o /dev/null -m 3 http://${address}:8080/who`;
    await on("client", url(BOUND));
    await on(EAST.name, url(WEST));
    const refused = await on(EAST.name, url(BOUND)).then(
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
  async run() {
    await ready();
    await on(EAST.name, `curl -sS -m 5 http://${WEST}:8080/who`);
    const said = await until("bytes of other regions", 40, async () => {
      const table = await ananta("path show shop");
      return /west .*direct .* ms .* [1-9]\d* bytes/.test(table) && table;
    });
    return said.trim().split("\n").slice(1).join("; ").replaceAll(/ +/g, " ");
  },
};

const udpByName: Check = {
  title: "A UDP service of a VIP answers to its DNS name",
  async run() {
    await ready();
    await withNames("nc -uvz -w 2 regional.west.lab.test 7000 2>&1");
    const said = await withNames("dig @regional.west.lab.test -p 7000 +short +time=2 who.test");
    return expect(said.trim() === CONTAINER.ipv4, `regional.west.lab.test:7000/udp answers ${said.trim()}`);
  },
};

export const regions: readonly Check[] = [priority, database, matrix, page, bound, paths, udpByName];
