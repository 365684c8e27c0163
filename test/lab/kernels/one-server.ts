/** A guest with the NIC `NIC` is Manager, MUX and backend of a site. */
import { writeFileSync } from "node:fs";
import { join, resolve } from "node:path";
import { expect } from "../checks/check.js";
import { on, until } from "../site/commands.js";
import { pool, vipOnly } from "../site/objects.js";
import { CLIENT, CLUSTER_ID } from "../site/plan.js";
import { type Guest, PATIENCE_SECONDS } from "./guest.js";

export const NIC = "small";
/** Rule for the guest's nginx. */
export const HTTP = "{ name: http, protocol: tcp, port: 80, pool: web }";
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
  mux: { ...FOLLOWER, io: { kind: "xdp", interface: NIC }, routes: { kind: "static" } },
  agent: { ...FOLLOWER, io: { kind: "linux", interface: NIC }, dataFolder: "/var/lib/agent" },
};
const NGINX = "user root; pid /tmp/pid; events { } http { access_log off; server { return 200 $remote_addr; } }";

const ananta = (words: string): Promise<string> =>
  on("router", `node ${resolve("dist/cli/main.js")} --endpoints ${MANAGER} --timeout 60s ${words}`, PATIENCE_SECONDS);

/** Starts nginx, Manager, MUX and Host Agent, and gives nginx a VIP. */
export async function startAllRoles(guest: Guest): Promise<void> {
  const write = (name: string, text: string): void => writeFileSync(join(guest.share, name), text);
  await on("router", `ip addr add ${ROUTER}/24 dev ${NIC}; ip link set ${NIC} up; ip route add ${VIP} via ${SERVER}`);
  write("nginx.conf", NGINX);
  await guest.run(
    `ip link set lo up; ip addr add ${SERVER}/24 dev ${NIC}; ip link set ${NIC} up; ip route add default via ${ROUTER}
     nginx -e stderr -c /share/nginx.conf`,
  );
  for (const [role, settings] of Object.entries(SETTINGS)) {
    write(`${role}.json`, JSON.stringify({ clusterId: CLUSTER_ID, ...settings }));
    await guest.run(`ananta-${role} --config /share/${role}.json >/share/${role}.log 2>&1 &`);
    await until(`the ${role} to start`, PATIENCE_SECONDS, () => guest.read(`${role}.log`).includes(" started"));
  }
  const probe = "protocol: tcp, port: 80, intervalSeconds: 2, timeoutSeconds: 2";
  await applyAt(guest, [pool("web", [SERVER], { probe }), vipOnly("web", VIP, HTTP)]);
}

export async function applyAt(guest: Guest, manifests: readonly string[]): Promise<void> {
  const file = join(guest.share, "objects.yaml");
  writeFileSync(file, manifests.join("---"));
  await until("the objects", PATIENCE_SECONDS, () => ananta(`apply -f ${file}`));
}

/** Throws unless the service sees the client's address on so many connections, and `ananta status` is healthy. */
export async function expectServed(connections: number): Promise<void> {
  const call = (count: number): Promise<string> =>
    on("client", `curl -sSf --fail-early -m 30 -H 'Connection: close' 'http://${VIP}/[1-${count}]'`, PATIENCE_SECONDS);
  await until("an answer", PATIENCE_SECONDS, () => call(1));
  const answers = await call(connections);
  expect(answers === CLIENT.ipv4.repeat(connections), `${connections} connections are not all answered`);
  await until("ananta status to be healthy", PATIENCE_SECONDS, () => ananta("status"));
}
