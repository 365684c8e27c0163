/** A guest with 512 MB of memory is Manager, MUX and machine of a site. */
import { writeFileSync } from "node:fs";
import { join, resolve } from "node:path";
import { type Check, expect } from "../checks/check.js";
import { on, until } from "../site/commands.js";
import { pool, vipOnly } from "../site/objects.js";
import { CLIENT, CLUSTER_ID } from "../site/plan.js";
import { debianKernel, type Series } from "./debian-kernel.js";
import { Guest, PATIENCE_SECONDS } from "./guest.js";
import { makeRouterAndClient } from "./layouts.js";

const MEGABYTES = 512;
/** Memory in MiB that must be left for the service. */
const AVAILABLE_MIN = 100;
const CARD = "small";
const [ROUTER, SERVER, VIP] = ["10.9.1.1", "10.9.1.2", "203.0.113.9"];
const MANAGER = `${SERVER}:7400`;

const FOLLOWER = { name: "small", managers: [MANAGER] };
const SETTINGS = {
  manager: {
    nodeId: 1,
    dataFolder: "/var/lib/manager",
    bootstrap: true,
    insecure: true,
    replicas: [{ nodeId: 1, raftAddress: `${SERVER}:7100`, apiAddress: MANAGER }],
  },
  mux: { ...FOLLOWER, io: { kind: "xdp", interface: CARD }, routes: { kind: "static" } },
  agent: { ...FOLLOWER, io: { kind: "linux", interface: CARD }, dataFolder: "/var/lib/agent" },
};
const NGINX = "user root; pid /tmp/pid; events { } http { access_log off; server { return 200 $remote_addr; } }";

const ananta = (words: string): Promise<string> =>
  on("router", `node ${resolve("dist/cli/main.js")} --endpoints ${MANAGER} ${words}`, PATIENCE_SECONDS);

async function start(guest: Guest): Promise<void> {
  const write = (name: string, text: string): void => writeFileSync(join(guest.share, name), text);
  await on("router", `ip addr add ${ROUTER}/24 dev ${CARD}; ip link set ${CARD} up; ip route add ${VIP} via ${SERVER}`);
  write("nginx.conf", NGINX);
  await guest.run(
    `ip link set lo up; ip addr add ${SERVER}/24 dev ${CARD}; ip link set ${CARD} up; ip route add default via ${ROUTER}
     nginx -e stderr -c /share/nginx.conf`,
  );
  for (const [role, settings] of Object.entries(SETTINGS)) {
    write(`${role}.json`, JSON.stringify({ clusterId: CLUSTER_ID, ...settings }));
    await guest.run(`ananta-${role} --config /share/${role}.json >/share/${role}.log 2>&1 &`);
    await until(`the ${role} to start`, PATIENCE_SECONDS, () => guest.read(`${role}.log`).includes(" started"));
  }
  write(
    "web.yaml",
    [pool("web", [SERVER]), vipOnly("web", VIP, "{ name: http, protocol: tcp, port: 80, pool: web }")].join("---"),
  );
  await until("the VIP", PATIENCE_SECONDS, () => ananta(`apply -f ${join(guest.share, "web.yaml")}`));
}

/** It boots a guest of its own, while no other one runs. */
export const smallMachine = (series: Series): Check => ({
  title: `a server with ${MEGABYTES} MB has all three roles`,
  async run() {
    await makeRouterAndClient();
    const guest = await Guest.boot(await debianKernel(series), [{ name: CARD, queues: 1 }], MEGABYTES);
    await start(guest);
    const call = (count: number): Promise<string> =>
      on(
        "client",
        `curl -sSf --fail-early -m 30 -H 'Connection: close' 'http://${VIP}/[1-${count}]'`,
        PATIENCE_SECONDS,
      );
    await until("an answer", PATIENCE_SECONDS, () => call(1));
    expect((await call(200)) === CLIENT.ipv4.repeat(200), "200 connections are not all answered");
    await until("ananta status to be healthy", PATIENCE_SECONDS, () => ananta("status"));
    const memory = await guest.run("cat /proc/meminfo /proc/vmstat");
    const availableMib = Math.round(Number(/^MemAvailable: +(\d+)/m.exec(memory)?.[1]) / 1_024);
    return expect(
      /^oom_kill 0$/m.test(memory) && availableMib >= AVAILABLE_MIN,
      `${availableMib} MiB are still available after 200 connections`,
    );
  },
});
