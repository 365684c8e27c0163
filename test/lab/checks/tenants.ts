/** Backends start, stop and move while their hosts run. Two tenants use the same private address. */
import { until } from "../../kit/until.js";
import { ananta, useBackends } from "../site/ananta.js";
import { on, shell } from "../site/commands.js";
import { connectBackend, makeBackend, removeBackend } from "../site/backends.js";
import { pool, vipOnly } from "../site/objects.js";
import { CLIENT, inFolder, BACKENDS, SECOND_CONTAINER, SITE, vipOf, type Backend } from "../site/plan.js";
import { startProcess } from "../site/processes.js";
import { untilRouted } from "../site/router.js";
import { startWeb } from "../site/services.js";
import { defer, expect, measured, type Check } from "./check.js";
import { create } from "./undone.js";

const onHost = (n: number): readonly Backend[] => BACKENDS.filter(({ host }) => host === n);

const SHARED = "10.0.0.4";
const vipAt = (at: number): string => `203.0.113.${60 + at}`;

/** Gives the tenants "red" and "blue" a backend with one address on these hosts, and a VIP each. */
async function makeTwins(...hosts: readonly [number, number]): Promise<readonly Backend[]> {
  const twins = hosts.map((host, at): Backend => {
    const [name, number] = [at === 0 ? "red" : "blue", 98 + at];
    const addresses = { ipv4: SHARED, ipv6: `fd00:1:${host}::${number}`, locator: `10.1.${host}.${number}` };
    return { name, host, link: "veth", tenant: name, ...addresses };
  });
  for (const backend of twins) {
    defer(async () => {
      useBackends(backend.host, onHost(backend.host));
      await removeBackend(backend);
    });
    await makeBackend(backend);
    startWeb(backend);
  }
  for (const host of new Set(hosts)) useBackends(host, [...onHost(host), ...twins.filter((one) => one.host === host)]);
  const rule = "{ name: http, protocol: tcp, port: 80, pool: web, backendPort: 8080 }";
  await create(
    twins.flatMap(({ name }, at) => [
      `\napiVersion: ananta/v1\nkind: Tenant\nmetadata: { name: ${name} }\nspec: {}\n`,
      pool("web", [SHARED], { tenant: name }),
      vipOnly("web", vipAt(at), rule, "  outbound: { pools: [web] }\n", name),
    ]),
  );
  for (const [at, { name }] of twins.entries()) {
    await untilRouted(vipAt(at));
    await until(`the VIP of ${name}`, () => on("client", `curl -sS -m 2 http://${vipAt(at)}/who`));
  }
  return twins;
}

async function expectOwnTraffic(twins: readonly Backend[]): Promise<string> {
  const seen: string[] = [];
  for (const [at, { name }] of twins.entries()) {
    const answers = await on("client", `for i in $(seq 10); do curl -sS -m 10 http://${vipAt(at)}/who; done`);
    const source = (await on(name, `curl -sS -m 10 http://${CLIENT.ipv4}:8080/port`)).split(" ")[0] ?? "";
    seen.push(`${[...new Set(answers.trim().split("\n"))].join(" and ")} leaves as ${source}`);
  }
  const wanted = twins.map(({ name }, at) => `${CLIENT.ipv4} ${name} leaves as ${vipAt(at)}`);
  return expect(seen.join() === wanted.join(), seen.join("; "));
}

const sameAddress: Check = {
  title: "Two tenants both have a backend 10.0.0.4: each VIP reaches its own, and each leaves by its own VIP",
  run: async () => expectOwnTraffic(await makeTwins(1, 2)),
};

