/** Functions that several checks use. */
import { existsSync, mkdirSync, writeFileSync } from "node:fs";
import { until } from "../../kit/until.js";
import { ananta } from "../site/ananta.js";
import { on, shell } from "../site/commands.js";
import { inFolder } from "../site/plan.js";
import { servedFile, type Server } from "../site/services.js";
import { OPS_ADDRESS } from "../site/site-file.js";

/** Resolves once a program on this server listens on the port. */
export const listening = (server: string, port: number, protocol: "tcp" | "udp" = "tcp"): Promise<string> =>
  until(`a listener on ${protocol} port ${port} of ${server}`, async () => {
    const sockets = await on(server, `ss -Hln${protocol === "tcp" ? "t" : "u"} sport = :${port}`);
    return sockets === "" ? null : sockets;
  });

/** Waits until `ananta pool health` finds a member of this pool that is not up. */
export const untilDown = (pool: string): Promise<string> =>
  until(`a member of ${pool} to be down`, () => ananta(`pool health ${pool} && exit 1; test $? = 3`));

/** Returns the value of a metric with one series, of the MUX or agent on this server. */
export async function metric(server: string, name: string): Promise<number> {
  const metrics = await on(server, `curl -sSf http://${OPS_ADDRESS}/metrics`);
  return Number(new RegExp(`^${name}(?:{.*})? (\\S+)`, "m").exec(metrics)?.[1]);
}

/** Returns the packets that the counters of a table of nftables, such as "ip lab", have counted. */
export async function counted(server: string, table: string): Promise<readonly number[]> {
  const rules = await on(server, `nft list table ${table}`);
  return (rules.match(/(?<=counter packets )\d+/g) ?? []).map(Number);
}

/** Creates a file of random bytes that the backends serve under the same name. */
export async function randomFile(backends: readonly Server[], megabytes: number): Promise<string> {
  const file = inFolder("random", `${megabytes}M`);
  if (!existsSync(file)) {
    mkdirSync(inFolder("random"), { recursive: true });
    await shell(`head -c ${megabytes}M /dev/urandom > ${file}`);
  }
  for (const backend of backends) {
    const served = servedFile(backend, `${megabytes}M`);
    if (!existsSync(served)) await shell(`ln ${file} ${served}`);
  }
  return file;
}

const TRANSFER_MEGABYTES = 10;

/** Downloads and uploads a file through the VIP of one backend. Throws unless both copies equal it. */
export async function transfer(client: string, urlHost: string, backend: Server): Promise<string> {
  const file = await randomFile([backend], TRANSFER_MEGABYTES);
  const uploaded = servedFile(backend, "upload");
  await on(
    client,
    `curl -sSf http://${urlHost}/${TRANSFER_MEGABYTES}M | cmp - ${file}
     curl -sSf -T ${file} http://${urlHost}/upload
     cmp ${file} ${uploaded}; rm ${uploaded}`,
  );
  return `${TRANSFER_MEGABYTES} MB each way`;
}

/** Makes `count` requests, each of which must be answered. Returns the different answers: "CLIENT BACKEND". */
export async function whoAnswers(client: string, urlHost: string, count: number): Promise<readonly string[]> {
  const answers = await on(client, `for i in $(seq ${count}); do curl -sSf -m 10 http://${urlHost}/who; done`);
  return [...new Set(answers.trim().split("\n"))].sort();
}

/** Runs a script on the client, which asks these name servers. It has its own mounts, so this machine's file stays. */
export function withNameServers(addresses: readonly string[], script: string): Promise<string> {
  const file = inFolder("resolv.conf");
  writeFileSync(file, addresses.map((address) => `nameserver ${address}\n`).join(""));
  return on("client", `mount --bind ${file} /etc/resolv.conf\n${script}`);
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
