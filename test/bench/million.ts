/** Opens very many connections to one host of the site of `bench -- busy`, and measures what they cost its agent. */
import "./busy/own-site.js";
import { on, Program, sleep, until } from "../lab/site/commands.js";
import { CLIENT } from "../lab/site/plan.js";
import { pidOf, signal, startProcess } from "../lab/site/processes.js";
import { ANANTA } from "./busy/ananta.js";
import { countOf } from "./busy/figures.js";
import { runLoad } from "./busy/load.js";
import { LB1, makeServers, programPath, VIPS, WEB1 } from "./busy/site.js";
import { untilServing } from "./busy/trial.js";
import { cpuMsOf, kernelMibOf, privateMibOf } from "./idle/footprint.js";
import { print, progress, runBenchmark } from "./measure/benchmark.js";
import { expectRoomForSite, inSite } from "./real/site.js";

const PORT = 81;
const SOURCES = "198.18.0.0/16";
const AGENT = WEB1.processOf("agent");
const OTHER_CALLS = { connections: 200, downloads: 0, queries: 100, outbound: 120, seed: 1 };
const QUIET_MS = 5_000;

const agent = (): readonly number[] => [pidOf(AGENT) ?? 0];
const agentMib = (): number => Math.round(privateMibOf(agent()) + kernelMibOf(agent()));

async function entries(table: string): Promise<number> {
  const metrics = await on(WEB1.name, "curl -sf 127.0.0.1:7502/metrics");
  return Number(new RegExp(`^ananta_agent_table_entries{table="${table}"} (\\S+)`, "m").exec(metrics)?.[1]);
}

async function makeSite(): Promise<void> {
  await makeServers();
  await ANANTA.start();
  await on("client", `ip route add local ${SOURCES} dev lo`);
  await on("router", `ip route add ${SOURCES} via ${CLIENT.ipv4}`);
  startProcess("hold", WEB1.name, [programPath("hold"), "serve", String(PORT)]);
  await LB1.run(`ananta expose held --address ${VIPS.held.ipv4} --port ${PORT} --to ${WEB1.name} --within 60s`);
  await untilServing(ANANTA);
}

async function measure({
  connections,
  rate,
  after: afterSeconds,
}: Readonly<Record<"connections" | "rate" | "after", number>>) {
  const client = new Program("client", `${programPath("hold")} call ${VIPS.held.ipv4} ${PORT} ${connections} ${rate}`);
  const harm = { failed: 0, late: 0 };
  const add = (what: string, { failed, late }: typeof harm): void => {
    print(`${what}: ${failed} failed, ${late} late`);
    harm.failed += failed;
    harm.late += late;
  };
  const step = async (word: string, what: string): Promise<void> => {
    progress(what);
    const before = client.output.length;
    client.write(`${word}\n`);
    await until(what, 600 + connections / rate, () => client.output.slice(before).endsWith("\n"));
    add(what, JSON.parse(client.output.slice(before)) as typeof harm);
  };
  const allKnown = (): Promise<unknown> =>
    until("the kernel to know all connections", 120, async () => (await entries("known-flows")) >= connections);

  const idleMiB = agentMib();
  await step("open", "opening");
  await allKnown();
  const calls = await runLoad(ANANTA, OTHER_CALLS, 5);
  add("other inbound and outbound calls", { failed: countOf(calls, "failed"), late: countOf(calls, "late") });
  const [held, fullMiB, cpuMs] = [await entries("open-flows"), agentMib(), cpuMsOf(agent())];
  await sleep(QUIET_MS);
  const cpuPercent = Math.round((100 * (cpuMsOf(agent()) - cpuMs)) / QUIET_MS);
  print(await LB1.run("ananta status || true"));

  signal(AGENT, "SIGSTOP");
  await step("talk", "a byte on each while the agent is stopped");
  const [command, killedMs] = [WEB1.units.get("agent") ?? "", performance.now()];
  await WEB1.stop("agent", "SIGKILL");
  WEB1.start("agent", command);
  await allKnown();
  const restartSeconds = Math.round((performance.now() - killedMs) / 1_000);

  await step("close", "closing after a kill of the agent");
  await sleep(afterSeconds * 1_000);
  const after = { listedEnded: (await ANANTA.openConnections?.())?.length ?? null, afterMiB: agentMib() };
  await client.stop("SIGKILL");
  return { held, ...harm, idleMiB, fullMiB, ...after, cpuPercent, restartSeconds };
}

await runBenchmark({
  name: "million",
  question: "Does one host hold a million connections and still call out, and does it return their memory?",
  options: {
    connections: { meaning: "connections; each takes 9 KB of this machine", default: 1e6, min: 1_000, max: 1.8e6 },
    rate: { meaning: "connections that open, talk or close in a second", default: 20_000, min: 100, max: 100_000 },
    after: { meaning: "seconds in which closed connections return their memory", default: 120, min: 0, max: 3_600 },
  },
  run: async (options) => {
    await expectRoomForSite({ "gcc libc6-dev": ["cc"] });
    return inSite(makeSite, () => measure(options));
  },
});
