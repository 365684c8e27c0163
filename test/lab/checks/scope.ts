/** `ananta scope`, `vip show` and `dip sockets` beside curl, nc, nginx and the kernel's own tables. */
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { until } from "../../kit/until.js";
import { answerTo, run as runAnanta } from "../diagnosis/tool.js";
import { ananta } from "../site/ananta.js";
import { on, Program, shell } from "../site/commands.js";
import { group, pool, vipOnly } from "../site/objects.js";
import { CONTAINER, inFolder, vipOf, VIRTUAL_MACHINE } from "../site/plan.js";
import { untilRouted } from "../site/router.js";
import { defer, expect, type Check } from "./check.js";
import { listening, silenced, untilDown } from "./tools.js";
import { create } from "./undone.js";

/** A service behind port 7000 of the container's VIP that answers each request with an error. */
const FAILING = `node -e "require('http').createServer((_, answer) => answer.writeHead(503).end()).listen(7777)"`;

const httpError: Check = {
  title: "curl gets HTTP 503: ananta scope says that the load balancer never makes it, and that connections open",
  async run() {
    const server = new Program(CONTAINER.name, FAILING);
    await listening(CONTAINER.name, 7_777);
    const { ipv4 } = vipOf(CONTAINER);
    const status = await on("client", `curl -s -m 10 -o /dev/null -w '%{http_code}' http://${ipv4}:7000/`);
    const [symptom, tested] = await Promise.all([
      runAnanta(`scope --symptom http-${status}`),
      runAnanta(`scope tcp ${ipv4} 7000`),
    ]);
    await server.stop();
    const [outcome = ""] = tested.output.split("\n");
    const isExplained = /503 is not made by the L4 load balancer.*behind the backend/s.test(symptom.output);
    return expect(
      status === "503" && symptom.code === 2 && isExplained && tested.code === 0 && outcome.startsWith("L4 OK: 8 of 8"),
      `${outcome}; exit codes ${symptom.code} and ${tested.code}`,
    );
  },
};

interface Inputs {
  readonly items: readonly {
    readonly rule: string;
    readonly vip: string;
    readonly protocol: string;
    readonly port: string;
    readonly backendPort: number;
  }[];
}

const inputs: Check = {
  title: "ananta vip show has VIP, protocol, port and backend port, with which curl and ss find the service",
  async run() {
    const { items } = (await answerTo(`vip show ${CONTAINER.name}`)) as Inputs;
    const shown = items.map(({ protocol, port, backendPort }) => `${protocol}/${port} to ${backendPort}`).join(", ");
    const { vip = "", port = "", backendPort = 0 } = items.find(({ rule }) => rule === "http") ?? {};
    await on("client", `curl -sSf -m 10 http://${vip}:${port}/who`);
    await listening(CONTAINER.name, backendPort);
    const wanted = "tcp/80 to 8080, tcp_udp/7000 to 7777, tcp_udp/53 to 5353, tcp_udp/5201 to 5201";
    return expect(shown === wanted && vip === vipOf(CONTAINER).ipv4, `${vip}: ${shown}`);
  },
};

interface Sockets {
  readonly ports: readonly {
    readonly protocol: string;
    readonly port: number;
    readonly address: string | null;
    readonly rules: readonly string[];
  }[];
}

/** Returns the sockets of the container that have a rule, and the ports of rules that have no socket. */
async function sockets(): Promise<{ readonly open: readonly string[]; readonly missing: readonly string[] }> {
  const { ports } = (await answerTo(`dip sockets ${CONTAINER.ipv4}`)) as Sockets;
  const served = ports.filter(({ rules }) => rules.length > 0);
  const texts = (isOpen: boolean): readonly string[] =>
    served
      .filter(({ address }) => (address !== null) === isOpen)
      .map(({ protocol, port }) => `${protocol}/${port}`)
      .sort();
  return { open: texts(true), missing: texts(false) };
}

