/** Functions that several checks use. */
import { existsSync, mkdirSync } from "node:fs";
import { on, Program, shell, until } from "../site/commands.js";
import type { End } from "../site/network.js";
import { inFolder } from "../site/plan.js";
import { servedFile, type Server } from "../site/services.js";
import { settle } from "./check.js";

/** Resolves once a program on this server listens on the port. */
export const listening = (server: string, port: number, protocol: "tcp" | "udp" = "tcp"): Promise<string> =>
  until(`a listener on ${protocol} port ${port} of ${server}`, 10, async () => {
    const sockets = await on(server, `ss -Hln${protocol === "tcp" ? "t" : "u"} sport = :${port}`);
    return sockets === "" ? null : sockets;
  });

export interface Capture extends End {
  /** Filter and options of tcpdump. */
  readonly filter: string;
}

/**
 * Short captures leave room for many packets in the kernel's buffer (size in KiB), where they wait until tcpdump gets a
 * processor.
 */
const TCPDUMP = "tcpdump -lnnS --immediate-mode -s 200 -B 16384";

/** Runs tcpdump at each place while `action` runs, and returns the outputs. */
export async function whileCapturing(
  captures: readonly Capture[],
  action: () => Promise<unknown>,
): Promise<readonly string[]> {
  const dumps = captures.map(({ server, card, filter }) => new Program(server, `${TCPDUMP} -i ${card} ${filter}`));
  for (const dump of dumps) await until("tcpdump", 20, () => dump.output.includes("listening on"));
  await action();
  await settle();
  return Promise.all(dumps.map((dump) => dump.stop()));
}

/** Returns the lines that tcpdump prints at each place while `action` runs. */
export async function captured(
  captures: readonly Capture[],
  action: () => Promise<unknown>,
): Promise<readonly (readonly string[])[]> {
  const outputs = await whileCapturing(captures, action);
  return outputs.map((output) => output.split("\n").filter((line) => /^\d\d:\d\d:\d\d/.test(line)));
}

/** Returns the packets that the counters of a table of nftables, such as "ip lab", have counted. */
export async function counted(server: string, table: string): Promise<readonly number[]> {
  const rules = await on(server, `nft list table ${table}`);
  return (rules.match(/(?<=counter packets )\d+/g) ?? []).map(Number);
}

/** Creates a file of random bytes that the machines serve under the same name. */
export async function randomFile(machines: readonly Server[], megabytes: number): Promise<string> {
  const file = inFolder("random", `${megabytes}M`);
  if (!existsSync(file)) {
    mkdirSync(inFolder("random"), { recursive: true });
    await shell(`head -c ${megabytes}M /dev/urandom > ${file}`);
  }
  for (const machine of machines) {
    const served = servedFile(machine, `${megabytes}M`);
    if (!existsSync(served)) await shell(`ln ${file} ${served}`);
  }
  return file;
}

const TRANSFER_MEGABYTES = 10;

/** Downloads and uploads a file through the VIP of one machine. Throws unless both copies equal it. */
export async function transfer(client: string, urlHost: string, machine: Server): Promise<string> {
  const file = await randomFile([machine], TRANSFER_MEGABYTES);
  const uploaded = servedFile(machine, "upload");
  await on(
    client,
    `curl -sSf -m 25 http://${urlHost}/${TRANSFER_MEGABYTES}M | cmp - ${file}
     curl -sSf -m 25 -T ${file} http://${urlHost}/upload
     cmp ${file} ${uploaded}; rm ${uploaded}`,
  );
  return `${TRANSFER_MEGABYTES} MB each way`;
}

/** Makes `count` requests, each of which must be answered. Returns the different answers: "CLIENT MACHINE". */
export async function whoAnswers(client: string, urlHost: string, count: number): Promise<readonly string[]> {
  const answers = await on(client, `for i in $(seq ${count}); do curl -sSf -m 10 http://${urlHost}/who; done`);
  return [...new Set(answers.trim().split("\n"))].sort();
}

/** Runs `action` while a server's own firewall drops all packets to one of its TCP ports. */
export async function silenced<Result>(server: string, port: number, action: () => Promise<Result>): Promise<Result> {
  const table = `table ip silent { chain in { type filter hook input priority 0; tcp dport ${port} drop; }; }`;
  await on(server, `nft '${table}'`);
  try {
    return await action();
  } finally {
    await on(server, "nft delete table ip silent");
  }
}
