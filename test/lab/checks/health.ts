/** Health checks, and UDP services that depend on them. */
import { eventually, until } from "../../kit/until.js";
import { ananta } from "../site/ananta.js";
import { on, Program, sleep } from "../site/commands.js";
import { pool, vipOnly } from "../site/objects.js";
import { CLIENT, CONTAINER, BACKENDS, VIP, VIRTUAL_MACHINE } from "../site/plan.js";
import { untilRouted } from "../site/router.js";
import { expect, measured, type Check } from "./check.js";
import { captured, packetsIn } from "./tcpdump.js";
import { listening } from "./tools.js";
import { create } from "./undone.js";

/** Source address of the hosts' health checks. */
const HEALTH_CHECK_SOURCE = "169.254.100.1";
const INTERVAL_SECONDS = 1;
const THRESHOLD = 2;

const HEALTH_CHECKS: readonly { readonly name: string; readonly probe: string }[] = [
  { name: "by-tcp", probe: "protocol: tcp, port: 8080" },
  { name: "by-http", probe: "protocol: http, port: 8080, path: /who" },
  { name: "by-https", probe: "protocol: https, port: 8443, path: /who" },
  { name: "by-itself", probe: "protocol: tcp" },
];

const dns = (name: string, address: string): string =>
  vipOnly(name, address, `{ name: dns, protocol: udp, port: 53, pool: ${name}, backendPort: 5353 }`);

const firstReply: Check = {
  title:
    "A UDP service is probed by TCP, HTTP or HTTPS, on its own port or another, and answers soon after ananta apply",
  async run() {
    const address = (at: number): string => `203.0.113.${50 + at}`;
    const startMs = performance.now();
    const dips = [CONTAINER.ipv4, VIRTUAL_MACHINE.ipv4];
    await create(
      HEALTH_CHECKS.flatMap(({ name, probe }, at) => [
        pool(name, dips, { probe: `${probe}, intervalSeconds: 1, timeoutSeconds: 1` }),
        dns(name, address(at)),
      ]),
    );
    for (const [at] of HEALTH_CHECKS.entries())
      await until("an answer", () => on("client", `dig @${address(at)} +tries=1 +time=1 +short who.test`));
    const answeredMs = performance.now() - startMs;
    const names = HEALTH_CHECKS.map(({ name }) => name).join(" ");
    await until("all members to be up", () => ananta(`pool health ${names}`));
    return `all four answered ${measured("firstUdpAnswerMs", answeredMs)} after apply began`;
  },
};

/** Addresses of the connections in the output of `nc -v`. */
const callersIn = (output: string): readonly string[] => [
  ...new Set(output.match(/(?<=received on |from )[\d.]+(?= \d)/g)),
];

const sidecar: Check = {
  title:
    "A probe answered by another program of the backend decides: when it ends, UDP flows move to the other backend",
  async run() {
    const [name, address] = ["guarded", "203.0.113.42"];
    const backends = [CONTAINER, VIRTUAL_MACHINE];
    const probe = `protocol: tcp, port: 9000, intervalSeconds: ${INTERVAL_SECONDS}, timeoutSeconds: 1, unhealthyThreshold: ${THRESHOLD}`;
    const sidecars = new Map(backends.map((backend) => [backend.ipv4, new Program(backend.name, "nc -n -klv 9000")]));
    for (const backend of backends) await listening(backend.name, 9_000);
    await create([pool(name, [...sidecars.keys()], { probe }), dns(name, address)]);
    // Members are up until their first health check.
    await until("a probe of both members", () =>
      [...sidecars.values()].every(({ output }) => callersIn(output).length > 0),
    );
    await until("both members to be up", () => ananta(`pool health ${name}`));
    await untilRouted(address);
    // Sends one datagram, always from the same port.
    const ask = async (): Promise<string> =>
      (await on("client", `dig @${address} -b ${CLIENT.ipv4}#40000 +tries=1 +time=10 +short who.test`)).trim();
    const answers: string[] = [];
    for (let asked = 0; asked < 4; asked++) answers.push(await ask());
    const [first = ""] = answers;
    const log = (await sidecars.get(first)?.stop()) ?? "";
    const endMs = performance.now();
    const other = backends.find(({ ipv4 }) => ipv4 !== first)?.ipv4;
    await until(`another backend than ${first} to answer`, async () => (await ask()) === other);
    const moved = measured("udpFailoverMs", performance.now() - endMs);
    const health = await ananta(`pool health ${name} || true`);
    const sources = callersIn(log);
    return expect(
      new Set(answers).size === 1 && sources.join() === HEALTH_CHECK_SOURCE && health.includes("connection refused"),
      `${first} answered 4 of 4, the other one ${moved} after its end; probes came from ${sources.join(", ")}`,
    );
  },
};

const clients: Check = {
  title: "A thousand UDP clients: each datagram reaches one backend, which sees the client's address and port",
  async run() {
    const filter = "'udp and dst port 7777'";
    const inside = BACKENDS.map(({ name }) => ({ server: name, nic: "eth0", filter: `-Q in ${filter}` }));
    const [sent = [], ...arrived] = await captured(
      [{ server: "client", nic: "eth0", filter: "'udp and dst port 7000'" }, ...inside],
      async (dumps) => {
        await on("client", `for i in $(seq 1000); do echo $i > /dev/udp/${VIP.ipv4}/7000; done`);
        await eventually(() => {
          const { length } = dumps.slice(1).flatMap(({ output }) => packetsIn(output));
          expect(length >= 1_000, `${length} arrived`);
        });
      },
    );
    const source = (line: string): string => / IP (\S+) > /.exec(line)?.[1] ?? "";
    const [left, came] = [sent.map(source).sort(), arrived.flat().map(source).sort()];
    const odd = left.findIndex((from, at) => from !== came[at]);
    expect(odd < 0, `${left[odd]} has sent one, and ${came[odd]} has arrived in its place`);
    return expect(left.length === 1_000 && came.length === 1_000, `${left.length} sent, ${came.length} arrived`);
  },
};

const steady: Check = {
  title: "A steady UDP client keeps its backend for ten minutes",
  onlyWithAll: "takes long",
  async run() {
    const seen = new Set<string>();
    for (const endMs = performance.now() + 600_000; performance.now() < endMs;) {
      seen.add((await on("client", `dig @${VIP.ipv4} -b ${CLIENT.ipv4}#40001 +tries=3 +short who.test`)).trim());
      await sleep(1_000);
    }
    return expect(seen.size === 1, [...seen].join(", "));
  },
};

export const health: readonly Check[] = [firstReply, sidecar, clients, steady];
