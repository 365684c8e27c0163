/** Mistakes and faults while servers join. Each ends soon with a message, and leaves nothing half done. */
import { until } from "../../../kit/until.js";
import { type Check, defer, expect, measured } from "../../checks/check.js";
import { DEADLINE_SECONDS, on, Program, sleep } from "../../site/commands.js";
import { SYSTEMS, WEB1, WEB2, WEB3 } from "../lan.js";
import { VIP } from "../readme.js";
import { given, leaves, tokenIn, untilListed, untilServedBy } from "../sites.js";
import { expectNone, leftFiles, otherMembers } from "../states.js";
import type { System } from "../system.js";

const INIT = "ananta init --addresses 10.0.0.50-10.0.0.59";

const newToken = async (options = ""): Promise<string> => tokenIn(await WEB1.run(`ananta token create ${options}`));
const join = (token: string): string => `ananta join ${WEB1.address} ${token}`;

/** Throws unless the command fails with such a message, which it returns. */
async function refused(system: System, command: string, message: RegExp): Promise<string> {
  const startMs = performance.now();
  const { code, output } = await system.attempt(command);
  const took = measured("refusalMs", performance.now() - startMs);
  expect(code !== 0 && message.test(output) && !/^\s+at /m.test(output), `exit code ${code} of ${command}\n${output}`);
  return `"${output.split("\n").find((line) => message.test(line)) ?? ""}", ${took}`;
}

/** web3 types the command that `prepare` returns, beside a site of two servers. */
const refusedJoin = (what: string, message: RegExp, prepare: () => Promise<string>): Check => ({
  title: `A join is refused: ${what}`,
  async run() {
    await given("two servers");
    const seen = await refused(WEB3, await prepare(), message);
    expectNone([...(await leftFiles(WEB3)), ...(await otherMembers([WEB1, WEB2]))]);
    return seen;
  },
});

const idOf = (token: string): string => /[\da-f]{6}/.exec(token)?.[0] ?? "";

/** Changes a character of the secret, which follows the id. */
function mistyped(token: string): string {
  const at = token.indexOf(idOf(token)) + 10;
  return `${token.slice(0, at)}${token[at] === "a" ? "b" : "a"}${token.slice(at + 1)}`;
}

export const refusedJoins: readonly Check[] = [
  refusedJoin("a wrong token", /token/, async () => join(mistyped(await newToken()))),
  refusedJoin("an expired token", /expired/, async () => {
    const token = await newToken("--life 1s");
    await sleep(1_000);
    return join(token);
  }),
  refusedJoin("a revoked token", /revoked/, async () => {
    const token = await newToken();
    await WEB1.run(`ananta token revoke ${idOf(token)}`);
    return join(token);
  }),
  refusedJoin("a used token", /used/, async () => {
    const token = await newToken("--uses 1");
    await WEB3.run(`${join(token)}; ananta leave`);
    await untilListed([WEB1, WEB2]);
    return join(token);
  }),
  refusedJoin("a name that is taken", /web2/, async () => `${join(await newToken())} --name web2`),
  ...["+1d", "-1d"].map((offset) =>
    refusedJoin(`a clock at ${offset}`, /clock/, async () => {
      return `faketime --exclude-monotonic -f ${offset} ${join(await newToken())}`;
    }),
  ),
  refusedJoin("a port in use", /7400/, async () => {
    new Program("web3", `'${process.execPath}' -e 'require("net").createServer().listen(7400)'`);
    await until("a listener", () => on("web3", "ss -Hltn sport 7400 | grep ."));
    return join(await newToken());
  }),
];

export const impostor: Check = {
  title: "A join is refused: a server poses as the site",
  async run() {
    await given("installed");
    leaves(null);
    const [ofSite] = await Promise.all([WEB1.run(INIT), WEB2.run("ananta init")]);
    const seen = await refused(WEB3, `ananta join ${WEB2.address} ${tokenIn(ofSite)}`, /not a Manager of the site/);
    expectNone(await leftFiles(WEB3));
    return seen;
  },
};

export const secondInit: Check = {
  title: "init is refused on a server that has joined, and harmless on the first one",
  async run() {
    await given("three servers");
    const seen = await refused(WEB2, INIT, /ananta leave/);
    await WEB1.run(INIT);
    await untilServedBy(SYSTEMS);
    return seen;
  },
};

export const takenAddress: Check = {
  title: "An address of the pool that another machine answers for is reported",
  async run() {
    await given("two servers");
    const next = VIP.replace(/\d+$/, (last) => `${Number(last) + 1}`);
    await on("client", `ip address add ${next}/32 dev eth0`);
    defer(() => on("client", `ip address del ${next}/32 dev eth0`));
    const init = await refused(WEB3, `ananta init --addresses ${next}`, new RegExp(`answers for ${next}`));
    const expose = await refused(WEB1, "ananta expose second --port 80 --to web1,web2", new RegExp(`has ${next} too`));
    await WEB1.run("ananta delete vip/second pool/second");
    return `${init}; ${expose}`;
  },
};

/** Runs `action` beside a site that is web1 alone. Afterwards all three servers must serve, and vote. */
const growth = (title: string, action: (token: string) => Promise<string>): Check => ({
  title,
  async run() {
    await given("installed");
    leaves(null);
    const seen = await action(tokenIn(await WEB1.run(INIT)));
    await WEB1.run("ananta expose web --port 80 --to web1,web2,web3");
    await untilServedBy(SYSTEMS);
    await until("three voters", async () => /Survives: +the loss of any one/.test(await WEB1.run("ananta status")));
    leaves("three servers");
    return seen;
  },
});

const untilWritten = (system: System, path: string): Promise<string> =>
  system.run(`timeout ${DEADLINE_SECONDS} sh -c 'until [ -e ${path} ]; do sleep 0.02; done'`);

export const disturbedJoins: readonly Check[] = [
  growth("Two servers join at once", async (token) => {
    await Promise.all([WEB2.run(join(token)), WEB3.run(join(token))]);
    return "three voters";
  }),
  growth("The leader is switched off during a join, which is repeated after its boot", async (token) => {
    await WEB2.run(join(token));
    const joining = WEB3.attempt(join(token));
    await untilWritten(WEB3, "/etc/ananta/manager.json");
    await WEB1.switchOff();
    const offMs = performance.now();
    const { code, output } = await joining;
    const tookMs = Math.round(performance.now() - offMs);
    await WEB1.boot();
    await until("the start of the Manager", () => WEB1.run("systemctl is-active ananta-manager"));
    await WEB3.run(join(token));
    return `exit code ${code} after ${tookMs} ms, "${output.trim().split("\n").at(-1) ?? ""}"`;
  }),
  growth("Servers lose their power during a join, and repeat it", async (token) => {
    const moments = [
      [WEB2, "/etc/ananta/setup.json"],
      [WEB3, "/var/lib/ananta/manager"],
    ] as const;
    for (const [system, path] of moments) {
      const joining = system.attempt(join(token));
      await untilWritten(system, path);
      await system.switchOff();
      expect((await joining).code !== 0, `the join of ${system.name} had ended before`);
      await system.boot();
      await system.run(join(token));
    }
    return `when ${moments.map(([, path]) => path).join(" and ")} appeared`;
  }),
];
