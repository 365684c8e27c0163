/**
 * The path and maximum length of packets, measured with tcpdump, traceroute, ping and the counters of the switch's
 * ports.
 */
import { rmSync } from "node:fs";
import { until } from "../../kit/until.js";
import { on, Program, shell } from "../site/commands.js";
import {
  addressOf,
  CLIENT,
  CONTAINER,
  FAMILIES,
  inFolder,
  KINDS,
  urlHost,
  VIP,
  vipOf,
  VIRTUAL_MACHINE,
} from "../site/plan.js";
import { servedFile } from "../site/services.js";
import { muxNumbers } from "../site/size.js";
import { portOf } from "../site/switched.js";
import { defer, expect, type Check } from "./check.js";
import { decoded, TUNNELS, type Packet } from "./decoded.js";
import { whileCapturing } from "./tcpdump.js";
import { listening, randomFile } from "./tools.js";
import { changeServer } from "./undone.js";

const muxNames = (): readonly string[] => muxNumbers().map((n) => `mux${n}`);

/** Returns the bytes on the switch's ports to the MUXes, in both directions. */
async function muxBytes(): Promise<number> {
  const files = muxNames().flatMap((name) =>
    ["rx_bytes", "tx_bytes"].map((counter) => `/sys/class/net/${name}/statistics/${counter}`),
  );
  return (await on("switch", `cat ${files.join(" ")}`))
    .trim()
    .split("\n")
    .map(Number)
    .reduce((sum, n) => sum + n, 0);
}

const tunnels: readonly Check[] = KINDS.map(({ kind, backend }) => ({
  title: `tshark, ${kind}: GRE in UDP behind the MUX with the client's packet unchanged, and no answer passes a MUX`,
  async run() {
    const vip = vipOf(backend).ipv4;
    const muxes = muxNames().map((name) => ({ ...portOf(name), filter: `'${TUNNELS} or host ${vip}'` }));
    const host = { ...portOf(`host${backend.host}`), filter: `'src host ${vip}'` };
    const [atHost = [], ...atMuxes] = await decoded([host, ...muxes], () =>
      on("client", `for i in 1 2 3 4; do curl -sS -m 10 http://${vip}/who; done`),
    );
    const ofClient = atMuxes
      .flat()
      .filter(({ source, destination }) => source.startsWith(`${CLIENT.ipv4}:`) && destination === `${vip}:80`);
    const inner = (packet: Packet): string => JSON.stringify({ ...packet, tunnel: null });
    const tunnelled = ofClient.filter(({ tunnel }) => tunnel !== null);
    const plain = new Set(ofClient.filter(({ tunnel }) => tunnel === null).map(inner));
    const formats = [...new Set(tunnelled.map(({ tunnel }) => tunnel?.format))].join(" and ");
    const answers = atMuxes.flat().filter(({ source }) => source === `${vip}:80`);
    return expect(
      formats === "udp" &&
        tunnelled.every((packet) => plain.has(inner(packet))) &&
        answers.length === 0 &&
        atHost.length > 0,
      `${tunnelled.length} packets in ${formats}, ${answers.length} answers at MUXes, ${atHost.length} from the host`,
    );
  },
}));

const checksums: Check = {
  title: "tcpdump at the client: answers come from VIP:port, with correct checksums",
  async run() {
    const vip = vipOf(CONTAINER).ipv4;
    const [output = ""] = await whileCapturing(
      [{ server: "client", nic: "eth0", filter: `-s 0 -v 'src host ${vip}'` }],
      async (dumps) => {
        await on("client", `curl -sS -m 10 http://${vip}/who`);
        await until("the backend's FIN", () => dumps.every(({ output }) => output.includes("Flags [F")));
      },
    );
    const count = (pattern: RegExp): number => output.match(pattern)?.length ?? 0;
    const [right, wrong] = [count(/cksum 0x\w+ \(correct\)/g), count(/incorrect/g)];
    return expect(
      right > 3 && wrong === 0 && output.includes(`${vip}.80 > ${CLIENT.ipv4}`),
      `${right} correct, ${wrong} incorrect`,
    );
  },
};

