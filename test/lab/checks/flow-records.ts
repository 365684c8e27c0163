/** `ananta flow` explains connections of curl and others that time out, are reset, slow, or lose packets. */
import { rmSync } from "node:fs";
import { eventually, until } from "../../kit/until.js";
import { answerTo } from "../diagnosis/tool.js";
import { ananta } from "../site/ananta.js";
import { labProgram, on, Program, sleep } from "../site/commands.js";
import { vipOnly } from "../site/objects.js";
import { CLIENT, CONTAINER, vipOf } from "../site/plan.js";
import { untilRouted } from "../site/router.js";
import { servedFile } from "../site/services.js";
import { defer, expect, type Check } from "./check.js";
import { inTunnelTo } from "./decoded.js";
import { counted, listening, randomFile, silenced } from "./tools.js";
import { addTable, create, startCapture } from "./undone.js";

const VIP = vipOf(CONTAINER).ipv4;
/** VIP port 7000 leads to it, and no health check uses it. */
const PORT = 7777;
const IDLE_SECONDS = 5;
/** A server that resets connections after some seconds without data, as many proxies do. */
const RESETTING = `node -e "require('net').createServer((c) => setTimeout(() => c.resetAndDestroy(), ${IDLE_SECONDS * 1_000})).listen(${PORT})"`;

/**
 * Waits until the host has recorded what `wanted` describes, and returns the line of the answer that has it. The
 * command fails for a flow that is not healthy, as it should.
 */
const why = (localPort: number, wanted: RegExp, vip = `${VIP}:7000`, protocol = "tcp"): Promise<string> =>
  eventually(async () => {
    const output = await ananta(`flow why ${protocol} ${CLIENT.ipv4}:${localPort} ${vip} || test $? = 3`);
    const line = output.split("\n").find((text) => wanted.test(text));
    if (line === undefined) throw new Error(`no line matches ${String(wanted)}:\n${output}`);
    return line.replace(/^\w+: +/, "");
  });

/** A VIP that ends connections after some seconds without a packet. */
const IMPATIENT = { name: "impatient", address: "203.0.113.68", seconds: 10 };
const CONNECTIONS = 6;

const ownTimer: Check = {
  onlyWithAll: "takes long",
  title: "flow why names the idle timeout of the host agent, which resets connections whose backend hangs",
  async run() {
    const { name, address, seconds } = IMPATIENT;
    const rule = `name: text, protocol: tcp, port: 80, pool: ${CONTAINER.name}, backendPort: ${PORT}`;
    await create([vipOnly(name, address, `{ ${rule}, idleSeconds: ${seconds} }`)]);
    new Program(CONTAINER.name, `${labProgram("bad-service")} idle ${PORT}`);
    await listening(CONTAINER.name, PORT);
    await untilRouted(address);
    const client = new Program("client", `${labProgram("idle-client")} ${address} 80 ${CONNECTIONS}`);
    await until("open connections", async () => {
      const open = await on(CONTAINER.name, `ss -Hnt state established sport = :${PORT}`);
      return open.trim().split("\n").length === CONNECTIONS;
    });
    await silenced(CONTAINER.name, PORT, () => until("the end of the connections", () => client.hasEnded));
    const [localPort, vip] = [Number(client.output), `${address}:80`];
    const reset = /^Result: +reset by the host agent after (9|[1-9]\d+)\.\d s without a packet: its idle timeout/;
    const pattern = `^Pattern: +${CONNECTIONS} of ${CONNECTIONS} such flows.*this is Ananta's idle timeout \\(idleSeconds`;
    return `${await why(localPort, reset, vip)}; ${await why(localPort, new RegExp(pattern), vip)}`;
  },
};

const DATAGRAMS = 20;

const lostPackets: Check = {
  title: `flow why counts the datagrams that a switch loses between MUX and host: 2 of ${DATAGRAMS}`,
  async run() {
    // The kernel of the MUX does not count packets by flow, so a capture keeps these with the process.
    await startCapture(`--vip ${VIP} --snaplen 64 --for 10m`);
    const server = new Program(CONTAINER.name, `nc -4 -u -l -p ${PORT}`);
    await listening(CONTAINER.name, PORT, "udp");
    const drops = `oifname host${CONTAINER.host} ${inTunnelTo(VIP)} numgen inc mod 10 == 5 counter drop`;
    await addTable("switch", "bridge losses", `chain path { type filter hook forward priority 0; ${drops}; }`);
    const socket = await on(
      "client",
      `exec 3<>/dev/udp/${VIP}/7000; for i in $(seq ${DATAGRAMS}); do echo $i >&3; done; ss -Hnu dst ${VIP}`,
    );
    await until("the last datagram", () => server.output.endsWith(`\n${DATAGRAMS}\n`));
    const [dropped] = await counted("switch", "bridge losses");
    const arrived = server.output.trim().split("\n").length;
    const wanted = new RegExp(`^Packets: +2 of ${DATAGRAMS} packets were lost between MUX and host$`);
    const ledger = await why(Number(/:(\d+) /.exec(socket)?.[1]), wanted, `${VIP}:7000`, "udp");
    return expect(dropped === 2 && arrived === DATAGRAMS - 2, `${ledger}; ${arrived} arrived`);
  },
};

