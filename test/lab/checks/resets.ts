/** `ananta flow why` and `ananta capture` explain resets. */
import { rmSync } from "node:fs";
import { until } from "../../kit/until.js";
import { answerTo } from "../diagnosis/tool.js";
import { ananta } from "../site/ananta.js";
import { on, Program, shell } from "../site/commands.js";
import { pool, vipOnly } from "../site/objects.js";
import { CLIENT, CONTAINER, inFolder } from "../site/plan.js";
import { untilRouted } from "../site/router.js";
import { defer, expect, type Check } from "./check.js";
import { create, startCapture } from "./undone.js";

const ADDRESS = "203.0.113.75";
const NAME = "resets";
/** Own ports of the client's connections. */
const PORTS = { client: 45_030, mux: 45_031 };

const rule = (port: number): string =>
  `{ name: port${port}, protocol: tcp, port: ${port}, pool: ${NAME}, backendPort: 8080 }`;
const serve = (...ports: readonly number[]): Promise<void> =>
  create([pool(NAME, [CONTAINER.ipv4]), vipOnly(NAME, ADDRESS, ports.map(rule).join("\n    - "))]);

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

/** Waits until the host knows that the connection has ended. */
const why = (port: number, localPort: number): Promise<Report["verdict"]> =>
  until("the end of the flow", async () => {
    const { verdict } = (await answerTo(`flow why tcp ${CLIENT.ipv4}:${localPort} ${ADDRESS}:${port}`)) as Report;
    return verdict.cause !== "open" && verdict;
  });

const origins: Check = {
  onlyWithAll: "takes long",
  title:
    "flow why names who reset a connection, the client or a MUX whose rule is gone; " +
    "a capture that waits for resets has the packets",
  async run() {
    await serve(80, 81);
    await untilRouted(ADDRESS);
    const file = inFolder("resets.pcapng");
    defer(() => rmSync(file, { force: true }));
    const name = await startCapture(`--vip ${ADDRESS} --ring 1h --trigger rst --snaplen 128`);
    const open = new Program("client", connection(81, PORTS.mux, REQUESTS));
    await until("a connection", () => open.output.includes("open"));
    await on("client", connection(80, PORTS.client, "setTimeout(() => s.resetAndDestroy(), 300)"));
    const client = await why(80, PORTS.client);
    await serve(80);
    await until("the end of the connection", () => open.hasEnded);
    const mux = await why(81, PORTS.mux);
    const { items } = (await answerTo(`flow list --vip ${ADDRESS} --failed`)) as Flows;
    const captures = items.find(({ flow }) => flow.includes(`:${PORTS.client}->`))?.captures.join() ?? "no such flow";
    await ananta(`capture stop ${name}`);
    await ananta(`capture get ${file} ${name}`);
    const flags = await shell(
      `tshark -r ${file} -Y 'tcp.port == ${PORTS.client}' -T fields -e tcp.flags.str 2>/dev/null`,
    );
    const letters = flags.split("\n").map((text) => text.replaceAll(/[^A-Z]/g, ""));
    const hasAll = ["S", "AS", "R"].every((wanted) => letters.some((seen) => seen === wanted || seen === `A${wanted}`));
    return expect(
      client.by === "client" && mux.by === "mux" && captures.split(",").includes(name) && hasAll,
      `${client.text}; ${mux.text}; captured in ${captures}, ${hasAll ? "from the SYN to the reset" : letters.join()}`,
    );
  },
};

export const resets: readonly Check[] = [origins];
