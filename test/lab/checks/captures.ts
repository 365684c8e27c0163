/** Packets that MUXes and hosts capture, read with tshark. */
import { existsSync, rmSync } from "node:fs";
import { until } from "../../kit/until.js";
import { ananta } from "../site/ananta.js";
import { on, Program, shell } from "../site/commands.js";
import { CONTAINER, hostsOf, inFolder, BACKENDS, VIP, vipOf } from "../site/plan.js";
import { muxCount } from "../site/size.js";
import { defer, expect, type Check } from "./check.js";
import { Callers } from "./open-connections.js";
import { listening, metric, randomFile } from "./tools.js";
import { startCapture } from "./undone.js";

const MEGABYTES = 20;
const DOWNLOADS = 10;
/**
 * Connections that send a request during the capture, so many that some pass each MUX and host. Downloads may pause.
 */
const CALLERS = 100;

interface Seen {
  /** Place on the way of the packet, such as "host-1 received". */
  readonly place: string;
  readonly comment: string;
  /** Content of the innermost UDP datagram: the tunnel's is one, too. */
  readonly text: string;
}

/** Ends the capture, and returns its packets as tshark shows them. Throws if tshark warns. */
async function seenBy(name: string): Promise<readonly Seen[]> {
  const file = inFolder(`${name}.pcapng`);
  rmSync(file, { force: true });
  await ananta(`capture stop ${name}`);
  await ananta(`capture get ${file} ${name}`);
  const output = await shell(
    `tshark -r ${file} -T fields -E occurrence=l -e frame.interface_name -e frame.comment -e udp.payload 2>&1`,
  );
  rmSync(file);
  const lines = output.split("\n").filter((line) => line !== "" && !line.startsWith("Running as user"));
  return lines.map((line) => {
    const [, place, comment, payload = ""] = /^((?:mux|host)-\d+ \S+)\t(.*)\t(.*)$/.exec(line) ?? [];
    if (place === undefined || comment === undefined) throw new Error(`tshark: ${line}`);
    return { place, comment, text: Buffer.from(payload.replaceAll(":", ""), "hex").toString() };
  });
}

const countOf = (packets: readonly Seen[], place: string): number =>
  packets.filter((packet) => packet.place === place).length;

const datagram: Check = {
  title: "ananta capture: tshark shows a datagram of nc at the host, before and after translation",
  async run() {
    const server = new Program(CONTAINER.name, "nc -4 -u -l -p 7777");
    await listening(CONTAINER.name, 7777, "udp");
    const name = await startCapture(`--dip ${CONTAINER.ipv4} --filter "udp port 7777"`);
    await on("client", `echo -n "test message" | nc -4 -u -q 0 ${vipOf(CONTAINER).ipv4} 7000`);
    await until("the datagram", () => server.output !== "");
    const packets = await seenBy(name);
    const counts = [countOf(packets, "host-1 received"), countOf(packets, "host-1 to-machine")];
    const texts = new Set(packets.map(({ text }) => text));
    const comments = packets.map(({ comment }) => comment).join("; ");
    return expect(
      counts.join() === "1,1" &&
        [...texts].join() === "test message" &&
        comments.includes("host host-1: to the backend, after translation"),
      `"${[...texts].join()}"; ${comments}`,
    );
  },
};

/** Counts the packets that the agents have handled or read from the log. Those of offloaded flows are neither. */
async function packetsSeenByAgents(): Promise<number> {
  const counts = hostsOf(BACKENDS).flatMap((host) =>
    ["processed", "tracked"].map((kind) => metric(`host${host}`, `ananta_agent_${kind}_packets_total`)),
  );
  return (await Promise.all(counts)).reduce((sum, count) => sum + count, 0);
}

const knownFlows: Check = {
  onlyWithAll: "takes long",
  title: "ananta capture: sees downloads that the kernel forwards, at every hop, and they arrive unchanged",
  async run() {
    const file = await randomFile(BACKENDS, MEGABYTES);
    const names = Array.from({ length: DOWNLOADS }, (_, at) => inFolder(`got-${at}`));
    const url = `http://${VIP.ipv4}/${MEGABYTES}M`;
    const downloads = names.map((name) => new Program("client", `curl -sS --limit-rate 200K -o ${name} ${url}`));
    const callers = new Callers(VIP.ipv4, 80, CALLERS);
    defer(() => shell(`rm -f ${names.join(" ")}`));
    await until("all downloads to begin", () => names.every((name) => existsSync(name)));
    await until("the kernels to know the flows", async () => {
      const before = await packetsSeenByAgents();
      await callers.names();
      return (await packetsSeenByAgents()) - before < CALLERS;
    });
    const name = await startCapture(`--vip ${VIP.ipv4} --filter "tcp port 80" --snaplen 64`);
    await callers.names();
    const packets = await seenBy(name);
    const errors = await Promise.all(downloads.map((download) => download.stop("SIGTERM")));
    for (const name of names) await shell(`cmp -n $(stat -c %s ${name}) ${file} ${name}`);
    const muxes = Array.from({ length: muxCount() }, (_, at) => `mux-${at + 1}`);
    const places = [
      ...muxes.flatMap((mux) => ["received", "sent"].map((place) => `${mux} ${place}`)),
      ...hostsOf(BACKENDS).flatMap((host) =>
        ["received", "to-machine", "from-machine", "sent"].map((place) => `host-${host} ${place}`),
      ),
    ];
    const missing = places.filter((place) => countOf(packets, place) === 0);
    return expect(
      errors.join("") === "" && missing.length === 0,
      `${packets.length} packets; ${missing.length === 0 ? "every place" : `none at ${missing.join(", ")}`}`,
    );
  },
};

export const captures: readonly Check[] = [datagram, knownFlows];
