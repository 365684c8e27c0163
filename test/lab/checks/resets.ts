/** `ananta flow why` and `ananta capture` explain resets. */
import { answerTo } from "../diagnosis/tool.js";
import { ananta, captureName } from "../site/ananta.js";
import { on, Program, shell, until } from "../site/commands.js";
import { apply, pool, vipOnly } from "../site/objects.js";
import { CLIENT, CONTAINER, inFolder } from "../site/plan.js";
import { expect, settle, type Check } from "./check.js";

const ADDRESS = "203.0.113.75";
const NAME = "resets";
/** Own ports of the client's connections. */
const PORTS = { client: 45_030, mux: 45_031 };

const rule = (port: number): string =>
  `{ name: port${port}, protocol: tcp, port: ${port}, pool: ${NAME}, backendPort: 8080 }`;
const serve = (...ports: readonly number[]): Promise<void> =>
  apply([pool(NAME, [CONTAINER.ipv4]), vipOnly(NAME, ADDRESS, ports.map(rule).join("\n    - "))]);

/** Connects from `localPort` to `port`, and runs `then` with the socket `s`. */
const connection = (port: number, localPort: number, then: string): string =>
  `node -e "const s = require('net').connect({host: '${ADDRESS}', port: ${port}, localPort: ${localPort}}, () => { ${then} });
    s.on('error', () => process.exit()).on('close', () => process.exit()).resume()"`;
/** Sends requests until the connection ends. */
const REQUESTS = "console.log('open'); setInterval(() => s.write('GET /who HTTP/1.1\\r\\nHost: lab\\r\\n\\r\\n'), 50)";

interface Report {
  readonly verdict: { readonly cause: string; readonly by: string; readonly text: string };
}
interface Flows {
  readonly items: readonly { readonly flow: string; readonly captures: readonly string[] }[];
}

const why = async (port: number, localPort: number): Promise<Report["verdict"]> =>
  ((await answerTo(`flow why tcp ${CLIENT.ipv4}:${localPort} ${ADDRESS}:${port}`)) as Report).verdict;

const origins: Check = {
  title:
    "flow why names who reset a connection, the client or a MUX whose rule is gone; " +
    "a capture that waits for resets has the packets",
  async run() {
    await serve(80, 81);
    const file = inFolder("resets.pcapng");
    const name = captureName("resets");
    await ananta(`capture start --name ${name} --vip ${ADDRESS} --ring 1h --trigger rst --snaplen 128`);
    const open = new Program("client", connection(81, PORTS.mux, REQUESTS));
    await until("a connection", 10, () => open.output.includes("open"));
    await on("client", connection(80, PORTS.client, "setTimeout(() => s.resetAndDestroy(), 300)"));
    const client = await why(80, PORTS.client);
    await serve(80);
    await open.ended();
    await settle();
    const mux = await why(81, PORTS.mux);
    const { items } = (await answerTo(`flow list --vip ${ADDRESS} --failed`)) as Flows;
    const captures = items.find(({ flow }) => flow.includes(`:${PORTS.client}->`))?.captures.join() ?? "no such flow";
    await ananta(`capture stop ${name}`);
    await ananta(`capture get ${file} ${name}`);
    const flags = await shell(
      `tshark -r ${file} -Y 'tcp.port == ${PORTS.client}' -T fields -e tcp.flags.str 2>/dev/null`,
    );
    await shell(`rm ${file}`);
    await ananta(`delete vip/${NAME} pool/${NAME}`);
    const letters = flags.split("\n").map((text) => text.replaceAll(/[^A-Z]/g, ""));
    const hasAll = ["S", "AS", "R"].every((wanted) => letters.some((seen) => seen === wanted || seen === `A${wanted}`));
    return expect(
      client.by === "client" && mux.by === "mux" && captures.split(",").includes(name) && hasAll,
      `${client.text}; ${mux.text}; captured in ${captures}, ${hasAll ? "from the SYN to the reset" : letters.join()}`,
    );
  },
};

export const resets: readonly Check[] = [origins];
