/** A VIP gets more packets than the MUXes can forward. The others are not affected. */
import { writeFileSync } from "node:fs";
import { until } from "../../kit/until.js";
import { answerTo } from "../diagnosis/tool.js";
import { on, Program } from "../site/commands.js";
import { pool, vipOnly } from "../site/objects.js";
import { CONTAINER, inFolder, vipOf, VIRTUAL_MACHINE } from "../site/plan.js";
import { stopProcess } from "../site/processes.js";
import { routersWith, untilRouted } from "../site/router.js";
import { startWeb } from "../site/services.js";
import { ROUTERS } from "../site/switched.js";
import { defer, expect, type Check } from "./check.js";
import { Callers } from "./open-connections.js";
import { syns } from "./syns.js";
import { listening } from "./tools.js";
import { changeMuxes, create } from "./undone.js";

const ADDRESS = "203.0.113.67";
const NAME = "flooded";
const RULE = `{ name: http, protocol: tcp, port: 80, pool: ${NAME}, backendPort: 8080 }`;
/** Capacity of a MUX in packets/s, far below the real one, so that a small flood exceeds it. */
const CAPACITY = 1_000;
/** SYNs per second, six times the capacity of a MUX. */
const FLOOD = 6_000;
const SYNS = 60_000;
const RESTORE_SECONDS = 30;

/** Connects again and again until `stop`, and returns the numbers of connections that opened and failed. */
function otherClients(): { readonly stop: () => Promise<{ readonly opened: number; readonly failed: number }> } {
  const url = `http://${vipOf(VIRTUAL_MACHINE).ipv4}/who`;
  let isOver = false;
  const counts = { opened: 0, failed: 0 };
  const run = async (): Promise<void> => {
    while (!isOver)
      await on("client", `curl -sf -m 10 -o /dev/null ${url}`).then(
        () => counts.opened++,
        () => counts.failed++,
      );
  };
  const running = run();
  const stop = async (): Promise<typeof counts> => {
    isOver = true;
    await running;
    return counts;
  };
  defer(stop);
  return { stop };
}

async function flood(): Promise<string> {
  await create([
    pool(NAME, [CONTAINER.ipv4]),
    vipOnly(NAME, ADDRESS, RULE, `  overload: { restoreAfterSeconds: ${RESTORE_SECONDS} }\n`),
  ]);
  await untilRouted(ADDRESS);
  const link = { from: { server: "client", nic: "eth0" }, to: { server: "upstream", nic: "client" } };
  writeFileSync(inFolder("flood.pcap"), await syns(ADDRESS, SYNS, link));
  const others = otherClients();
  const startMs = performance.now();
  const replay = new Program("client", `tcpreplay -q -i eth0 --pps ${FLOOD} --loop 0 ${inFolder("flood.pcap")}`);
  // The VIP went after the last look that found it, however late the next look comes.
  let goneMs = startMs;
  await until("the VIP to be withdrawn", async () => {
    const lookMs = performance.now();
    const routers = await routersWith(ADDRESS);
    if (routers === ROUTERS.length) goneMs = lookMs;
    return routers === 0;
  });
  const { cause, text } = (await answerTo(`scope tcp ${ADDRESS} 80`)) as {
    readonly cause: string;
    readonly text: string;
  };
  await replay.stop();
  await untilRouted(ADDRESS);
  const awaySeconds = (performance.now() - goneMs) / 1_000;
  const { opened, failed } = await others.stop();
  await on("client", `curl -sSf -m 10 http://${ADDRESS}/who`);
  return expect(
    failed === 0 &&
      opened > 20 &&
      cause === "not-announced" &&
      text.includes("overload: ") &&
      awaySeconds > RESTORE_SECONDS - 2,
    `withdrawn after ${((goneMs - startMs) / 1_000).toFixed(1)} s (${text}), back ${awaySeconds.toFixed(0)} s later; ` +
      `${failed} of ${opened + failed} connections through another VIP failed`,
  );
}

const isolated: Check = {
  onlyWithAll: "takes long",
  title:
    "tcpreplay floods a VIP with SYNs: ananta scope says why it is withdrawn, it returns, and no other VIP loses a connection",
  async run() {
    await changeMuxes({ packetsPerSecondMax: CAPACITY });
    await untilRouted(vipOf(VIRTUAL_MACHINE).ipv4);
    // The half-open connections of the flood would stay in the backend for a minute.
    defer(async () => {
      await stopProcess(`${CONTAINER.name}-web`);
      startWeb(CONTAINER);
      await listening(CONTAINER.name, 8_080);
    });
    return flood();
  },
};

const CONNECTIONS = 1_000;

const suddenLoad: Check = {
  title: `A new VIP needs no warming up: its first ${CONNECTIONS} connections come within a second, and all are served`,
  async run() {
    await create([pool(NAME, [CONTAINER.ipv4, VIRTUAL_MACHINE.ipv4]), vipOnly(NAME, ADDRESS, RULE)]);
    await untilRouted(ADDRESS);
    const callers = new Callers(ADDRESS, 80, CONNECTIONS);
    const answers = await callers.names();
    await callers.stop();
    const served = answers.filter((name) => name !== null).length;
    return expect(served === CONNECTIONS, `${served} of ${CONNECTIONS} answered`);
  },
};

export const overload: readonly Check[] = [suddenLoad, isolated];
