/** Creates containers and virtual machines, and connects them to their hosts. */
import { resolve } from "node:path";
import { until } from "../../kit/until.js";
import { on, shell } from "./commands.js";
import { removeNamespaces } from "./namespaces.js";
import { joinBridge, makeServer } from "./network.js";
import { BRIDGE, GATEWAY, hostCable, serverSide, SITE, type Backend } from "./plan.js";
import { forgetProcesses, startProcess } from "./processes.js";
import { onRouters, wiring } from "./wiring.js";

/** Creates a backend. One that is the host itself exists already. */
export async function makeBackend(backend: Backend): Promise<void> {
  if (backend.link === null) return;
  await makeServer(backend.name, wiring().reversePathFilter);
  await connectBackend(backend);
}

/** Connects the backend to its host with a new cable. */
export async function connectBackend(backend: Backend): Promise<void> {
  const { name, host, link, ipv4, ipv6 } = backend;
  if (link === "bridge") await joinBridge(`host${host}`, BRIDGE, { server: name, port: name, ipv4, ipv6 });
  else await connectRouted(backend);
  await onRouters(
    `ip route replace ${backend.locator ?? ipv4}/32 via ${serverSide(hostCable(host)).ipv4}
     ip -6 route replace ${ipv6}/128 via ${serverSide(hostCable(host)).ipv6}`,
  );
}

/** Removes a container, with its processes and the routers' routes to it. */
export async function removeBackend({ name, locator, ipv4, ipv6 }: Backend): Promise<void> {
  await removeNamespaces([`${SITE}-${name}`]);
  forgetProcesses(`${name}-`);
  await onRouters(`ip route del ${locator ?? ipv4}/32; ip -6 route del ${ipv6}/128`);
}

async function connectRouted(backend: Backend): Promise<void> {
  const { name, host, link, ipv4, ipv6 } = backend;
  if (link === "veth")
    await shell(`ip link add ${name} netns ${SITE}-host${host} type veth peer name eth0 netns ${SITE}-${name}`);
  else await connectByTap(backend);
  await on(
    `host${host}`,
    `ip link set ${name} up
     ip addr add ${GATEWAY.ipv4}/32 dev ${name}
     ip addr add ${GATEWAY.ipv6}/64 dev ${name} nodad
     ip addr add fe80::a9fe:6401/64 dev ${name} nodad # source of health probes
     ip addr add fe80::a9fe:6402/64 dev ${name} nodad # source of backends that call their own VIP
     ip route append ${ipv4}/32 dev ${name} src ${GATEWAY.ipv4}
     ip -6 route add ${ipv6}/128 dev ${name}`,
  );
  await on(
    name,
    `ip addr add ${ipv4}/32 dev eth0
     ip addr add ${ipv6}/128 dev eth0 nodad
     ip link set eth0 up
     ip route add ${GATEWAY.ipv4}/32 dev eth0
     ip route add default via ${GATEWAY.ipv4} dev eth0 src ${ipv4}
     ip -6 route add default via ${GATEWAY.ipv6} dev eth0 src ${ipv6}`,
  );
}

/**
 * The process `tap-cable` acts as the hypervisor: it copies frames between the host's tap device and the backend's
 * NIC.
 */
async function connectByTap({ name, host }: Backend): Promise<void> {
  const program = resolve("dist", "test", "lab", "site", "tap-cable.js");
  startProcess(`${name}-card`, `host${host}`, ["node", program, name, `${name}-card`]);
  await until(`the card of ${name}`, () => on(`host${host}`, `ip link show ${name}-card`));
  await shell(`ip -n ${SITE}-host${host} link set ${name}-card netns ${SITE}-${name} name eth0`);
}