const traceroute: readonly Check[] = FAMILIES.map((family) => ({
  title: `traceroute, ${family}, ends at the VIP`,
  async run() {
    const version = family === "IPv4" ? "-4" : "-6";
    const lines = (await on("client", `traceroute ${version} -n -T -p 80 -w 2 -q 1 -m 8 ${addressOf(VIP, family)}`))
      .trim()
      .split("\n");
    const hops = lines.slice(1).map((line) => line.trim().split(/ +/)[1] ?? "");
    return expect(hops.at(-1) === addressOf(VIP, family), hops.join(", "));
  },
}));

const directReturn: Check = {
  title: "Direct server return: a download of 200 MB puts less than 3 % of its bytes on the MUXes",
  async run() {
    await randomFile([CONTAINER], 200);
    const before = await muxBytes();
    await on("client", `curl -sS -o /dev/null http://${vipOf(CONTAINER).ipv4}/200M`);
    const share = ((await muxBytes()) - before) / 200e6;
    return expect(share < 0.03, `${(share * 100).toFixed(2)} %`);
  },
};

/** Length of the headers of the UDP tunnel. The outer one has the address family of the backend. */
const TUNNEL_BYTES = { IPv4: 32, IPv6: 52 } as const;

const pathMtuIn: readonly Check[] = FAMILIES.map((family) => ({
  title: `Path MTU, ${family}, to the backend: a datagram that the tunnel has no room for is refused with the size that fits`,
  async run() {
    const backend = CONTAINER;
    const address = addressOf(vipOf(backend), family);
    const fits = 1_500 - TUNNEL_BYTES[family];
    const payload = 1_500 - (family === "IPv4" ? 28 : 48);
    const server = new Program(backend.name, `nc ${family === "IPv4" ? "-4" : "-6"} -u -l -p 7777`);
    await listening(backend.name, 7777, "udp");
    const send = (): Promise<string> =>
      on("client", `head -c ${payload} /dev/zero | tr '\\0' a | nc -u -w 1 ${address} 7000 || true`);
    await send();
    const route = await until("the client to learn the size", async () => {
      const learned = await on("client", `ip route get ${address}`);
      return learned.includes("mtu") ? learned : null;
    });
    await send();
    await until("the datagram", () => server.output !== "");
    const { length } = await server.stop("SIGTERM");
    return expect(
      route.includes(`mtu ${fits}`) && length === payload,
      `${/mtu \d+/.exec(route)?.[0] ?? "no mtu"} at the client; then ${length} bytes arrived in fragments`,
    );
  },
}));

const pathMtuOut: readonly Check[] = FAMILIES.map((family) => ({
  title: `Path MTU, ${family}, to the client: over a link of 1,400 bytes behind the routers, 10 MB arrive`,
  async run() {
    const file = await randomFile([VIRTUAL_MACHINE], 10);
    await changeServer("upstream", "ip link set client mtu 1400", "ip link set client mtu 1500");
    const got = inFolder("got");
    await on("client", `curl -sS -o ${got} http://${urlHost(vipOf(VIRTUAL_MACHINE), family)}/10M`);
    await shell(`cmp ${file} ${got}; rm ${got}`);
    const learned = await on(VIRTUAL_MACHINE.name, `ip route get ${addressOf(CLIENT, family)}`);
    return expect(learned.includes("mtu 1400"), `${/mtu \d+/.exec(learned)?.[0] ?? "no mtu"} at the backend`);
  },
}));

const fastPath: Check = {
  title: "FastPath: 200 MB from one service to another put less than 1 % of their bytes on the MUXes",
  async run() {
    await randomFile([VIRTUAL_MACHINE], 200);
    const file = inFolder("random", "200M");
    defer(() => rmSync(servedFile(VIRTUAL_MACHINE, "fastpath"), { force: true }));
    const before = await muxBytes();
    await on(CONTAINER.name, `curl -sS -T ${file} http://${vipOf(VIRTUAL_MACHINE).ipv4}/fastpath`);
    const share = ((await muxBytes()) - before) / 200e6;
    return expect(share < 0.01, `${(share * 100).toFixed(2)} %`);
  },
};

export const path: readonly Check[] = [
  ...tunnels,
  checksums,
  ...traceroute,
  directReturn,
  ...pathMtuIn,
  ...pathMtuOut,
  fastPath,
];
