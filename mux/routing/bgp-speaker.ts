/** Connects the BGP announcer to this server: TCP connections, BFD, and the kernel's paths to the routers. */
import { type AddressFamily, familyOf } from "../../lib/core/address.js";
import type { IpAddress } from "../../lib/core/brands.js";
import { BfdMonitor } from "./bfd/monitor.js";
import { HostNetwork } from "../../lib/linux/network/host-network.js";
import { connectTcp } from "../kernel/tcp-md5.js";
import type { Env } from "../../lib/runtime/env.js";
import type { BgpRouterConfig, BgpRoutesConfig, MuxConfig, XdpIoConfig } from "../config.js";
import { parseCommunity } from "./bgp/community.js";
import { sendHoldMs } from "./bgp/session.js";
import { BgpAnnouncer, type BgpAnnouncerOptions } from "./bgp-announcer.js";
import { RouterSession } from "./router-session.js";
import { parsePrefix, prefixContains } from "../../lib/core/prefix.js";

const BGP_PORT = 179;
/**
 * LOCAL_PREF of iBGP routes if the settings name none. RFC 4271 §9.1.1 requires a value; this is the usual default of
 * routers.
 */
const LOCAL_PREFERENCE = 100;

type Interface = Pick<XdpIoConfig, "interface" | "ownAddress" | "ownAddressIpv6">;

/** The interface of one router, with its addresses at this moment. */
type Side = Omit<Interface, "ownAddress"> & { readonly ownAddress: IpAddress | null };

function sideOf({ address: router, interface: name }: BgpRouterConfig, io: Interface): Side {
  if (name === undefined || name === io.interface) return io;
  const { view } = HostNetwork.shared;
  const all = view
    .addressesAt(view.linkNamed(name)?.index ?? 0)
    .filter(({ isGlobal, isUsable }) => isGlobal && isUsable);
  // Addresses from the kernel always parse.
  const near = all.filter(({ address, prefixLength }) =>
    prefixContains(parsePrefix(`${address}/${prefixLength}`)!, router),
  );
  const first = (family: AddressFamily) =>
    [...near, ...all].find(({ address }) => familyOf(address) === family)?.address ?? null;
  return { interface: name, ownAddress: first("ipv4"), ownAddressIpv6: first("ipv6") };
}

const isLinkLocal = (address: IpAddress): boolean => /^fe[89ab].:/.test(address);

export function createSpeaker(
  { clock, log, random }: Pick<Env, "clock" | "log" | "random">,
  { name, address, addressIpv6 }: Pick<MuxConfig, "name" | "address" | "addressIpv6">,
  routes: BgpRoutesConfig,
  io: Interface,
  hooks: Pick<BgpAnnouncerOptions, "selfTest" | "willAnnounce">,
): BgpAnnouncer {
  const { asn, holdTimeSeconds, staleTimeSeconds, bfd } = routes;
  const { ownAddress, ownAddressIpv6 } = io;
  const chance = random.fork();
  const sessionWith = (config: BgpRouterConfig): RouterSession => {
    const { address: router, asn: routerAsn, password } = config;
    let side = sideOf(config, io); // as it was when the connection began
    return new RouterSession({
      clock,
      log,
      asn,
      routerId: ownAddress,
      router,
      routerAsn,
      hasPassword: password !== null,
      holdTimeSeconds,
      staleTimeSeconds,
      hasBfd: bfd !== null,
      get nextHops() {
        return { ipv4: side.ownAddress, ipv6: side.ownAddressIpv6 };
      },
      linkLocal: () => (isLinkLocal(router) ? (endTowards(router, side)?.own ?? null) : null),
      communities: routes.communities.map(parseCommunity),
      localPreference: routes.localPreference ?? LOCAL_PREFERENCE,
      random: () => chance.nextFloat(),
      connect: (connected) => {
        side = sideOf(config, io);
        const end = endTowards(router, side);
        if (end === null)
          throw new Error(
            `${side.interface} has no ${familyOf(router) === "ipv4" ? "IPv4" : "IPv6"} address from which to reach ${router}`,
          );
        const sendTimeoutMs = sendHoldMs(holdTimeSeconds);
        return connectTcp(router, BGP_PORT, { password, from: end.own, scope: end.scope, sendTimeoutMs }, connected);
      },
    });
  };
  const sessions = routes.routers.map(sessionWith);
  return new BgpAnnouncer({
    clock,
    log,
    name,
    sessions,
    own: [address, ...(addressIpv6 === null ? [] : [addressIpv6])].filter(
      (each) => each !== ownAddress && each !== ownAddressIpv6,
    ),
    ...hooks,
    watchRouters: () => watchRouters(sessions, io, routes),
  });
}

/** This server's end of the sessions with a router. Null: the interface has no fitting address at this moment. */
function endTowards(router: IpAddress, io: Side): { readonly own: IpAddress; readonly scope: number } | null {
  if (!isLinkLocal(router)) {
    const own = familyOf(router) === "ipv4" ? io.ownAddress : io.ownAddressIpv6;
    return own === null ? null : { own, scope: 0 };
  }
  const { view } = HostNetwork.shared;
  const index = view.linkNamed(io.interface)?.index;
  const own = view.addresses.find(({ link, address, isUsable }) => link === index && isUsable && isLinkLocal(address));
  return own === undefined ? null : { own: own.address, scope: own.link };
}

/** Notifies the sessions of changes in their routers' reachability and BFD state. */
function watchRouters(
  sessions: readonly RouterSession[],
  io: Interface,
  { bfd, routers }: BgpRoutesConfig,
): { stop(): void } {
  const network = HostNetwork.shared;
  const monitor =
    bfd === null
      ? null
      : new BfdMonitor({
          ...bfd,
          onEvent: (event) => sessions.find(({ router }) => router === event.router)?.bfdChanged(event),
        });
  const updateNeighbours = (): void =>
    monitor?.setNeighbours(
      routers.flatMap((config) => {
        const [router, side] = [config.address, sideOf(config, io)];
        const end = endTowards(router, side);
        return end === null ? [] : [{ router, ...end, interface: side.interface }];
      }),
    );
  const unwatch = network.watch(updateNeighbours);
  updateNeighbours();
  const paths = sessions.map((session, at) => {
    const name = routers[at]?.interface ?? io.interface;
    const query = { destination: session.router, interface: isLinkLocal(session.router) ? name : undefined };
    const path = network.follow(query, (changed) => session.pathChanged(changed));
    session.pathChanged(path.current);
    return path;
  });
  return {
    stop: () => {
      unwatch();
      for (const path of paths) path.stop();
      monitor?.stop();
    },
  };
}
