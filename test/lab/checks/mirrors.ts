/** A backend of the site gets copies of all packets of another one, and reads them with tcpdump and tshark. */
import { mkdirSync, rmSync } from "node:fs";
import { until } from "../../kit/until.js";
import { ananta } from "../site/ananta.js";
import { CommandError, on, shell } from "../site/commands.js";
import { CLIENT, CONTAINER, inFolder, KINDS, SECOND_CONTAINER, vipOf, type Backend } from "../site/plan.js";
import { expect, type Check } from "./check.js";
import { startTcpdump, stopTcpdump } from "./tcpdump.js";
import { randomFile } from "./tools.js";
import { create } from "./undone.js";

const MEGABYTES = 100;
const LOCAL_PORT = 45_100;
/** TCP data of a full segment: the MTU of 1,500 less the headers of the UDP tunnel, IP, and TCP with time stamps. */
const SEGMENT_BYTES = 1_500 - 32 - 20 - 32;
/** Gets all copies. */
const TARGET = SECOND_CONTAINER;
const VXLAN = "udp port 4789";
/** Options of tcpdump. It keeps many whole packets in its buffer (size in KiB) while it waits for a processor. */
const WHOLE = "-p -s 1600 -B 65536";
/** Protocol and port of a copied datagram that marks the end of a check's packets. */
const IS_MARKER = "udp[39] = 17 and udp[52:2] = 7777";
/** TCP ports of a copied IPv4 packet, behind the headers of UDP, VXLAN, Ethernet and IP. */
const IS_OF_TRANSFER = `(udp[50:2] = ${LOCAL_PORT} or udp[52:2] = ${LOCAL_PORT})`;

interface Session {
  readonly name: string;
  readonly dip: string;
  readonly target?: string;
  readonly rate?: number;
}

const session = ({ name, dip, target = TARGET.ipv4, rate = 20_000 }: Session): string => `
apiVersion: ananta/v1
kind: MirrorSession
metadata: { name: ${name} }
spec:
  dip: ${dip}
  target: ${target}
  until: "${new Date(Date.now() + 600_000).toISOString().slice(0, 19)}Z"
  packetsPerSecond: ${rate}
`;

const mirror = (...sessions: readonly Session[]): Promise<void> => create(sessions.map(session));

/** Everything in the backend that a mirror session might change. */
const stateOf = ({ name }: Backend): Promise<string> =>
  on(name, "ip -d -o link; ip addr; tc qdisc; ss -Hlntu; nft list ruleset");

const droppedAtTarget = async (): Promise<number> =>
  Number(await on(TARGET.name, "cat /sys/class/net/eth0/statistics/rx_dropped"));

/** Returns when the target has the copies of all packets of this backend so far. Copies keep their order. */
async function untilCopied(backend: Backend): Promise<void> {
  const dump = await startTcpdump({ server: TARGET.name, nic: "eth0", filter: `-p -c 1 '${VXLAN} and ${IS_MARKER}'` });
  await until(`the copy of a datagram to ${backend.name}`, async () => {
    await on("client", `echo >/dev/udp/${vipOf(backend).ipv4}/7000`);
    return dump.hasEnded;
  });
}

/** Runs `action`, and writes the copies that reach the target meanwhile to a file. Returns their number. */
async function written(
  file: string,
  filter: string,
  action: () => Promise<unknown>,
  sources = [CONTAINER],
): Promise<number> {
  const dump = await startTcpdump({ server: TARGET.name, nic: "eth0", filter: `${WHOLE} -w ${file} '${filter}'` });
  await action();
  for (const backend of sources) await untilCopied(backend);
  const said = await stopTcpdump(dump);
  if (!said.includes("\n0 packets dropped by kernel")) throw new Error(`tcpdump at the target: ${said}`);
  return Number(/(\d+) packets captured/.exec(said)?.[1]);
}

const refused: Check = {
  title: "MirrorSession: a target outside the tenant is refused",
  async run() {
    const outside = { name: "outside", dip: CONTAINER.ipv4, target: CLIENT.ipv4 };
    const said = await mirror(outside).catch((error: unknown) => error);
    if (!(said instanceof CommandError)) throw said instanceof Error ? said : new Error("it was accepted");
    return expect(said.output.includes("copies stay inside the tenant"), said.output.split("\n")[0] ?? "");
  },
};

const QUESTIONS = 10;

