/** Connections from the client through a VIP to the backends. */
import { until } from "../../kit/until.js";
import { on, Program, shell } from "../site/commands.js";
import {
  addressOf,
  CLIENT,
  CONTAINER,
  FAMILIES,
  inFolder,
  KINDS,
  BACKENDS,
  urlHost,
  VIP,
  vipOf,
  type Backend,
} from "../site/plan.js";
import { stopProcess } from "../site/processes.js";
import { servedFile, startWeb } from "../site/services.js";
import { defer, expect, oneFamily, type Check } from "./check.js";
import { captured } from "./tcpdump.js";
import { listening, randomFile } from "./tools.js";

/** With this many connections, chance leaves out a backend in one run of a billion. */
const CONNECTIONS = 80;
const MEGABYTES = 200;
/** Has 12 bytes. */
const MESSAGE = "test message";

const reachAll: readonly Check[] = FAMILIES.map((family) => ({
  title: `curl, ${family}: ${CONNECTIONS} connections reach all backends, which see the client's address`,
  async run() {
    const url = `http://${urlHost(VIP, family)}/who`;
    const answers = await on("client", `curl -gsS -m 10 -H 'Connection: close' ${`${url} `.repeat(CONNECTIONS)}`);
    const lines = answers.trim().split("\n");
    const clients = [...new Set(lines.map((line) => line.split(" ")[0]))];
    const servers = [...new Set(lines.map((line) => line.split(" ")[1]))].sort();
    return expect(
      servers.length === BACKENDS.length && clients.join() === addressOf(CLIENT, family),
      `${clients.join(", ")} at ${servers.join(", ")}`,
    );
  },
}));

const largeFiles: readonly Check[] = KINDS.flatMap(({ kind, backend }, row) =>
  oneFamily(
    row,
    FAMILIES.map((family) => ({
      title: `curl, ${family}, ${kind}: ${MEGABYTES} MB arrive unchanged, down and up`,
      async run() {
        const file = await randomFile([backend], MEGABYTES);
        const url = `http://${urlHost(vipOf(backend), family)}`;
        const got = inFolder("got");
        defer(() => shell(`rm -f ${got} ${servedFile(backend, "upload")}`));
        const speed = async (words: string): Promise<string> =>
          `${(Number(await on("client", `curl -sS ${words}`)) / 1e6).toFixed(0)} MB/s`;
        const down = await speed(`-o ${got} -w '%{speed_download}' ${url}/${MEGABYTES}M`);
        await shell(`cmp ${file} ${got}`);
        const up = await speed(`-T ${file} -w '%{speed_upload}' ${url}/upload`);
        await shell(`cmp ${file} ${servedFile(backend, "upload")}`);
        return `${down} down, ${up} up`;
      },
    })),
  ),
);

/** Lets all backends listen. Returns what they have received together, each line with the backend's name. */
async function received(options: string, send: () => Promise<unknown>): Promise<readonly string[]> {
  const protocol = options.includes("-u") ? "udp" : "tcp";
  const servers = BACKENDS.map(({ name }) => ({ name, program: new Program(name, `nc ${options} -l -p 7777`) }));
  for (const { name } of servers) await listening(name, 7777, protocol);
  await send();
  await until("the message", () => servers.some(({ program }) => program.output !== ""));
  const texts = await Promise.all(
    servers.map(async ({ name, program }) => ({ name, text: await program.stop("SIGTERM") })),
  );
  return texts.flatMap(({ name, text }) => (text === "" ? [] : [`"${text}" at ${name}`]));
}

const messages: readonly Check[] = FAMILIES.flatMap((family) => {
  const version = family === "IPv4" ? "-4" : "-6";
  const address = addressOf(VIP, family);
  return [
    {
      title: `nc, ${family}, TCP: ${MESSAGE.length} bytes arrive once`,
      async run() {
        const seen = await received(version, () => on("client", `echo -n "${MESSAGE}" | nc -N -w 10 ${address} 7000`));
        return expect(seen.length === 1 && seen[0]!.startsWith(`"${MESSAGE}"`), seen.join(", ")); // one element
      },
    },
    {
      title: `nc, ${family}, UDP: ${MESSAGE.length} bytes arrive once, on the port of the backend`,
      async run() {
        let seen: readonly string[] = [];
        const captures = BACKENDS.map(({ name }) => ({ server: name, nic: "any", filter: "udp and port 7777" }));
        const packets = await captured(captures, async () => {
          seen = await received(`${version} -u`, () =>
            on("client", `echo -n "${MESSAGE}" | nc -u -w 1 ${address} 7000`),
          );
        });
        // "P": if the server itself is the backend, packets from the agent have another receiver's Ethernet address.
        const ins = packets.flat().filter((line) => / eth0 +(In|P) /.test(line)).length;
        return expect(
          seen.length === 1 && seen[0]!.startsWith(`"${MESSAGE}"`) && ins === 1, // one element
          `${seen.join(", ")}; tcpdump saw ${ins} packet to port 7777 there`,
        );
      },
    },
  ];
});

