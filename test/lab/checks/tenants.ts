/** Machines start, stop and move while their hosts run. Two tenants use the same private address. */
import { until } from "../../kit/until.js";
import { useMachines } from "../site/ananta.js";
import { on, shell } from "../site/commands.js";
import { connectMachine, makeMachine, removeMachine } from "../site/machines.js";
import { pool, vipOnly } from "../site/objects.js";
import { CLIENT, MACHINES, SECOND_CONTAINER, SITE, vipOf, type Machine } from "../site/plan.js";
import { untilRouted } from "../site/router.js";
import { startWeb } from "../site/services.js";
import { defer, expect, measured, type Check } from "./check.js";
import { create } from "./undone.js";

const onHost = (n: number): readonly Machine[] => MACHINES.filter(({ host }) => host === n);

const twin = (tenant: string, host: number): Machine => ({
  name: tenant,
  host,
  cable: "veth",
  ipv4: "10.0.0.4",
  ipv6: `fd00:1:${host}::99`,
  tenant,
  locator: `10.1.${host}.99`,
});
const TWINS: readonly Machine[] = [twin("red", 1), twin("blue", 2)];

const sameAddress: Check = {
  title: "Two tenants both have a machine 10.0.0.4: each VIP reaches its own, and each leaves by its own VIP",
  async run() {
    const address = (at: number): string => `203.0.113.${60 + at}`;
    for (const machine of TWINS) {
      defer(async () => {
        useMachines(machine.host, onHost(machine.host));
        await removeMachine(machine);
      });
      await makeMachine(machine);
      startWeb(machine);
      useMachines(machine.host, [...onHost(machine.host), machine]);
    }
    await create(
      TWINS.flatMap(({ name, ipv4 }, at) => [
        `\napiVersion: ananta/v1\nkind: Tenant\nmetadata: { name: ${name} }\nspec: {}\n`,
        pool("web", [ipv4], { tenant: name }),
        vipOnly(
          "web",
          address(at),
          "{ name: http, protocol: tcp, port: 80, pool: web, backendPort: 8080 }",
          "  outbound: { pools: [web] }\n",
          name,
        ),
      ]),
    );
    const seen: string[] = [];
    for (const [at, { name }] of TWINS.entries()) {
      const url = `http://${address(at)}/who`;
      await untilRouted(address(at));
      await until(`the VIP of ${name}`, () => on("client", `curl -sS -m 2 ${url}`));
      const answers = await on("client", `for i in 1 2 3 4 5 6 7 8 9 10; do curl -sS -m 10 ${url}; done`);
      const source = (await on(name, `curl -sS -m 10 http://${CLIENT.ipv4}:8080/port`)).split(" ")[0] ?? "";
      seen.push(`${[...new Set(answers.trim().split("\n"))].join(" and ")} leaves as ${source}`);
    }
    const wanted = TWINS.map(({ name }, at) => `${CLIENT.ipv4} ${name} leaves as ${address(at)}`);
    return expect(seen.join() === wanted.join(), seen.join("; "));
  },
};

const move: Check = {
  title: "A machine moves to another host: new connections reach it there, by the same VIP",
  async run() {
    const url = `http://${vipOf(SECOND_CONTAINER).ipv4}/who`;
    const home = SECOND_CONTAINER.host;
    let now = home;
    const moveTo = async (host: number): Promise<number> => {
      const from = now;
      now = host;
      await shell(`ip -n ${SITE}-host${from} link del ${SECOND_CONTAINER.name}`);
      useMachines(
        from,
        onHost(from).filter(({ name }) => name !== SECOND_CONTAINER.name),
      );
      await connectMachine({ ...SECOND_CONTAINER, host });
      useMachines(host, [
        ...onHost(host).filter(({ name }) => name !== SECOND_CONTAINER.name),
        { ...SECOND_CONTAINER, host },
      ]);
      const startMs = performance.now();
      await until("the machine to answer", () => on("client", `curl -s -m 0.2 ${url}`));
      return performance.now() - startMs;
    };
    defer(() => now === home || moveTo(home));
    const there = await moveTo(2);
    const back = await moveTo(home);
    return `after ${measured("machineMoveMs", there)}, and after ${measured("machineMoveMs", back)} when it returns`;
  },
};

export const tenants: readonly Check[] = [sameAddress, move];
