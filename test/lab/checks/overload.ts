/** A VIP gets more packets than the MUXes can forward. The others are not affected. */
import { writeFileSync } from "node:fs";
import { answerTo } from "../diagnosis/tool.js";
import { ananta, isReady, startMux } from "../site/ananta.js";
import { on, Program, until } from "../site/commands.js";
import { apply, pool, vipOnly } from "../site/objects.js";
import { CONTAINER, inFolder, VIRTUAL_MACHINE, vipOf } from "../site/plan.js";
import { stopProcess } from "../site/processes.js";
import { nextHops, routersWith } from "../site/router.js";
import { muxCount, muxNumbers } from "../site/size.js";
import { ROUTERS } from "../site/switched.js";
import { expect, type Check } from "./check.js";
import { Callers } from "./open-connections.js";
import { syns } from "./syns.js";

const ADDRESS = "203.0.113.67";
const NAME = "flooded";
const RULE = `{ name: http, protocol: tcp, port: 80, pool: ${NAME}, backendPort: 8080 }`;
/** Capacity of a MUX in packets/s, far below the real one, so that a small flood exceeds it. */
const CAPACITY = 1_000;
/** SYNs per second, six times the capacity of a MUX. */
const FLOOD = 6_000;
const SYNS = 60_000;
const WITHDRAWN_MAX_SECONDS = 120;
const RESTORE_SECONDS = 30;
const READY_SECONDS = 60;

async function restartMuxes(packetsPerSecondMax: number): Promise<void> {
  await Promise.all(muxNumbers().map((n) => stopProcess(`mux${n}`)));
  for (const n of muxNumbers()) startMux(n, { packetsPerSecondMax });
  for (const n of muxNumbers()) await until(`mux${n}`, READY_SECONDS, () => isReady(`mux${n}`));
  await until("all next hops", READY_SECONDS, async () => (await nextHops()).ipv4 === muxCount());
}

const untilAnnounced = (seconds: number): Promise<boolean> =>
  until("the VIP at all routers", seconds, async () => (await routersWith(ADDRESS)) === ROUTERS.length);

/** Connects again and again until `stop`, and returns the numbers of connections that opened and failed. */
function otherClients(): { readonly stop: () => Promise<{ readonly opened: number; readonly failed: number }> } {
  const url = `http://${vipOf(VIRTUAL_MACHINE).ipv4}/who`;
  let isOver = false;
  const counts = { opened: 0, failed: 0 };
  const run = async (): Promise<void> => {
    while (!isOver)
      await on("client", `curl -sf -m 5 -o /dev/null ${url}`).then(
        () => counts.opened++,
        () => counts.failed++,
      );
  };
  const running = run();
  return {
    stop: async () => {
      isOver = true;
      await running;
      return counts;
    },
  };
}

async function flood(): Promise<string> {
  await apply([
    pool(NAME, [CONTAINER.ipv4]),
    vipOnly(NAME, ADDRESS, RULE, `  overload: { restoreAfterSeconds: ${RESTORE_SECONDS} }\n`),
  ]);
  await untilAnnounced(10);
  const link = { from: { server: "client", card: "eth0" }, to: { server: "upstream", card: "client" } };
  writeFileSync(inFolder("flood.pcap"), await syns(ADDRESS, SYNS, link));
  const others = otherClients();
  const startMs = performance.now();
  const replay = new Program("client", `tcpreplay -q -i eth0 --pps ${FLOOD} --loop 0 ${inFolder("flood.pcap")}`);
  await until("the VIP to be withdrawn", WITHDRAWN_MAX_SECONDS, async () => (await routersWith(ADDRESS)) === 0);
  const goneMs = performance.now();
  const { cause, text } = (await answerTo(`scope tcp ${ADDRESS} 80`)) as {
    readonly cause: string;
    readonly text: string;
  };
  await replay.stop();
  await untilAnnounced(2 * RESTORE_SECONDS);
  const awaySeconds = (performance.now() - goneMs) / 1_000;
  const { opened, failed } = await others.stop();
  await on("client", `curl -sSf -m 10 http://${ADDRESS}/who`);
  await ananta(`delete vip/${NAME} pool/${NAME}`);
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
  title:
    "tcpreplay floods a VIP with SYNs: ananta scope says why it is withdrawn, it returns, and no other VIP loses a connection",
  async run() {
    await restartMuxes(CAPACITY);
    try {
      return await flood();
    } finally {
      await restartMuxes(0);
    }
  },
};

const CONNECTIONS = 1_000;

const suddenLoad: Check = {
  title: `A new VIP needs no warming up: its first ${CONNECTIONS} connections come within a second, and all are served`,
  async run() {
    await apply([pool(NAME, [CONTAINER.ipv4, VIRTUAL_MACHINE.ipv4]), vipOnly(NAME, ADDRESS, RULE)]);
    await untilAnnounced(10);
    const callers = new Callers(ADDRESS, 80, CONNECTIONS);
    const answers = await callers.names();
    await callers.stop();
    await ananta(`delete vip/${NAME} pool/${NAME}`);
    const served = answers.filter((name) => name !== null).length;
    return expect(served === CONNECTIONS, `${served} of ${CONNECTIONS} answered`);
  },
};

export const overload: readonly Check[] = [suddenLoad, isolated];
