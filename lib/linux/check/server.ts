/** Examines this server, and the servers that it depends on. */
import type { IpAddress } from "../../core/brands.js";
import { remoteWallMs } from "../../rpc/remote-clock.js";
import { HostNetwork } from "../network/host-network.js";
import { driverFacts } from "../network/interface-driver.js";
import { programName } from "../bpf/tc-hook.js";
import type { Uplink } from "../network/uplink.js";
import { clockFinding, routerFinding } from "./checks.js";
import type { Finding } from "./finding.js";
import { serverFacts, type Server } from "./server-facts.js";

/** `uplink` must belong to an existing interface. */
export function thisServer(uplink: Uplink, isRunning: boolean): Server {
  const { view } = HostNetwork.shared;
  const link = view.linkNamed(uplink.interface)!; // `uplinkOf` has found the interface
  const facts = serverFacts();
  return {
    facts,
    link,
    isRunning,
    driver: driverFacts(link.name, link.index),
    xdpProgram: link.xdp === null || facts.libbpf === null ? null : programName(link.xdp.programId),
  };
}

/** Time limits in ms. They are generous, because a busy server must not fail the check. */
const ROUTER_MS = 3_000;
const MANAGER_MS = 10_000;

/** Checks whether the router and the Managers answer. */
export async function checkOthers(uplink: Uplink, managers: readonly string[]): Promise<readonly Finding[]> {
  const routers = [uplink.router, uplink.routerIpv6].filter((router) => router !== null);
  const macs = await Promise.all(routers.map((router) => macOf(uplink.interface, router)));
  const aheadMs = await aheadOfManagers(managers);
  return [
    ...routers.map((router, at) => routerFinding(router, macs[at] ?? null, uplink.interface)),
    clockFinding(aheadMs, managers),
  ];
}

function macOf(interfaceName: string, address: IpAddress): Promise<string | null> {
  const network = HostNetwork.shared;
  const link = network.view.linkNamed(interfaceName)!.index;
  return new Promise((resolve) => {
    const forget = network.keepResolved(link, address);
    const finish = (mac: string | null): void => {
      unwatch();
      clearTimeout(timer);
      forget();
      resolve(mac);
    };
    const look = (): void => {
      const mac = network.view.neighbour(link, address)?.mac ?? null;
      if (mac !== null) finish(mac);
    };
    const unwatch = network.watch(look);
    const timer = setTimeout(() => finish(null), ROUTER_MS);
    look();
  });
}

/** Returns how many ms this server's clock is ahead of the first Manager that answers; null: none answers. */
async function aheadOfManagers(managers: readonly string[]): Promise<number | null> {
  const answers = managers.map(async (manager) => {
    const wallMs = await remoteWallMs(manager, MANAGER_MS);
    if (wallMs === null) throw new Error(manager);
    return Date.now() - wallMs;
  });
  return Promise.any(answers).catch(() => null);
}
