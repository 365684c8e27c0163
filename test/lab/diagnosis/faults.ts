/** Ten faults that users ask about. Each is injected at a random place of the running site. */
import { resolve } from "node:path";
import type { Random } from "../../../lib/core/random.js";
import { until } from "../../kit/until.js";
import { listening, randomFile } from "../checks/tools.js";
import { ananta, startMux } from "../site/ananta.js";
import { on, Program, sleep } from "../site/commands.js";
import { apply, group, pool, siteObjects, vipOnly } from "../site/objects.js";
import { CLIENT, inFolder, BACKENDS, VIP, VIP_PREFIXES, vipOf, type Backend } from "../site/plan.js";
import { signal, startProcess, stopProcess } from "../site/processes.js";
import { nextHops } from "../site/router.js";
import { startWeb } from "../site/services.js";
import { muxCount, muxNumbers } from "../site/size.js";

export interface Fault {
  readonly name: string;
  /** Causes that name the fault, as `ananta` spells them. */
  readonly causes: readonly string[];
  /** Parts of the path that may be blamed for it. */
  readonly hops: readonly string[];
  inject(random: Random): Promise<Injected>;
}

export interface Injected {
  /** Place of the fault. */
  readonly where: string;
  /** Command line of the user, without `ananta`. */
  readonly command: string;
  /** Backends whose own VIPs have no fault. */
  readonly healthy: readonly Backend[];
  readonly repair: () => Promise<unknown>;
}

/** VIP and pool of a fault, so that the others keep theirs. */
const ADDRESS = "203.0.113.60";
const NAME = "broken";
const program = (name: string): string => resolve("dist", "test", "lab", "programs", `${name}.js`);
const HEALTH_CHECK = "protocol: tcp, port: 8080, intervalSeconds: 1, timeoutSeconds: 1, unhealthyThreshold: 2";

const oneOf = <One>(random: Random, all: readonly One[]): One => all[random.below(all.length)]!; // never empty
const except = (...broken: readonly Backend[]): readonly Backend[] => BACKENDS.filter((one) => !broken.includes(one));
const rule = (port: number, name = NAME): string =>
  `{ name: http, protocol: tcp, port: 80, pool: ${name}, backendPort: ${port} }`;

interface Served {
  readonly port?: number;
  readonly probe?: string;
  readonly more?: string;
  readonly groups?: readonly string[];
}

/** Applies a service on one backend, at `ADDRESS`. */
const serve = (
  { ipv4 }: Backend,
  { port = 8_080, probe = HEALTH_CHECK, more = "", groups = [] }: Served = {},
): Promise<void> => apply([...groups, pool(NAME, [ipv4], { probe, more }), vipOnly(NAME, ADDRESS, rule(port))]);
const remove = (): Promise<string> => ananta(`delete vip/${NAME} pool/${NAME}`);
const untilDown = (): Promise<boolean> =>
  until("the member to be down", () =>
    ananta(`pool health ${NAME}`).then(
      () => false,
      () => true,
    ),
  );

const SCOPE = `scope tcp ${ADDRESS} 80`;

const muxDies: Fault = {
  name: "MUX dies",
  causes: ["mux-lost", "mux-silent"],
  hops: ["MUX"],
  async inject(random) {
    const n = oneOf(random, muxNumbers());
    signal(`mux${n}`, "SIGKILL");
    await until("the router to notice", async () => (await nextHops()).ipv4 < muxCount());
    return {
      where: `mux${n}`,
      command: `scope tcp ${VIP.ipv4} 80`,
      healthy: BACKENDS,
      repair: async () => {
        startMux(n);
        await until("the MUX", async () => (await nextHops()).ipv4 === muxCount());
      },
    };
  },
};