/** Answers /slow after two seconds, and everything else at once. */
const SLOW = `node -e "require('http').createServer((asked, answer) => setTimeout(() => answer.end('done'), asked.url === '/slow' ? 2000 : 0)).listen(${PORT})"`;

interface Flows {
  readonly items: readonly { readonly flow: string; readonly firstPacketAt: string }[];
}
interface Difference {
  readonly rows: readonly { readonly what: string; readonly isWorse: boolean }[];
}

const compared: Check = {
  onlyWithAll: "takes long",
  title: "flow list finds a slow request of curl by its time and VIP, and flow diff says that the server was slow",
  async run() {
    const begunAt = new Date().toISOString();
    const server = new Program(CONTAINER.name, SLOW);
    await listening(CONTAINER.name, PORT);
    /** Returns the time at which an application would write its log. */
    const get = async (localPort: number, path: string): Promise<string> => {
      await on("client", `curl -sS -m 10 --local-port ${localPort} http://${VIP}:7000${path}`);
      return new Date().toISOString();
    };
    const goodAt = await get(45_050, "/");
    await sleep(4_000); // `--at` accepts 2 s more or less
    const badAt = await get(45_051, "/slow");
    await server.stop();
    await why(45_051, /^Result: +closed/);
    const flow = (localPort: number): string => `tcp:${CLIENT.ipv4}:${localPort}->${VIP}:7000`;
    const at = async (time: string): Promise<string> => {
      const { items } = (await answerTo(`flow list --vip ${VIP} --remote ${CLIENT.ipv4} --at ${time}`)) as Flows;
      // At this time, the host may also have ended flows of earlier checks.
      return items.flatMap((item) => (item.firstPacketAt >= begunAt ? [item.flow] : [])).join();
    };
    const found = [await at(goodAt), await at(badAt)];
    const { rows } = (await answerTo(`flow diff '${flow(45_050)}' '${flow(45_051)}'`)) as Difference;
    const worse = rows.filter(({ isWorse }) => isWorse).map(({ what }) => what);
    const wanted = [
      "first byte of the server after",
      "server answers the client's first byte after",
      "longest time without a packet",
    ];
    return expect(
      found.join(" ") === `${flow(45_050)} ${flow(45_051)}` && worse.join() === wanted.join(),
      `${found.join(" and ")}; worse: ${worse.join(", ")}`,
    );
  },
};

export const flowRecords: readonly Check[] = [
  {
    title: "flow why tells a server that does not answer curl from one that resets it, and names a common timer",
    onlyWithAll: "takes long",
    async run() {
      // A pattern is about all flows of an endpoint, so this one has no flows of other checks.
      const address = "203.0.113.66";
      const rule = `{ name: text, protocol: tcp, port: 7000, pool: ${CONTAINER.name}, backendPort: ${PORT} }`;
      await create([vipOnly("timers", address, rule)]);
      await untilRouted(address);
      const vip = `${address}:7000`;
      const silent = await silenced(CONTAINER.name, PORT, async () => {
        await on("client", `curl -s -m 5 --local-port 45001 telnet://${vip} || true`);
        return why(45_001, /^Result: +no answer from the server since \d\d:\d\d:\d\d, \d retransmissions?/, vip);
      });

      new Program(CONTAINER.name, RESETTING);
      await listening(CONTAINER.name, PORT);
      for (let port = 45_002; port <= 45_007; port++)
        new Program("client", `curl -s --local-port ${port} telnet://${vip}`); // it sends nothing
      const reset = await why(45_002, /^Result: +reset by the server after ([4-9]|\d\d+)\.\d s without data$/, vip);
      return `${silent}; ${reset}; ${await why(45_002, /^Pattern: .*a timer of the server, not of Ananta/, vip)}`;
    },
  },
  {
    title: "flow why proves that MUX and host have lost none of the packets of an upload",
    async run() {
      // The kernel of the MUX does not count packets by flow, so a capture keeps these with the process.
      await startCapture(`--vip ${VIP} --snaplen 64 --for 10m`);
      const file = await randomFile([CONTAINER], 10);
      defer(() => rmSync(servedFile(CONTAINER, "ledger"), { force: true }));
      await on("client", `curl -sS --local-port 45020 -T ${file} http://${VIP}/ledger`);
      return eventually(async () => {
        const answer = await ananta(`flow why tcp ${CLIENT.ipv4}:45020 ${VIP}:80`);
        const [ledger = "", count = "0"] = /MUX and host passed on all (\d+) packets/.exec(answer) ?? [];
        expect(Number(count) > 100 && answer.includes("dropped none"), answer);
        return ledger;
      });
    },
  },
  {
    title: "flow why says that nc was refused by a backend where nothing listens",
    async run() {
      await on("client", `nc -w 10 -p 45010 ${VIP} 7000 </dev/null || true`);
      return why(45_010, /^Result: +refused by the server/);
    },
  },
  ownTimer,
  lostPackets,
  compared,
];