const listeners: Check = {
  title: "ananta dip sockets lists TCP and UDP ports of a container with their rules, and those where nothing listens",
  async run() {
    const before = await sockets();
    const { code } = await runAnanta(`dip sockets ${CONTAINER.ipv4}`);
    const server = new Program(CONTAINER.name, "nc -4 -u -l -p 7777");
    await listening(CONTAINER.name, 7_777, "udp");
    const after = await sockets();
    await server.stop("SIGTERM");
    const appeared = after.open.filter((port) => !before.open.includes(port)).join(", ");
    return expect(
      before.open.join() === "tcp/5201,tcp/5353,tcp/8080,udp/5353" &&
        before.missing.join() === "tcp/7777,udp/5201,udp/7777" &&
        after.missing.join() === "tcp/7777,udp/5201" &&
        appeared === "udp/7777" &&
        code === 3,
      `${before.open.join(", ")}; missing ${before.missing.join(", ")}; nc opens ${appeared}; exit code ${code}`,
    );
  },
};

interface Datagram {
  readonly outcome: string;
  readonly counters: readonly { readonly hop: string; readonly before: number; readonly after: number }[];
}

const datagram: Check = {
  title: "ananta scope udp: nc gets the text, and the counters of MUX, host and backend grow by one",
  async run() {
    const server = new Program(CONTAINER.name, "nc -4 -u -l -p 7777");
    await listening(CONTAINER.name, 7_777, "udp");
    const command = `scope udp ${vipOf(CONTAINER).ipv4} 7000 --payload test-message`;
    const { outcome, counters } = (await answerTo(command)) as Datagram;
    const text = await until("the text", () => server.output !== "" && server.output);
    const grown = counters.map(({ hop, before, after }) => `${hop} +${after - before}`).join(", ");
    return expect(
      outcome === "L4 OK" && text === "test-message" && grown === "MUX +1, host +1, machine +1",
      `"${text}"; ${grown}`,
    );
  },
};

/** Services with addresses of their own, so that all can be broken at once. */
interface Broken {
  readonly cause: string;
  readonly hop: string;
  /** Exit code of `ananta scope`: 1 for the load balancer's configuration, 2 for a fault behind it. */
  readonly code: number;
  readonly port: number;
  readonly probe: string;
  /** Further fields of the VIP. */
  readonly more?: string;
}

const probe = (port: number): string =>
  `protocol: tcp, port: ${port}, intervalSeconds: 1, timeoutSeconds: 1, unhealthyThreshold: 1`;
/** Port at which the container's own firewall drops everything. */
const SILENT_PORT = 7_779;
const BROKEN: readonly Broken[] = [
  { cause: "probe-down", hop: "machine", code: 1, port: 8_080, probe: probe(9_999) },
  { cause: "not-listening", hop: "machine", code: 1, port: 7_778, probe: probe(7_778) },
  { cause: "wrong-backend-port", hop: "machine", code: 1, port: 8_081, probe: probe(8_080) },
  {
    cause: "security-group",
    hop: "host",
    code: 1,
    port: 8_080,
    probe: probe(8_080),
    more: "  securityGroups: [nobody]\n",
  },
  { cause: "machine-silent", hop: "machine", code: 2, port: SILENT_PORT, probe: probe(8_080) },
];
const addressOf = (at: number): string => `203.0.113.${70 + at}`;
const HTTP = "name: http, protocol: tcp, port: 80";

const causes: Check = {
  onlyWithAll: "takes long",
  title: `ananta scope tells apart ${BROKEN.map(({ cause }) => cause).join(", ")}`,
  async run() {
    const services = BROKEN.flatMap(({ cause, port, more = "", ...own }, at) => [
      pool(cause, [CONTAINER.ipv4], { probe: own.probe, more: "  allDown: drop\n" }),
      vipOnly(cause, addressOf(at), `{ ${HTTP}, pool: ${cause}, backendPort: ${port} }`, more),
    ]);
    await create([group("nobody", ["in allow all 192.0.2.0/24", "in allow all probe"]), ...services]);
    for (const name of ["probe-down", "not-listening"]) await untilDown(name);
    await untilRouted(...BROKEN.flatMap(({ probe: own }, at) => (own === probe(8_080) ? addressOf(at) : [])));
    const answers = await silenced(CONTAINER.name, SILENT_PORT, () =>
      Promise.all(BROKEN.map((_, at) => runAnanta(`scope tcp ${addressOf(at)} 80 -o json`))),
    );
    const said = answers.map(({ code, output }) => {
      const { cause, hop } = JSON.parse(output) as { readonly cause: string; readonly hop: string };
      return `${cause} at the ${hop}: exit code ${code}`;
    });
    const wanted = BROKEN.map(({ cause, hop, code }) => `${cause} at the ${hop}: exit code ${code}`);
    return expect(said.join() === wanted.join(), said.join(", "));
  },
};