const securityGroup: Fault = {
  name: "security group of the host drops the client",
  causes: ["security-group"],
  hops: ["host"],
  async inject(random) {
    const backend = oneOf(random, BACKENDS);
    const rules = ["in allow all 192.0.2.0/24", "in allow all probe", "out allow all 0.0.0.0/0"];
    await serve(backend, { groups: [group("guard", rules)], more: "  securityGroups: [guard]\n" });
    return {
      where: backend.name,
      command: SCOPE,
      healthy: except(backend),
      repair: () => ananta(`delete vip/${NAME} pool/${NAME} sg/guard`),
    };
  },
};

const healthCheckBlocked: Fault = {
  name: "health probe is blocked",
  causes: ["probe-blocked"],
  hops: ["host"],
  async inject(random) {
    const backend = oneOf(random, BACKENDS);
    const rules = [`in allow all ${CLIENT.ipv4}/32`, "out allow all 0.0.0.0/0"];
    await serve(backend, { groups: [group("guard", rules)], more: "  securityGroups: [guard]\n" });
    await untilDown();
    return {
      where: backend.name,
      command: SCOPE,
      healthy: except(backend),
      repair: () => ananta(`delete vip/${NAME} pool/${NAME} sg/guard`),
    };
  },
};

const wrongPort: Fault = {
  name: "wrong backend port",
  causes: ["wrong-backend-port"],
  hops: ["machine"],
  async inject(random) {
    const backend = oneOf(random, BACKENDS);
    await serve(backend, { port: 8_081 });
    return { where: backend.name, command: SCOPE, healthy: except(backend), repair: remove };
  },
};

const acceptQueue: Fault = {
  name: "accept queue of the server is full",
  causes: ["accept-queue-full"],
  hops: ["machine"],
  async inject(random) {
    const backend = oneOf(random, BACKENDS);
    const service = `${backend.name}-hung`;
    startProcess(service, backend.name, ["node", program("bad-service"), "hung", "8090"]);
    await listening(backend.name, 8_090);
    await serve(backend, { port: 8_090, probe: "protocol: tcp, port: 8080" });
    const others = new Program("client", `node ${program("idle-client")} ${ADDRESS} 80 12`);
    await until("the queue to be full", () => others.output !== "");
    return {
      where: backend.name,
      command: SCOPE,
      healthy: except(backend),
      repair: async () => {
        await others.stop("SIGKILL");
        await stopProcess(service, "SIGKILL");
        await remove();
      },
    };
  },
};

const halfDown: Fault = {
  name: "half of the pool is down",
  causes: ["not-listening"],
  hops: ["machine"],
  async inject(random) {
    const first = oneOf(random, BACKENDS);
    const second = oneOf(random, except(first));
    for (const { name } of [first, second]) await stopProcess(`${name}-web`);
    return {
      where: `${first.name}, ${second.name}`,
      command: `scope tcp ${VIP.ipv4} 80`,
      healthy: except(first, second),
      repair: async () => {
        for (const backend of [first, second]) startWeb(backend);
        for (const { name } of [first, second]) await listening(name, 8_080);
        await until("the pool", () => ananta("pool health web"));
      },
    };
  },
};

const snatExhausted: Fault = {
  name: "SNAT ports are exhausted",
  causes: ["snat-ports-exhausted"],
  hops: ["host"],
  async inject(random) {
    const backend = oneOf(random, BACKENDS);
    // The backend leaves the pool of the common VIP, so that it has only the eight ports of this one.
    const others = except(backend).map(({ ipv4 }) => ipv4);
    const outbound = `  outbound: { pools: [${NAME}], maxPorts: 8, queueSeconds: 1 }\n`;
    await apply([pool("web", others), pool(NAME, [backend.ipv4]), vipOnly(NAME, ADDRESS, rule(8_080), outbound)]);
    const command = `node ${program("idle-client")} ${CLIENT.ipv4} 8080 40`;
    const callers = new Program(backend.name, command);
    await until("its connections", () => callers.output !== "");
    await until("the report of the host", async () => (await ananta("status || true")).includes("gets no SNAT port"));
    return {
      where: backend.name,
      command: `scope outbound ${backend.ipv4}`,
      healthy: except(backend),
      repair: async () => {
        await callers.stop("SIGKILL");
        await remove();
        await apply(siteObjects());
      },
    };
  },
};

