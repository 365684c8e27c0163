/** Two servers carry three backends without an agent (docs/how-to/backends-without-agent.md). */
import { readFileSync, writeFileSync } from "node:fs";
import { until } from "../../../kit/until.js";
import { type Check, defer, expect } from "../../checks/check.js";
import { labProgram, on, sleep } from "../../site/commands.js";
import { inFolder } from "../../site/plan.js";
import { Guide } from "../guide.js";
import { deleteLater } from "../guides/kit.js";
import { typeOnLan, WEB1, WEB2 } from "../lan.js";
import { Load } from "../load.js";
import { PLAIN_SERVERS, type PlainServer } from "../plain-server.js";
import { VIP as WEB_VIP } from "../readme.js";
import { given, leaves } from "../sites.js";
import { switchOff } from "./power.js";

const PAGE = "docs/how-to/backends-without-agent.md";
const VIP = "10.0.0.51";
const OUTAGE_MS_MAX = 3_000;

async function boot(): Promise<void> {
  await given("two servers");
  for (const server of PLAIN_SERVERS) await server.boot();
  deleteLater("vip/app vip/names pool/app pool/names");
}

async function expose(): Promise<void> {
  await boot();
  await new Guide("how-to/backends-without-agent").follow("Expose them");
}

/** It holds its connections. Else least connections would give all to a backend that has just started. */
const pages = async (): Promise<ReadonlySet<string>> =>
  new Set((await on("client", `${labProgram("held-requests")} ${VIP} 150`)).trim().split("\n"));

/** Waits until each backend answers through each server. */
const untilWhole = (): Promise<unknown> =>
  until("a healthy site", async () => (await WEB1.run("ananta status")) && (await pages()).size === 6);

/** Restarts nginx under load. It closes its idle connections then, and resets those that it has not accepted yet. */
async function restart(servers: readonly PlainServer[]): Promise<string> {
  const load = await Load.begin(VIP);
  for (const server of servers) {
    await server.stopNginx();
    await sleep(1_500);
    await server.startNginx();
    await untilWhole();
  }
  const { answered, failures, outageMs } = await load.report();
  await load.stop();
  const summary = `${servers.length} restarts in ${answered} requests: ${JSON.stringify(failures)}`;
  expect(!Object.keys(failures).some((reason) => /ECONNREFUSED|no answer/.test(reason)), `${summary}, ${outageMs} ms`);
  return summary;
}

async function lose(server: Parameters<typeof switchOff>[0] & { boot(): Promise<void> }): Promise<string> {
  const { outageMs, summary } = await switchOff(server, VIP);
  expect(outageMs <= OUTAGE_MS_MAX, `without ${server.name}: ${summary}`);
  await server.boot();
  await untilWhole();
  return `without ${server.name}, ${summary}`;
}

export const withoutAgent: Check = {
  title: `${PAGE} serves nginx and dnsmasq, also through a restart`,
  async run() {
    await boot();
    let [source, client] = ["", ""];
    // The page's ports stand for those of a real connection.
    const guide = new Guide("how-to/backends-without-agent", async (place, command) => {
      const { code, output } = await typeOnLan(place, command.replace("10.0.0.12:21252->10.0.0.21", source));
      return { code, output: source === "" ? output : output.replaceAll(client, "10.0.0.2:33840") };
    });
    const summary = await guide.followAll({
      async "Find the client behind a source port"(type) {
        const [, seen = "", backend = "", port = ""] =
          /^(\S+) (\S+) (\d+)$/.exec(await on("client", `curl -sf -w ' %{local_port}' http://${VIP}/port`)) ?? [];
        [source, client] = [`${seen}->${backend}`, `10.0.0.2:${port}`];
        await type();
      },
    });
    return `${summary}; ${await restart(PLAIN_SERVERS.slice(0, 1))}`;
  },
};

const losses = (title: string, run: () => Promise<string>): Check => ({
  title: `Without agents: ${title}`,
  run: () => expose().then(run),
});

async function inTurn(servers: readonly Parameters<typeof lose>[0][]): Promise<string> {
  const summaries: string[] = [];
  for (const server of servers) summaries.push(await lose(server));
  return summaries.join("; ");
}

