/** Connections from the backends to a distant server, by SNAT. The client's namespace acts as that server. */
import { ananta } from "../site/ananta.js";
import { on, Program } from "../site/commands.js";
import {
  addressOf,
  CLIENT,
  CONTAINER,
  FAMILIES,
  KINDS,
  BACKENDS,
  muxCable,
  serverSide,
  urlHost,
  VIP,
  VIRTUAL_MACHINE,
} from "../site/plan.js";
import { muxNumbers } from "../site/size.js";
import { portOf } from "../site/switched.js";
import { expect, oneFamily, type Check } from "./check.js";
import { decoded, TUNNELS } from "./decoded.js";
import { listening, metric } from "./tools.js";

const PING_HEADERS = { IPv4: 28, IPv6: 48 } as const;

const leave: readonly Check[] = KINDS.flatMap(({ kind, backend }, row) =>
  oneFamily(
    row,
    FAMILIES.map((family) => ({
      title: `Outbound, ${family}, ${kind}: curl, dig and ping (also with 1,500 bytes) work, and the Managers know whose port it is`,
      async run() {
        const server = addressOf(CLIENT, family);
        const from = await on(backend.name, `curl -sS -m 10 http://${urlHost(CLIENT, family)}:8080/port`);
        const [address = "", port = ""] = from.trim().split(" ");
        const endpoint = family === "IPv4" ? `${address}:${port}` : `[${address}]:${port}`;
        const owner = await ananta(`snat who ${endpoint}/tcp -o json`);
        const before = await ananta(`snat who ${endpoint}/tcp -o json --at 1s`);
        const name = (await on(backend.name, `dig @${server} -p 5353 +tries=2 +time=3 +short who.test`)).trim();
        const pings = await on(
          backend.name,
          // After a first answer, ping would wait only one interval for the last. So each echo has its own command.
          // The first large answer may cause an ICMP error with the tunnel's MTU. Later answers then arrive in
          // fragments.
          `twice() { for n in 1 2; do ping -c 1 -W 3 -e "$@"; done; }
         twice 4001 ${server}
         large="-M do -s ${1_500 - PING_HEADERS[family]} ${server}"
         ping -c 1 -W 3 $large >/dev/null || true
         twice 4002 $large`,
        );
        const dip = addressOf(backend, family);
        for (const answer of [owner, before])
          expect(answer.includes(`"${dip}"`), `the owner of ${endpoint}: ${answer}`);
        expect(name === CLIENT.ipv4, `dig: ${name}`);
        expect((pings.match(/ 0% packet loss/g) ?? []).length === 4, pings);
        return expect(address === addressOf(VIP, family), `seen as ${endpoint}, which belongs to ${dip}`);
      },
    })),
  ),
);

const CALLS = 100;

const trackedPackets = (host: number): Promise<number> => metric(`host${host}`, "ananta_agent_tracked_packets_total");

/** For four minutes after a flood, flows of UDP to ports above 1023 begin in the agent. Those to port 53 do not. */
async function startNameServer(): Promise<void> {
  const options = "--keep-in-foreground --conf-file=/dev/null --no-resolv --no-hosts --user=root --pid-file";
  new Program("client", `dnsmasq ${options} --address=/who.test/${CLIENT.ipv4}`);
  await listening("client", 53, "udp");
}

const busy: readonly Check[] = KINDS.flatMap(({ kind, backend }, row) =>
  oneFamily(
    row,
    FAMILIES.map((family) => ({
      title: `Outbound flows, ${family}, ${kind}: the kernel begins its connections and queries`,
      async run() {
        await startNameServer();
        const url = `http://${urlHost(CLIENT, family)}:8080/port?[1-${CALLS}]`;
        const dig = `dig @${addressOf(CLIENT, family)} +tries=1 +time=10 +short`;
        const calls = [
          {
            command: `curl -sS -m 10 -H 'Connection: close' '${url}'`,
            answer: `${addressOf(VIP, family)} `,
            packets: 8,
          },
          { command: `yes who.test | head -n ${CALLS} | ${dig} -f -`, answer: CLIENT.ipv4, packets: 2 },
        ];
        const seen: string[] = [];
        for (const { command, answer, packets } of calls) {
          const before = await trackedPackets(backend.host);
          const answers = (await on(backend.name, command)).split(answer).length - 1;
          const tracked = (await trackedPackets(backend.host)) - before;
          const text = `${answers} answers, ${tracked} packets by the kernel`;
          seen.push(expect(answers === CALLS && tracked >= (CALLS * packets) / 2, text));
        }
        return seen.join("; ");
      },
    })),
  ),
);

const handshake: Check = {
  title: "tshark: a SYN leaves its host as VIP:port straight to a router, and the SYN-ACK returns by a MUX",
  async run() {
    const [packets = []] = await decoded([{ ...portOf("host1"), filter: `'${TUNNELS} or host ${CLIENT.ipv4}'` }], () =>
      on(CONTAINER.name, `curl -sS -m 10 http://${CLIENT.ipv4}:8080/port`),
    );
    const server = `${CLIENT.ipv4}:8080`;
    const syn = packets.find(({ destination, flags }) => destination === server && flags === "S");
    const answer = packets.find(({ source, flags }) => source === server && flags === "AS");
    const { from = "nowhere", to = "nowhere" } = answer?.tunnel ?? {};
    const isByMux = muxNumbers().some((n) => serverSide(muxCable(n)).ipv4 === from);
    return expect(
      syn?.tunnel === null && syn.source.startsWith(`${VIP.ipv4}:`) && isByMux && to === CONTAINER.ipv4,
      `SYN from ${syn?.source ?? "nowhere"}; SYN-ACK in a tunnel from ${from} to ${to}`,
    );
  },
};

const ownVip: readonly Check[] = KINDS.map(({ kind, backend }) => ({
  title: `Hairpin, ${kind}: it calls its own VIP and reaches all backends, itself too`,
  async run() {
    const seen = new Set<string>();
    for (let calls = 0; calls < 100 && seen.size < BACKENDS.length; calls++)
      seen.add((await on(backend.name, `curl -sS -m 10 http://${VIP.ipv4}/who`)).trim().split(" ")[1] ?? "");
    return expect(seen.size === BACKENDS.length, [...seen].sort().join(", "));
  },
}));

const untranslated: Check = {
  title: "Backends of one address space reach each other untranslated",
  async run() {
    const seen = await on(CONTAINER.name, `curl -sS -m 10 http://${VIRTUAL_MACHINE.ipv4}:8080/who`);
    return expect(seen.trim() === `${CONTAINER.ipv4} ${VIRTUAL_MACHINE.name}`, seen.trim());
  },
};

export const outbound: readonly Check[] = [...leave, handshake, ...busy, ...ownVip, untranslated];
