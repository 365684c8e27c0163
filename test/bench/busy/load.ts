/** Runs `client.c` on the client and on the hosts. Each family takes half of the load. */
import { until } from "../../kit/until.js";
import { Program } from "../../lab/site/commands.js";
import { CLIENT, type Addresses } from "../../lab/site/plan.js";
import { callsIn, type Call, type Kind } from "./figures.js";
import { AHEAD, HOSTS, PORTS, programPath, VIPS } from "./site.js";
import type { Variant } from "./variant.js";

/** `downloads` is a number at a time; the others are calls/s of the whole site. */
export type Load = Readonly<Record<"connections" | "downloads" | "queries" | "outbound" | "seed", number>>;

export interface RunningLoad {
  /** Resolves when the last call has ended. */
  readonly calls: Promise<readonly Call[]>;
}

const streams = (kind: Kind, target: Addresses, port: number, amount: number, sources?: readonly Addresses[]): string =>
  (["ipv4", "ipv6"] as const)
    .map((family) => [kind, target[family], port, amount / 2, sources?.map((from) => from[family]).join() ?? "any"])
    .map((words) => words.join(" "))
    .join(" ");

/** Resolves when the calls begin. */
export async function startLoad(variant: Variant, load: Load, seconds: number): Promise<RunningLoad> {
  const inbound = [
    streams("request", VIPS.web, PORTS.web, load.connections),
    streams("download", VIPS.web, PORTS.web, load.downloads),
    streams("dns", VIPS.dns, PORTS.dns, variant.hasUdp ? load.queries : 0),
  ].join(" ");
  const callers = variant.outboundSources.length > 0 ? HOSTS : [];
  const outbound = streams("outbound", CLIENT, PORTS.partner, load.outbound / HOSTS.length, variant.outboundSources);
  const start = (server: string, seed: number, words: string): Program =>
    new Program(server, `${AHEAD.join(" ")} ${programPath("client")} ${seconds} ${seed} ${words}`);
  const clients = [
    start("client", load.seed, inbound),
    ...callers.map(({ name }, at) => start(name, load.seed + at + 1, outbound)),
  ];
  await until("the clients to start", () => clients.every(({ output }) => output !== ""));
  return { calls: Promise.all(clients.map((client) => client.ended())).then((outputs) => outputs.flatMap(callsIn)) };
}

export const runLoad = async (variant: Variant, load: Load, seconds: number): Promise<readonly Call[]> =>
  (await startLoad(variant, load, seconds)).calls;
