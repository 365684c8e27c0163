/** Announcers of MUXes on one switch, on virtual time. A machine there remembers who said last that it has a VIP. */
import type { IpAddress, PoolId, VipId } from "../../../lib/core/brands.js";
import type { MuxItem } from "../../../lib/dataplane/mux-items.js";
import type { Placement } from "../../../lib/dataplane/placement.js";
import { WatchedItems } from "../../../mux/control/watched-items.js";
import type { CutOff } from "../../../mux/dataplane/effective-pools.js";
import type { HeardPeer } from "../../../mux/peers/peer-channel.js";
import { SILENCE_MS } from "../../../mux/routing/layer2-announcer.js";
import { NetworkAnnouncer } from "../../../mux/routing/network-announcer.js";
import { silentLog } from "../../kit/silent-log.js";
import { virtualTime } from "../../kit/virtual-time.js";

export const VIPS = Array.from({ length: 12 }, (_, at) => `203.0.113.${at + 1}` as IpAddress);
export const STEP_MS = 50;
const REPORT_MS = 500;
const PROBE_MS = 600;
const SERVES_ALL: CutOff = { pools: new Set(), dead: new Set(), isInMinority: false };

/** Each VIP has a pool of its own, whose id is its index. */
export function network(names: readonly string[], placements: Readonly<Record<string, Placement>> = {}) {
  const { time, clock } = virtualTime();
  const items = VIPS.flatMap((address, at): MuxItem[] => [
    {
      kind: "vip",
      vipId: at as VipId,
      address,
      announced: true,
      ...(placements[address] && { placement: placements[address] }),
    },
    { kind: "rule", vipId: at as VipId, protocol: 6, port: 80, poolId: at as PoolId },
  ]);
  const said = new Map<string, Omit<HeardPeer, "hasReplaced"> & { atMs: number }>();
  const remembered = new Map<IpAddress, string>();
  /** By the name of the MUX, with "/" and the interface unless that is eth0. */
  const responders = new Map<string, { all: readonly IpAddress[]; defended: readonly IpAddress[] }>();
  const announcers = new Map<string, NetworkAnnouncer>();
  const views = new Map<string, WatchedItems>();
  const cutOff = new Map<string, CutOff>();
  const faults = {
    /** Machines that are no MUXes, by their addresses. */
    strangers: new Map<IpAddress, string>(),
    /** MUXes whose messages are lost in both directions. ARP passes. */
    isolated: new Set<string>(),
    /** MUXes that the Managers have declared lost: they hear the others, and are not heard. */
    lost: new Set<string>(),
    /** MUXes that exchange no ARP with the others either. */
    walled: new Set<string>(),
    standingBy: new Set<string>(),
    /** MUXes that stand in without having joined. */
    unjoined: new Set<string>(),
    withoutOnMove: new Set<string>(),
    /** MUXes whose eth1 is down. */
    unplugged: new Set<string>(),
  };
  const moves: string[] = [];
  const probe = (own: string, vip: IpAddress): [IpAddress, string][] => {
    const mux = [...responders].find(
      ([name, { defended }]) =>
        name !== own && faults.walled.has(name) === faults.walled.has(own) && defended.includes(vip),
    )?.[0];
    if (mux !== undefined) remembered.set(vip, mux);
    const other = faults.strangers.get(vip) ?? mux;
    return other === undefined ? [] : [[vip, other]];
  };
  const start = (name: string): void => {
    const watched = new WatchedItems(name);
    watched.follow({ kind: "snapshot", items });
    const isHeard = (other: string): boolean =>
      other !== name && !faults.lost.has(other) && faults.isolated.has(name) === faults.isolated.has(other);
    const announcer = new NetworkAnnouncer({
      clock,
      log: silentLog,
      name,
      watched,
      uplink: "eth0",
      routes: { kind: "layer2" },
      routed: null,
      onMove: faults.withoutOnMove.has(name)
        ? null
        : {
            moved: ({ event, address, reason }) => void moves.push(`${name} ${event} ${address}: ${reason}`),
            warnings: [],
            stop: () => undefined,
          },
      openResponder(at) {
        const own = at === "eth0" ? name : `${name}/${at}`;
        return {
          answerFor: (all, defended) => void responders.set(own, { all, defended }),
          announce: (vips) => vips.forEach((vip) => remembered.set(vip, own)),
          othersWith(vips) {
            const answers = new Map(vips.flatMap((vip) => probe(own, vip)));
            return new Promise((resolve) => void clock.setTimer(PROBE_MS, () => resolve(answers)));
          },
          close: () => undefined,
        };
      },
      peers: () =>
        [...said.values()].flatMap(({ atMs, ...peer }) =>
          isHeard(peer.name) && time.nowMs - atMs <= SILENCE_MS ? { ...peer, hasReplaced: faults.lost.has(name) } : [],
        ),
      peerCount: () => views.size - 1,
      cutOff: () => cutOff.get(name) ?? SERVES_ALL,
      hasJoined: () => !faults.unjoined.has(name),
      selfTest: () => true,
      io: {
        take: () => undefined,
        outlive: () => undefined,
        useInterfaces: () => undefined,
        get interfaceProblems() {
          return new Map(faults.unplugged.has(name) ? [["eth1", "eth1 has no carrier"]] : []);
        },
      },
    });
    announcer.start();
    announcers.set(name, announcer);
    views.set(name, watched);
  };
  const step = (): void => {
    for (const [name, announcer] of announcers) {
      const [{ unserved }, isAnnouncing] = [announcer, !faults.standingBy.has(name)];
      if (time.nowMs % REPORT_MS === 0 || unserved !== (said.get(name)?.unserved ?? unserved))
        said.set(name, { name, atMs: time.nowMs, isAnnouncing, unserved });
      announcer[isAnnouncing ? "announce" : "standBy"](views.get(name)!.announcedVips());
    }
    clock.setTimer(STEP_MS, step);
  };
  for (const name of names) start(name);
  step();
  return {
    ...faults,
    time,
    start,
    remembered,
    announcers,
    moves,
    cutOff,
    views,
    warnings: () => [...announcers.values()].flatMap(({ warnings }) => warnings),
    /** The MUX reaches no healthy member of exactly these VIPs, whose pools fail open. */
    cut: (name: string, ...vips: readonly IpAddress[]) =>
      void cutOff.set(name, { ...SERVES_ALL, pools: new Set(vips.map((vip) => VIPS.indexOf(vip))) }),
    kill(name: string): void {
      announcers.delete(name);
      for (const own of [name, `${name}/eth1`]) responders.delete(own);
    },
    drain(name: string): void {
      announcers.get(name)!.drain();
      announcers.delete(name);
      said.set(name, { name, atMs: time.nowMs, isAnnouncing: false, unserved: [] });
    },
    /** Names of the MUXes that answer for a VIP. */
    answering: (vip: IpAddress) => [...responders].flatMap(([name, { all }]) => (all.includes(vip) ? [name] : [])),
    share: (name: string) => announcers.get(name)?.announced.length ?? 0,
  };
}
