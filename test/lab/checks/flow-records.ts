/** `ananta flow` explains connections of curl and others that time out, are reset, slow, or lose packets. */
import { resolve } from "node:path";
import { answerTo } from "../diagnosis/tool.js";
import { ananta, captureName } from "../site/ananta.js";
import { on, Program, sleep, until } from "../site/commands.js";
import { apply, vipOnly } from "../site/objects.js";
import { CLIENT, CONTAINER, vipOf } from "../site/plan.js";
import { type Check, expect, settle } from "./check.js";
import { inTunnelTo } from "./decoded.js";
import { counted, listening, randomFile, silenced } from "./tools.js";

const VIP = vipOf(CONTAINER).ipv4;
/** VIP port 7000 leads to it, and no health probe uses it. */
const PORT = 7777;
const IDLE_SECONDS = 5;
/** A server that resets connections after some seconds without data, as many proxies do. */
const RESETTING = `node -e "require('net').createServer((c) => setTimeout(() => c.resetAndDestroy(), ${IDLE_SECONDS * 1_000})).listen(${PORT})"`;

/** Opens a connection from this port of the client, and returns curl's exit code. */
const curl = (localPort: number, seconds: number): Promise<string> =>
  on("client", `curl -s -m ${seconds} --local-port ${localPort} telnet://${VIP}:7000 </dev/zero >/dev/null || echo $?`);

/** Opens a connection that sends nothing, and returns curl's exit code. */
const idleCurl = (localPort: number): Promise<string> =>
  on("client", `sleep 10 | curl -s -m 9 --local-port ${localPort} telnet://${VIP}:7000 >/dev/null || echo $?`);

/** The line "Result" or another one of the answer. The command fails for a flow that is not healthy, as it should. */
async function why(localPort: number, line = "Result", protocol = "tcp", vip = `${VIP}:7000`): Promise<string> {
  await settle();
  const output = await ananta(`flow why ${protocol} ${CLIENT.ipv4}:${localPort} ${vip} || test $? = 3`);
  return new RegExp(`^${line}: +(.*)$`, "m").exec(output)?.[1] ?? output;
}

/** A VIP that ends connections after some seconds without a packet. */
const IMPATIENT = { name: "impatient", address: "203.0.113.68", seconds: 10 };
const CONNECTIONS = 6;

const ownTimer: Check = {
  title: "flow why names the idle timeout of the host agent, which resets connections whose machine hangs",
  async run() {
    const { name, address, seconds } = IMPATIENT;
    const rule = `name: text, protocol: tcp, port: 80, pool: ${CONTAINER.name}, backendPort: ${PORT}`;
    await apply([vipOnly(name, address, `{ ${rule}, idleSeconds: ${seconds} }`)]);
    const server = new Program(
      CONTAINER.name,
      `node ${resolve("dist", "test", "lab", "programs", "bad-service.js")} idle ${PORT}`,
    );
    await listening(CONTAINER.name, PORT);
    const client = resolve("dist", "test", "lab", "programs", "idle-client.js");
    const ended = on("client", `node ${client} ${address} 80 ${CONNECTIONS}`, 3 * seconds);
    ended.catch(() => undefined); // reported when it is awaited
    await until("open connections", 10, async () => {
      const open = await on(CONTAINER.name, `ss -Hnt state established sport = :${PORT}`);
      return open.trim().split("\n").length === CONNECTIONS;
    });
    const localPort = Number(await silenced(CONTAINER.name, PORT, () => ended));
    const result = await why(localPort, "Result", "tcp", `${address}:80`);
    const pattern = await why(localPort, "Pattern", "tcp", `${address}:80`);
    await server.stop();
    await ananta(`delete vip/${name}`);
    return expect(
      /^reset by the host agent after (9|1\d)\.\d s without a packet: its idle timeout/.test(result) &&
        pattern.startsWith(`${CONNECTIONS} of ${CONNECTIONS} such flows`) &&
        pattern.includes("this is Ananta's idle timeout (idleSeconds"),
      `${result}; ${pattern}`,
    );
  },
};

