/** The steady traffic of `--kernel`: the lab's client programs, outside the site and on each backend. */
import type { Random } from "../../../lib/core/random.js";
import { callsIn } from "../../lab/checks/calls.js";
import { Downloads, useSmallWindows } from "../../lab/checks/open-connections.js";
import { randomFile } from "../../lab/checks/tools.js";
import { until } from "../../kit/until.js";
import { labProgram, Program } from "../../lab/site/commands.js";
import { addressOf, CLIENT, FAMILIES, type Family, VIP } from "../../lab/site/plan.js";
import type { Kind, Stream } from "./losses.js";
import { BACKENDS } from "./site.js";

const DOWNLOADS = 24;
/** A download reads 4 MB a minute. The spare minutes are for the last faults, and for waits up to their deadline. */
const DOWNLOAD = { megabytesPerMinute: 4, spareMinutes: 15 };
/** Time in ms after which a call has failed. TCP repeats a lost SYN three times in it. */
const CALL_DEADLINE_MS = 10_000;
const SECONDS_MAX = 86_400;

interface Caller extends Omit<Stream, "calls"> {
  readonly server: string;
  readonly address: string;
  readonly port: number;
  readonly perSecond: number;
}

/** nginx answers with the address that it sees, and dnsmasq with its own. */
const inbound = (family: Family): readonly Caller[] => {
  const common = { server: "client", address: addressOf(VIP, family) };
  const named = (kind: Kind) => ({ ...common, kind, name: `${kind}, ${family}` });
  return [
    { ...named("inbound TCP"), port: 80, perSecond: 30, answers: [addressOf(CLIENT, family)] },
    { ...named("inbound UDP"), port: 53, perSecond: 15, answers: BACKENDS.map(({ ipv4 }) => ipv4) },
  ];
};

/** The first backend calls so often that its host needs further SNAT ports. */
const outbound = BACKENDS.flatMap(({ name }, at): readonly Caller[] => {
  const family = at === 1 ? "IPv6" : "IPv4";
  const common = { server: name, address: addressOf(CLIENT, family) };
  const named = (kind: Kind) => ({ ...common, kind, name: `${kind} of ${name}, ${family}` });
  return [
    { ...named("outbound TCP"), port: 8080, perSecond: at === 0 ? 50 : 5, answers: [addressOf(VIP, family)] },
    ...(at === 2 ? [{ ...named("outbound UDP"), port: 5353, perSecond: 5, answers: [CLIENT.ipv4] }] : []),
  ];
});

export interface Clients {
  readonly downloads: Downloads;
  /** Ends the calls, and waits for their outcomes. */
  finish(): Promise<readonly Stream[]>;
}

export async function startClients(random: Random, minutes: number): Promise<Clients> {
  const megabytes = DOWNLOAD.megabytesPerMinute * Math.ceil(minutes + DOWNLOAD.spareMinutes);
  const file = await randomFile(BACKENDS, megabytes);
  await useSmallWindows("client");
  const addresses = [VIP.ipv4, VIP.ipv6];
  const downloads = new Downloads({ addresses, path: `/${megabytes}M`, file, count: DOWNLOADS, stays: true });
  const running = [...FAMILIES.flatMap(inbound), ...outbound].map((caller) => {
    const { server, kind, address, port, perSecond } = caller;
    const words = [address, port, perSecond, SECONDS_MAX, random.nextUint32(), CALL_DEADLINE_MS];
    const command = `${labProgram("arrivals")} ${words.join(" ")} ${kind.endsWith("UDP") ? "dns" : "http"}`;
    return { caller, program: new Program(server, command, { stays: true }) };
  });
  await until("the clients to begin", () => running.every(({ program }) => program.output.includes("begun")));
  return {
    downloads,
    finish: () =>
      Promise.all(running.map(async ({ caller, program }) => ({ ...caller, calls: callsIn(await program.stop()) }))),
  };
}
