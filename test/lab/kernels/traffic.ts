/** Checks of one layout in a guest: MUX and agent start, and each kind of traffic passes through each tunnel. */
import { createHash, randomBytes } from "node:crypto";
import { readFileSync, writeFileSync } from "node:fs";
import { type Check, expect } from "../checks/check.js";
import { on, until } from "../site/commands.js";
import { CLIENT, inFolder } from "../site/plan.js";
import { PATIENCE_SECONDS } from "./guest.js";
import { ananta, DNS_ANSWER, type GuestSite } from "./guest-site.js";
import { backendOf, namespaceOf, UPLINK, vipOf } from "./layouts.js";

const FILE_BYTES = 20_000_000;
/** Enough flows to reach every receive queue. */
const FLOWS = 24;

/** The packets of each tunnel, as nftables selects them. */
const TUNNELS = { "GRE-in-UDP": "udp dport 4754", "IP-in-IP": "ip protocol 4" } as const;
type Tunnel = keyof typeof TUNNELS;

/** Returns the checks of a layout. The first one starts the site, and the others need it. */
export function trafficChecks(site: GuestSite): readonly Check[] {
  let isStarted = false;
  const start: Check = {
    title: `${site.layout.title}: MUX and agent start`,
    async run() {
      await withLogs(site, () => site.start());
      isStarted = true;
      const link = await site.guest.on(namespaceOf(site.layout, "mux"), `ip link show ${UPLINK}`);
      return link.includes("xdpgeneric") ? "generic XDP" : link.includes("xdp") ? "native XDP" : "at the tc hook";
    },
  };
  const through = (tunnel: Tunnel): Check => ({
    title: `${site.layout.title}, ${tunnel}: 20 MB pass each way, and so do UDP and outbound SNAT`,
    async run() {
      if (!isStarted) throw new Error("MUX and agent do not run");
      return withLogs(site, () => passTraffic(site, tunnel));
    },
  });
  return [start, through("GRE-in-UDP"), through("IP-in-IP")];
}

async function withLogs<T>(site: GuestSite, action: () => Promise<T>): Promise<T> {
  try {
    return await action();
  } catch (caught) {
    throw new Error(site.lastLines(), { cause: caught });
  }
}

async function passTraffic(site: GuestSite, tunnel: Tunnel): Promise<string> {
  await carryOnly(tunnel);
  await until(`the VIP through ${tunnel}`, PATIENCE_SECONDS, async () => {
    await on("client", `curl -fsS -m 2 http://${vipOf(site.layout)}/who`);
    return ananta("status");
  });
  const seen = [await transfer(site), await manyFlows(site), await callOut(site)];
  const bytes = Number(/bytes (\d+)/.exec(await on("router", "nft list table ip lab"))?.[1]);
  expect(bytes > FILE_BYTES, `${bytes} bytes in the tunnel`);
  return seen.join(", ");
}

/** Makes the router count one tunnel and drop the other. A MUX then changes to the one that works. */
async function carryOnly(tunnel: Tunnel): Promise<void> {
  const dropped = Object.values(TUNNELS).filter((packets) => packets !== TUNNELS[tunnel]);
  await on(
    "router",
    `nft -f - <<< "flush ruleset
       table ip lab {
         chain forward {
           type filter hook forward priority 0
           ${TUNNELS[tunnel]} counter
           ${dropped.map((packets) => `${packets} drop`).join("\n")}
         }
       }"`,
  );
}

const sha256 = (bytes: Uint8Array): string => createHash("sha256").update(bytes).digest("hex");

/** Uploads a new file, and downloads it again. */
async function transfer({ guest, layout }: GuestSite): Promise<string> {
  const [sent, received, bytes] = [inFolder("sent"), inFolder("received"), randomBytes(FILE_BYTES)];
  writeFileSync(sent, bytes);
  // A stall ends the transfer early.
  const curl = `curl -fsS --speed-limit 1000 --speed-time 60 -w %{time_total} http://${vipOf(layout)}/file`;
  const up = await on("client", `${curl} -T ${sent}`, PATIENCE_SECONDS);
  const down = await on("client", `${curl} -o ${received}`, PATIENCE_SECONDS);
  const [stored] = (await guest.run(`sha256sum /tmp/web${layout.n}/file`)).split(" ");
  const hashes = [sha256(bytes), stored, sha256(readFileSync(received))];
  expect(new Set(hashes).size === 1, `hashes of sent, stored and received file: ${hashes.join(" ")}`);
  return `up in ${Number(up).toFixed(1)} s, down in ${Number(down).toFixed(1)} s`;
}

/** Each query is sent once, so that a receive queue that nobody reads fails the check. */
async function manyFlows({ layout }: GuestSite): Promise<string> {
  const queries = Array<string>(FLOWS).fill("who.test").join(" ");
  const answers = await on("client", `dig @${vipOf(layout)} +tries=1 +time=30 +short ${queries}`, PATIENCE_SECONDS);
  const count = answers.split("\n").filter((line) => line === DNS_ANSWER).length;
  return expect(count === FLOWS, `${count} of ${FLOWS} UDP answers`);
}

/** The backend calls the client's web server, which tells the address that it sees. */
async function callOut({ guest, layout }: GuestSite): Promise<string> {
  const seen = await guest.on(backendOf(layout).namespace, `curl -fsS -m 120 http://${CLIENT.ipv4}:8080/port`);
  const [address] = seen.split(" ");
  return expect(address === vipOf(layout), `leaves as ${address ?? ""}`);
}