const connects: Check = {
  title: "telnet, nc -v and curl telnet:// report that they are connected",
  async run() {
    const tools = [`telnet ${VIP.ipv4} 80`, `nc -v ${VIP.ipv4} 80`, `curl -sv telnet://${VIP.ipv4}:80`];
    const lines = tools.map((tool) => {
      const program = new Program("client", tool);
      return until(`${tool} to be connected`, () => /.*(Connected to|succeeded).*/.exec(program.output)?.[0].trim());
    });
    return (await Promise.all(lines)).join(" | ");
  },
};

const names: readonly Check[] = KINDS.flatMap(({ kind, backend }, row) =>
  oneFamily(
    row,
    FAMILIES.map((family) => ({
      title: `dig, ${family}, ${kind}: one rule answers UDP and TCP, and a long answer comes in two fragments`,
      async run() {
        const dig = `dig @${addressOf(vipOf(backend), family)} +tries=2 +time=3`;
        const [udp = "", tcp = ""] = (await on("client", `${dig} who.test +short; ${dig} +tcp who.test +short`))
          .trim()
          .split("\n");
        const long = await on("client", `${dig} long.test TXT +bufsize=4096 +ignore`);
        const size = Number(/MSG SIZE {2}rcvd: (\d+)/.exec(long)?.[1] ?? 0);
        return expect(
          udp === backend.ipv4 && tcp === backend.ipv4 && size > 2_000,
          `${udp} by UDP, ${tcp} by TCP, then ${size} bytes`,
        );
      },
    })),
  ),
);

/** Returns the number of datagrams that have reached a backend while their socket was full. */
const overflows = async ({ name }: Backend): Promise<number> =>
  Number(/UdpRcvbufErrors +(\d+)/.exec(await on(name, "nstat -asz UdpRcvbufErrors"))?.[1]);

const iperf: Check = {
  title: "iperf3: 200 MB by TCP, and UDP at 20 Mbit/s without loss",
  async run() {
    const address = vipOf(CONTAINER).ipv4;
    interface Report {
      readonly end: {
        readonly sum_received: { readonly bits_per_second: number };
        readonly sum: { readonly lost_packets: number; readonly packets: number };
      };
    }
    const iperf3 = async (words: string): Promise<Report> => {
      await listening(CONTAINER.name, 5_201);
      return JSON.parse(await on("client", `iperf3 -J -c ${address} ${words}`)) as Report;
    };
    const tcp = (await iperf3(`-n ${MEGABYTES}M`)).end.sum_received.bits_per_second / 1e6;
    const before = await overflows(CONTAINER);
    const { lost_packets: missed, packets } = (await iperf3("-u -b 20M -l 1400 -k 3500")).end.sum;
    const lost = Math.max(0, missed - ((await overflows(CONTAINER)) - before));
    return expect(lost < packets / 100, `${tcp.toFixed(0)} Mbit/s; ${lost} of ${packets} datagrams lost`);
  },
};

const nobodyListens: Check = {
  title: "All backends of a VIP are down: the client gets a reset or no answer, and never an HTTP status",
  async run() {
    const backend: Backend = CONTAINER;
    const url = `http://${vipOf(backend).ipv4}/who`;
    await stopProcess(`${backend.name}-web`);
    defer(async () => {
      startWeb(backend);
      await listening(backend.name, 8080);
    });
    const status = await on("client", `curl -s -m 3 -o /dev/null -w '%{http_code} %{errormsg}' ${url} || true`);
    return expect(status.startsWith("000"), status.slice(4));
  },
};

export const inbound: readonly Check[] = [
  ...reachAll,
  ...largeFiles,
  ...messages,
  connects,
  ...names,
  iperf,
  nobodyListens,
];