const asymmetricRoute: Fault = {
  name: "asymmetric route: answers are filtered",
  causes: ["answers-lost"],
  hops: ["network behind the host"],
  async inject(random) {
    const backend = oneOf(random, BACKENDS);
    // The routes to VIPs lead to the MUXes, so a source guard at the host's port of the switch drops its answers.
    const guard = `iifname host${backend.host} ip saddr ${VIP_PREFIXES.ipv4} drop`;
    await serve(backend);
    await on("switch", `nft 'table bridge guard { chain in { type filter hook prerouting priority 0; ${guard}; }; }'`);
    return {
      where: `host${backend.host}`,
      command: SCOPE,
      healthy: BACKENDS.filter(({ host }) => host !== backend.host),
      repair: async () => {
        await on("switch", "nft delete table bridge guard");
        await remove();
      },
    };
  },
};

/** A path that loses packets above this length in bytes, and reports nothing. */
const HOLE_BYTES = 1_300;
/** Time in ms for which a user waits before asking about a download that hangs. */
const HANGING_MS = 8_000;

const mtuBlackHole: Fault = {
  name: "MTU black hole",
  causes: ["large-packets-lost"],
  hops: ["client", "server"],
  async inject(random) {
    const backend = oneOf(random, BACKENDS);
    await randomFile([backend], 10);
    const vip = vipOf(backend).ipv4;
    await on(
      "upstream",
      `nft add table ip hole
       nft add chain ip hole path '{ type filter hook forward priority 0; }'
       nft add rule ip hole path ip saddr ${vip} ip length '>' ${HOLE_BYTES} drop`,
    );
    const port = 40_000 + random.below(10_000);
    const download = `curl -s --local-port ${port} -o ${inFolder("got")} http://${vip}/10M`;
    const hanging = new Program("client", download);
    await sleep(HANGING_MS);
    return {
      where: `answers of ${backend.name}`,
      command: `flow why tcp ${CLIENT.ipv4}:${port} ${vip}:80`,
      healthy: except(backend),
      repair: async () => {
        await hanging.stop();
        await on("upstream", "nft delete table ip hole");
      },
    };
  },
};

/** Time in s after which the server resets a connection without data. */
const IDLE_SECONDS = 30;

const idleReset: Fault = {
  name: `server resets after ${IDLE_SECONDS} s without data`,
  causes: ["reset"],
  hops: ["server"],
  async inject(random) {
    const backend = oneOf(random, BACKENDS);
    const service = `${backend.name}-impatient`;
    const [address, name] = ["203.0.113.61", "impatient"];
    startProcess(service, backend.name, ["node", program("bad-service"), name, "8091", String(IDLE_SECONDS)]);
    await listening(backend.name, 8_091);
    await apply([pool(name, [backend.ipv4]), vipOnly(name, address, rule(8_091, name))]);
    const client = new Program("client", `node ${program("idle-client")} ${address} 80 1`, { stays: true });
    const port = (await client.ended()).trim();
    return {
      where: backend.name,
      command: `flow why tcp ${CLIENT.ipv4}:${port} ${address}:80`,
      healthy: except(backend),
      repair: async () => {
        await stopProcess(service);
        await ananta(`delete vip/${name} pool/${name}`);
      },
    };
  },
};

/** The first one takes as long as its server waits, and is injected while the others are. */
export const SLOW_FAULT = idleReset;
export const FAULTS: readonly Fault[] = [
  muxDies,
  securityGroup,
  acceptQueue,
  mtuBlackHole,
  wrongPort,
  healthCheckBlocked,
  halfDown,
  snatExhausted,
  asymmetricRoute,
];