const report: Check = {
  onlyWithAll: "takes long",
  title: "ananta scope --report: unzip and tshark find commands, counters, failed probes and the packets in one file",
  async run() {
    const [name, address] = ["reported", addressOf(8)];
    const server = new Program(CONTAINER.name, "nc -4 -k -l 7778");
    await listening(CONTAINER.name, 7_778);
    await create([
      pool(name, [CONTAINER.ipv4], { probe: probe(7_778) }),
      vipOnly(name, address, `{ ${HTTP}, pool: ${name}, backendPort: 7778 }`),
    ]);
    await untilRouted(address);
    await until("the probe to succeed", () => ananta(`pool health ${name}`));
    await server.stop("SIGKILL");
    await untilDown(name);
    const [file, folder] = [inFolder("report.zip"), inFolder("report")];
    defer(() => shell(`rm -rf ${file} ${folder}`));
    const { code } = await runAnanta(`scope tcp ${address} 80 --report ${file}`);
    await shell(`unzip -q ${file} -d ${folder}`);
    const text = (path: string): string => readFileSync(join(folder, path), "utf8");
    const [result = ""] = text("result.txt").split("\n");
    const healthChecks = text("history/probes.txt").trim().split("\n");
    const [member] = JSON.parse(text("counters.json")) as readonly { readonly dip: string }[];
    const packets = `tshark -r ${join(folder, "capture/packets.pcapng")} -Y 'ip.dst == ${address}' 2>/dev/null | wc -l`;
    const captured = Number(await shell(packets));
    const isComplete =
      text("README.txt").includes(`ananta pool health ${name}`) &&
      text("goal/rules.txt").includes("7778") &&
      text("actual/pool-health.txt").includes("connection refused") &&
      member?.dip === CONTAINER.ipv4;
    return expect(
      code === 1 &&
        result.startsWith("LB configuration: 8 of 8") &&
        healthChecks.at(-1)?.endsWith(`${CONTAINER.ipv4}  unhealthy: connection refused`) === true &&
        captured >= 8 &&
        isComplete,
      `${result}; ${healthChecks.at(-1) ?? "no probe"}; ${captured} packets to the VIP`,
    );
  },
};

interface Looped {
  readonly cause: string;
  readonly connections: readonly { readonly result: string }[];
  readonly hairpinsDropped: number | null;
}

const CONNECTIONS = 200;

const hairpin: Check = {
  onlyWithAll: "takes long",
  title: `A member opens ${CONNECTIONS} connections to its own VIP: ananta scope warns, and counts those that led back`,
  async run() {
    const address = addressOf(9);
    let warned = { code: 0, output: "" };
    const test = async (action: string): Promise<Looped & { readonly failed: number }> => {
      const rule = "{ name: http, protocol: tcp, port: 80, pool: looped, backendPort: 8080 }";
      const members = [CONTAINER.ipv4, VIRTUAL_MACHINE.ipv4];
      await create([
        pool("looped", members),
        vipOnly("looped", address, rule, `  scope: internal\n  hairpin: ${action}\n`),
      ]);
      await untilRouted(address);
      warned = await runAnanta(`scope tcp ${address} 80`, CONTAINER.name);
      const command = `scope tcp ${address} 80 --attempts ${CONNECTIONS} --force`;
      const answer = (await answerTo(command, CONTAINER.name)) as Looped;
      return { ...answer, failed: answer.connections.filter(({ result }) => result !== "open").length };
    };
    const dropped = await test("drop");
    const allowed = await test("snat");
    const { cause, failed, hairpinsDropped } = dropped;
    const isWarned = warned.code === 1 && warned.output.includes("a member of the VIP's own pool");
    return expect(
      isWarned &&
        cause === "own-member" &&
        failed > 60 &&
        failed < 140 &&
        hairpinsDropped === failed &&
        allowed.failed === 0,
      `${isWarned ? "warned" : warned.output}; ${failed} failed, and the host dropped ${hairpinsDropped ?? "none"}; ${allowed.failed} with \`hairpin: snat\``,
    );
  },
};

export const scope: readonly Check[] = [httpError, inputs, listeners, datagram, causes, report, hairpin];