const copies: Check = {
  title: "MirrorSession: tcpdump at the target sees each packet of dig once, and ananta history names the operator",
  async run() {
    const name = `watch-dns-${process.pid}`; // the history has the sessions of earlier runs, too
    await mirror({ name, dip: CONTAINER.ipv4 });
    // Protocol and ports behind the headers of VXLAN and Ethernet.
    const isDns = "udp[39] = 17 and (udp[50:2] = 5353 or udp[52:2] = 5353)";
    const seen = await written("/dev/null", `${VXLAN} and ${isDns}`, () =>
      on("client", `for i in $(seq ${QUESTIONS}); do dig @${vipOf(CONTAINER).ipv4} +short who.test; done`),
    );
    await ananta(`delete mirrorsession ${name}`);
    const history = (await ananta(`history mirrorsession/${name}`)).trim().split("\n").slice(1);
    const changes = history.map((line) => line.split(/ {2,}/).slice(1, 3).join(" ")).join(", ");
    return expect(
      seen === 2 * QUESTIONS && changes === "operator/lab deleted, operator/lab created",
      `${seen} copies of ${QUESTIONS} questions and answers; ${changes}`,
    );
  },
};

const transfer: Check = {
  onlyWithAll: "needs an idle machine",
  title: `MirrorSession: the copies of ${MEGABYTES} MB are as many as the packets, and the backend is as before`,
  async run() {
    await randomFile([CONTAINER], MEGABYTES);
    const before = await stateOf(CONTAINER);
    await mirror({ name: "watch", dip: CONTAINER.ipv4, rate: 40_000 });
    const url = `http://${vipOf(CONTAINER).ipv4}/${MEGABYTES}M`;
    // The backend sends up to 64 KiB at once, which counts as the segments that leave its host.
    const backend = await startTcpdump({
      server: CONTAINER.name,
      nic: "eth0",
      filter: `${WHOLE} -q 'tcp port ${LOCAL_PORT}'`,
    });
    const droppedBefore = await droppedAtTarget();
    // Later fragments have no ports, so that each copy is counted once.
    const copies = await written("/dev/null", `${VXLAN} and ${IS_OF_TRANSFER}`, () =>
      on("client", `curl -sS --limit-rate 25M --local-port ${LOCAL_PORT} -o /dev/null ${url}`),
    );
    const dropped = (await droppedAtTarget()) - droppedBefore;
    const during = await stateOf(CONTAINER);
    const lengths = [...(await stopTcpdump(backend)).matchAll(/: tcp (\d+)$/gm)].map(([, bytes]) => Number(bytes));
    const packets = lengths.reduce((sum, bytes) => sum + Math.max(1, Math.ceil(bytes / SEGMENT_BYTES)), 0);
    const left = /(\d+) packets left out/.exec(await ananta("describe mirrorsession watch"))?.[1] ?? "?";
    // On a busy machine the target's cable may be full. The kernel counts what it drops there.
    const isComplete = Math.abs(packets - copies - dropped) <= packets / 1_000 && dropped < packets / 100;
    return expect(
      isComplete && packets > 50_000 && left === "0" && before === during,
      `${packets} packets, ${copies} copies, ${left} left out, ${dropped} lost at the target's cable`,
    );
  },
};

/** One lost copy, as on a busy machine, is enough for tshark to leave out a file. */
const contents: Check = {
  onlyWithAll: "needs an idle machine",
  title:
    "MirrorSession: tshark rebuilds files from the copies, for a container, a virtual machine and the server itself",
  async run() {
    const sources = KINDS.map(({ backend }, at) => ({ backend, megabytes: at + 1 })); // so that names differ
    await mirror(...sources.map(({ backend: { name, ipv4 } }) => ({ name, dip: ipv4, rate: 10_000 })));
    for (const { backend, megabytes } of sources) await randomFile([backend], megabytes);
    const file = inFolder("mirrored.pcap");
    await written(
      file,
      `${VXLAN} or ip[6:2] & 0x1fff != 0`,
      () =>
        Promise.all(
          sources.map(({ backend, megabytes }) => {
            const url = `http://${vipOf(backend).ipv4}/${megabytes}M`;
            return on("client", `curl -sS --limit-rate 2M -o /dev/null ${url}`);
          }),
        ),
      sources.map(({ backend }) => backend),
    );
    const folder = inFolder("objects");
    rmSync(folder, { recursive: true, force: true });
    mkdirSync(folder);
    await shell(`tshark -r ${file} -q --export-objects http,${folder} 2>/dev/null`);
    const seen: string[] = [];
    for (const { backend, megabytes } of sources) {
      const same = `cmp ${inFolder("random", `${megabytes}M`)} ${folder}/${megabytes}M 2>&1`;
      seen.push(`${backend.name}: ${(await shell(`${same} && echo equal || true`)).trim()}`);
    }
    rmSync(folder, { recursive: true });
    rmSync(file);
    return expect(
      seen.every((text) => text.endsWith(": equal")),
      seen.join(", "),
    );
  },
};

export const mirrors: readonly Check[] = [refused, copies, transfer, contents];