/** Commands of red's operator, each with a part of its answer. Only blue's backend listens at port 5201. */
const OF_RED: readonly (readonly [string, RegExp])[] = [
  ["get vips", /113\.60/],
  ["describe vip web", /113\.60/],
  ["dip list", /10\.0\.0\.4/],
  [`dip sockets ${SHARED}`, /8080/],
  ["pool health web", /\bup\b/],
  ["pool health closed", /\bdown\b/],
  [`flow list --dip ${SHARED}`, /113\.60/],
  [`flow list --remote ${CLIENT.ipv4}`, /113\.60/],
  [`scope tcp web 80 --from ${CLIENT.ipv4}`, /113\.60/],
  [`scope outbound ${SHARED}`, /can open/],
  ["top web -o json", /10\.0\.0\.4/],
  [`snat list --dip ${SHARED}`, /113\.60/],
  ["snat usage", /10\.0\.0\.4/],
  ["history", /vip\/web/],
  [`flow reset --dip ${SHARED}`, /host-1/],
  [`capture start --dip ${SHARED}`, /may not/],
];
const OF_BLUE = /blue|113\.61|10\.1\.1\.99|tcp\s+(\S+\s+)?5201|:5201\b/;

const sameHost: Check = {
  onlyWithAll: "takes long",
  title: "Two tenants with one address on one host: no command of one shows, probes or resets the backend of the other",
  async run() {
    const twins = await makeTwins(1, 1);
    startProcess("blue-iperf", "blue", ["iperf3", "--server"]);
    await until("blue's own port", () => on("blue", `nc -z ${SHARED} 5201`));
    const probe = "protocol: tcp, port: 5201, intervalSeconds: 1, timeoutSeconds: 1";
    await create(twins.map(({ name }) => pool("closed", [SHARED], { tenant: name, probe })));
    await expectOwnTraffic(twins);
    // Without a request, nginx would close the connection after a minute.
    const call = `exec 3<>/dev/tcp/${CLIENT.ipv4}/8080; printf 'HEAD /who HTTP/1.1\\r\\nHost: a\\r\\n\\r\\n' >&3`;
    startProcess("blue-caller", "blue", ["bash", "-c", `${call}; exec sleep 600`]);
    const isConnected = async () =>
      (await on("blue", `ss -Htn state established dst ${CLIENT.ipv4}:8080`)).trim() !== "";
    await until("blue's connection", isConnected);
    const folder = inFolder("red-operator");
    await ananta(`certs create tenant/red/anna --ca ${inFolder("ananta-ca")} --out ${folder} --overwrite`);
    for (const [words, own] of OF_RED) {
      const answer = await ananta(`${words} --certificates ${folder} 2>&1 || true`);
      expect(own.test(answer) && !OF_BLUE.test(answer), `ananta ${words}: ${answer}`);
    }
    const health = await ananta("pool health closed -t blue");
    expect(/\bup\b/.test(health), health);
    return expect(await isConnected(), `${OF_RED.length} commands; blue's connection after red's reset`);
  },
};

const move: Check = {
  title: "A backend moves to another host: new connections reach it there, by the same VIP",
  async run() {
    const url = `http://${vipOf(SECOND_CONTAINER).ipv4}/who`;
    const home = SECOND_CONTAINER.host;
    let now = home;
    const moveTo = async (host: number): Promise<number> => {
      const from = now;
      now = host;
      await shell(`ip -n ${SITE}-host${from} link del ${SECOND_CONTAINER.name}`);
      useBackends(
        from,
        onHost(from).filter(({ name }) => name !== SECOND_CONTAINER.name),
      );
      await connectBackend({ ...SECOND_CONTAINER, host });
      useBackends(host, [
        ...onHost(host).filter(({ name }) => name !== SECOND_CONTAINER.name),
        { ...SECOND_CONTAINER, host },
      ]);
      const startMs = performance.now();
      await until("the backend to answer", () => on("client", `curl -s -m 0.2 ${url}`));
      return performance.now() - startMs;
    };
    defer(() => now === home || moveTo(home));
    const there = await moveTo(2);
    const back = await moveTo(home);
    return `after ${measured("machineMoveMs", there)}, and after ${measured("machineMoveMs", back)} when it returns`;
  },
};

export const tenants: readonly Check[] = [sameAddress, sameHost, move];