const DATAGRAMS = 20;

const lostPackets: Check = {
  title: `flow why counts the datagrams that a switch loses between MUX and host: 2 of ${DATAGRAMS}`,
  async run() {
    // The kernel of the MUX does not count packets by flow, so a capture keeps these with the process.
    const name = captureName("losses");
    await ananta(`capture start --name ${name} --vip ${VIP} --snaplen 64 --for 60s`);
    const server = new Program(CONTAINER.name, `nc -4 -u -l -p ${PORT}`);
    await listening(CONTAINER.name, PORT, "udp");
    const drops = `oifname host${CONTAINER.host} ${inTunnelTo(VIP)} numgen inc mod 10 == 5 counter drop`;
    await on("switch", `nft 'table bridge losses { chain path { type filter hook forward priority 0; ${drops}; }; }'`);
    const socket = await on(
      "client",
      `exec 3<>/dev/udp/${VIP}/7000; for i in $(seq ${DATAGRAMS}); do echo $i >&3; done; ss -Hnu dst ${VIP}`,
    );
    await settle();
    const [dropped] = await counted("switch", "bridge losses");
    await on("switch", "nft delete table bridge losses");
    const arrived = (await server.stop("SIGTERM")).trim().split("\n").length;
    const ledger = await why(Number(/:(\d+) /.exec(socket)?.[1]), "Packets", "udp");
    await ananta(`capture stop ${name}`);
    return expect(
      ledger === `2 of ${DATAGRAMS} packets were lost between MUX and host` &&
        dropped === 2 &&
        arrived === DATAGRAMS - 2,
      `${ledger}; ${arrived} arrived`,
    );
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
    await settle();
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
    async run() {
      await silenced(CONTAINER.name, PORT, () => curl(45_001, 5));
      const silent = await why(45_001);
      expect(/^no answer from the server since \d\d:\d\d:\d\d, \d retransmissions?/.test(silent), silent);

      const server = new Program(CONTAINER.name, RESETTING);
      await listening(CONTAINER.name, PORT);
      await Promise.all([2, 3, 4, 5, 6, 7].map((n) => idleCurl(45_000 + n)));
      await server.stop();
      const reset = await why(45_002);
      expect(/^reset by the server after [45]\.\d s without data$/.test(reset), reset);
      const pattern = await why(45_002, "Pattern");
      return expect(pattern.includes("a timer of the server, not of Ananta"), `${silent}; ${reset}; ${pattern}`);
    },
  },
  {
    title: "flow why proves that MUX and host have lost none of the packets of an upload",
    async run() {
      // The kernel of the MUX does not count packets by flow, so a capture keeps these with the process.
      const name = captureName("ledger");
      await ananta(`capture start --name ${name} --vip ${VIP} --snaplen 64 --for 60s`);
      const file = await randomFile([CONTAINER], 10);
      await on("client", `curl -sS --local-port 45020 -T ${file} http://${VIP}/ledger`);
      await settle();
      const answer = await ananta(`flow why tcp ${CLIENT.ipv4}:45020 ${VIP}:80`);
      await ananta(`capture stop ${name}`);
      const [ledger = "no ledger", count = "0"] = /MUX and host passed on all (\d+) packets/.exec(answer) ?? [];
      return expect(Number(count) > 100 && answer.includes("dropped none"), ledger);
    },
  },
  {
    title: "flow why says that nc was refused by a machine where nothing listens",
    async run() {
      await on("client", `nc -w 3 -p 45010 ${VIP} 7000 </dev/null || true`);
      const refused = await why(45_010);
      return expect(refused.startsWith("refused by the server"), refused);
    },
  },
  ownTimer,
  lostPackets,
  compared,
];