async function addAddresses(): Promise<string> {
  leaves(null); // the agent keeps its setting
  const [line = ""] = /^"carrierAddresses".*/m.exec(readFileSync(PAGE, "utf8")) ?? [];
  const setting = JSON.parse(`{${line}}`) as { readonly carrierAddresses: readonly string[] };
  const load = await Load.begin(VIP);
  for (const address of setting.carrierAddresses) await WEB1.run(`ip address replace ${address}/24 dev eth0`);
  const settings = JSON.parse(await WEB1.run("cat /etc/ananta/agent.json")) as object;
  writeFileSync(inFolder("agent.json"), JSON.stringify({ ...settings, ...setting }));
  await WEB1.run(`cat ${WEB1.receive(inFolder("agent.json"))} >/etc/ananta/agent.json; ananta restart`);
  await until("all addresses in use", async () => {
    const seen = [...(await pages())];
    return setting.carrierAddresses.every((address) => seen.some((page) => page.endsWith(address)));
  });
  return (await load.endWithoutFailure()).summary;
}

export const lossesWithoutAgent: readonly Check[] = [
  losses("each service is restarted, and no client is refused", () => restart(PLAIN_SERVERS)),
  losses("each backend is switched off, and new connections work within 3 s", () => inTurn(PLAIN_SERVERS)),
  losses("each server is switched off, and new connections work within 3 s", () => inTurn([WEB1, WEB2])),
  losses("a server gets more addresses, and no request fails", addAddresses),
];

const TENANT = "{apiVersion: ananta/v1, kind: Tenant, metadata: {name: shop}, spec: {agentlessNetworks: [NETWORKS]}}";

export const guardsWithoutAgent: Check = {
  title: "Without agents: a tenant reaches only allowed addresses, and none of the servers' own",
  async run() {
    await given("two servers");
    const allowed = PLAIN_SERVERS[0]!;
    await allowed.boot();
    const allow = (networks: string) => WEB1.run(`echo '${TENANT.replace("NETWORKS", networks)}' | ananta apply -f -`);
    const exposing = (dip: string, port: number): string =>
      `ananta expose try -t shop --address ${VIP} --port 80:${port} --to ${dip} --agentless`;
    async function refuses(dip: string, reason: string): Promise<void> {
      const { code, output } = await WEB1.attempt(exposing(dip, 7400));
      expect(code === 1 && output.includes(reason), `${dip}: ${output}exit code ${code}`);
    }
    await allow("");
    defer(() => WEB1.run("ananta delete -t shop vip/try pool/try; ananta delete tenant/shop"));
    await refuses(allowed.address, "none of the agentlessNetworks");
    await WEB2.run("ip address add 10.0.0.99/24 dev eth0");
    defer(() => WEB2.run("ip address flush dev eth0 to 10.0.0.99/32; ip address flush dev eth0 to 10.0.0.21/32"));
    await allow("0.0.0.0/0");
    await refuses("127.0.0.1", "loopback");
    await refuses("169.254.0.1", "link-local");
    await refuses(WEB_VIP, "VIP");
    await refuses(WEB2.address, "belongs to");
    await until("a refusal of a further address", async () =>
      (await WEB1.attempt(`${exposing("10.0.0.99", 7400)} --dry-run`)).output.includes("belongs to a server"),
    );
    await WEB1.run(exposing(allowed.address, 80));
    const page = (): Promise<string> => on("client", `curl -s -m 1 http://${VIP}/ || true`);
    expect((await page()).startsWith(allowed.name), "the allowed backend answers");
    // A server takes the backend's address. Its own web server must not answer in the backend's place.
    await allowed.switchOff();
    await WEB2.run(`ip address add ${allowed.address}/24 dev eth0`);
    await until("the end of its carriers", async () =>
      (await WEB1.attempt("ananta pool health -t shop try")).output.includes("belongs to"),
    );
    await WEB1.run("ip neighbour flush dev eth0");
    for (let n = 0; n < 5; n++) expect((await page()) === "", "nobody answers for a server's address");
    return "6 addresses are refused, and a seventh when a server takes it";
  },
};
