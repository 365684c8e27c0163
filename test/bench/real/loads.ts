/** The kinds of traffic. A load can take several ways, and is the same on each. */
import { on, Program, sleep } from "../../lab/site/commands.js";
import { hardwareAddress } from "../../lab/site/network.js";
import { CLIENTS, FLOOD_CABLE, FORGED_SOURCES, OUTSIDE } from "./services.js";
import type { Variant } from "./site.js";
import { iperf, program, readIperf, readRequests, readWrk, requests, wrk } from "./tools.js";
import type { Connections, Direction, Requests, Work } from "./tools.js";

export interface Load {
  readonly title: string;
  /** Unit of `Work.units`. */
  readonly unit: "request" | "GB";
  /** True if it runs once, for a long time, instead of in rounds. */
  readonly isSustained?: boolean;
  /** True if it leaves so many flows in the tables that other loads must come first. */
  readonly fillsTables?: boolean;
  run(variant: Variant, seconds: number): Promise<Work>;
}

/** Time in s that a tool may take beyond its measurement. */
const SPARE_SECONDS = 30;
/** As wrk's timeout. A connection may repeat its SYN once. */
const CONNECTION_DEADLINE_MS = 2_000;
/** Shorter than the time after which TCP repeats a SYN or a resolver its query, so each such loss is a failure. */
const LOSS_DEADLINE_MS = 1_000;
const REQUESTS_PER_SECOND_IN_FLOOD = 1_000;
/** Time in ms for which a flood fills the queues before the first request. */
const FLOOD_LEAD_MS = 100;

const byWrk = (title: string, connections: Connections): Load => ({
  title,
  unit: "request",
  run: async (variant, seconds) =>
    readWrk(await on("client", wrk(variant, seconds, connections), seconds + SPARE_SECONDS)),
});

const byIperf = (title: string, direction: Direction): Load => ({
  title,
  unit: "GB",
  run: async (variant, seconds) =>
    readIperf(await on("client", iperf(variant, direction, seconds), seconds + SPARE_SECONDS)),
});

const send = async (server: string, options: Requests, seconds: number): Promise<Work> =>
  readRequests(await on(server, requests(options, seconds), seconds + SPARE_SECONDS), seconds);

const outbound = (title: string, options: Omit<Requests, "address">): Load => ({
  title,
  unit: "request",
  run: ({ backend }, seconds) => send(backend.name, { address: OUTSIDE.address, ...options }, seconds),
});

const OUTBOUND_HTTP = { protocol: "http", port: OUTSIDE.webPort, deadlineMs: CONNECTION_DEADLINE_MS } as const;

/** One address has too few ports: after a second its queries would find their flows in the tables. */
const inboundDns: Load = {
  title: "inbound DNS queries/s, a new flow each",
  unit: "request",
  fillsTables: true,
  run: ({ address, dnsPort: port }, seconds) =>
    send("client", { protocol: "dns", address, port, deadlineMs: LOSS_DEADLINE_MS, network: CLIENTS }, seconds),
};

/** The flood goes to the address of the requests, and lasts until the last of them has ended. */
const flood = (kind: "udp" | "ack" | "syn"): Load => ({
  title: `requests/s during a flood of ${kind.toUpperCase()} packets`,
  unit: "request",
  fillsTables: true,
  async run({ address, webPort: port, dnsPort }, seconds) {
    const { router, flooder } = FLOOD_CABLE;
    // Half of the datagrams go to a service, and half to a port without one.
    const ports = kind === "udp" ? [dnsPort, port] : [port];
    const cable = [flooder.nic, await hardwareAddress(router)];
    const words = [program("flood"), kind, ...cable, FORGED_SOURCES, seconds + SPARE_SECONDS, address, ...ports];
    const sender = new Program(flooder.server, words.join(" "));
    await sleep(FLOOD_LEAD_MS);
    const pace = { deadlineMs: LOSS_DEADLINE_MS, perSecond: REQUESTS_PER_SECOND_IN_FLOOD };
    const work = await send("client", { protocol: "http", address, port, ...pace }, seconds).finally(() =>
      sender.stop(),
    );
    if (!sender.output.startsWith("{")) throw new Error(`the flood has failed: ${sender.output}`);
    const sent = JSON.parse(sender.output) as { readonly packets: number; readonly seconds: number };
    return { ...work, floodPackets: sent.packets, floodPerSecond: sent.packets / sent.seconds };
  },
});

/** All loads, in the order in which they run. */
export const LOADS = {
  kept: byWrk("requests/s on kept connections", "kept"),
  up: byIperf("Gbit/s to the backend", "up"),
  down: byIperf("Gbit/s from the backend", "down"),
  fresh: byWrk("inbound connections/s", "new"),
  outbound: outbound("outbound connections/s", OUTBOUND_HTTP),
  sustained: { ...outbound("outbound connections/s, sustained", OUTBOUND_HTTP), isSustained: true },
  outboundDns: outbound("outbound DNS queries/s, a new port each", {
    protocol: "dns",
    port: OUTSIDE.dnsPort,
    deadlineMs: LOSS_DEADLINE_MS,
  }),
  inboundDns,
  udpFlood: flood("udp"),
  ackFlood: flood("ack"),
  synFlood: flood("syn"),
} satisfies Readonly<Record<string, Load>>;

export type LoadName = keyof typeof LOADS;
