/** The reconciler of the nftables table on virtual time, with the real kernel and without the programs. */
import { spawnSync } from "node:child_process";
import { createSocket } from "node:dgram";
import { once } from "node:events";
import { afterEach, beforeAll, describe, expect, it } from "vitest";
import type { DipConfig } from "../../agent/config.js";
import type { Roster } from "../../agent/discovery/roster.js";
import { EgressReconciler, holdAtOnce } from "../../agent/io/egress-reconciler.js";
import { EGRESS_TABLE } from "../../agent/io/egress-rules.js";
import type { DipId, IpAddress, VipId } from "../../lib/core/brands.js";
import type { HostItem } from "../../lib/dataplane/host-items.js";
import { forgetConnections } from "../../agent/kernel/netfilter/conntrack.js";
import { removeTable } from "../../agent/kernel/netfilter/nft-table.js";
import type { NetworkView } from "../../lib/linux/network/network-view.js";
import { silentLog } from "../kit/silent-log.js";
import { eventually } from "../kit/until.js";
import { virtualTime } from "../kit/virtual-time.js";
import { CLIENT } from "./host-site.js";
import { enterNetwork, ip, isRoot, needsRoot } from "./namespace.js";
import { nft } from "./routed-site.js";

/** Time in ms from a change to its write, and from there to a search in the kernel's connections. */
const [SETTLE_MS, SEARCH_MS] = [5, 20];
const ALL = { destinations: ["0.0.0.0/0", "::/0"], except: [] };
const DIPS = ["10.244.1.2", "fd00:244::2", "fd00:244::3"].map((text, at): DipConfig => {
  const address = text as IpAddress;
  const backend = { identity: `uid-${at}`, mac: `02:00:00:00:00:0${at}` };
  return { tenant: "default", address, locator: address, nic: null, routed: true, ...backend };
});
const [IPV4, IPV6, OTHER_IPV6] = DIPS as [DipConfig, DipConfig, DipConfig];
const IDS = new Map(DIPS.map((dip, at) => [dip, (at + 1) as DipId]));

const isIpv6 = ({ address }: DipConfig): boolean => address.includes(":");
const viewOf = (leaving: readonly DipConfig[]): readonly HostItem[] => [
  { kind: "site", hashKey: new Uint8Array(8) },
  ...leaving.map((dip): HostItem => {
    const vip = (isIpv6(dip) ? "2001:db8:113::1" : "203.0.113.1") as IpAddress;
    return { kind: "outbound", dipId: IDS.get(dip)!, vipId: 1 as VipId, vip };
  }),
];
const rosterOf = (backends: Roster["machines"]): Roster => ({
  hold: { sources: ["10.244.0.0/16", "fd00:244::/48"], ...ALL },
  machines: backends,
});
const rules = (): string => nft(`list chain inet ${EGRESS_TABLE} leaving`);

describe.skipIf(!isRoot || spawnSync("nft", ["--version"]).error)(`the table's keeper (${needsRoot}, and nft)`, () => {
  const { time, clock } = virtualTime();
  const reconcilers: EgressReconciler[] = [];

  function keep(leaving: readonly DipConfig[], roster?: Roster): EgressReconciler {
    const network = { view: { addresses: [] } as unknown as NetworkView };
    const reconciler = new EgressReconciler({ dipIds: IDS, expectsRoster: false, network, clock, log: silentLog });
    reconcilers.push(reconciler);
    if (roster !== undefined) reconciler.setRoster(roster);
    reconciler.setItems(viewOf(leaving));
    reconciler.keep({ dips: DIPS, nics: [], uplink: 0 });
    return reconciler;
  }
  async function sendDatagram(dip: DipConfig): Promise<void> {
    const socket = createSocket(isIpv6(dip) ? "udp6" : "udp4");
    await once(socket.bind(0, dip.address), "listening");
    await new Promise((resolve) => socket.send("", 9, CLIENT[isIpv6(dip) ? "ipv6" : "ipv4"], resolve));
    socket.close();
  }
  function isTracked({ address }: DipConfig): boolean {
    let isFound = false;
    forgetConnections(address, ({ source }) => {
      isFound ||= source === address;
      return false;
    });
    return isFound;
  }

  beforeAll(() => {
    enterNetwork();
    for (const address of [...DIPS.map((dip) => dip.address), CLIENT.ipv4, CLIENT.ipv6])
      ip("addr", "add", address, "dev", "lo", "nodad");
    nft("table inet node { chain out { type filter hook output priority filter; ct state new accept; }; }");
  });
  afterEach(() => {
    for (const reconciler of reconcilers.splice(0)) reconciler.stop();
    removeTable(EGRESS_TABLE);
  });

  it("forgets the flows of VIPs that are lost right after a restart, those of IPv6 in one search", async () => {
    const earlier = keep(DIPS);
    await time.advance(SETTLE_MS);
    await eventually(() => expect(rules()).toContain("goto by_vip"));
    earlier.stop();
    for (const dip of DIPS) await sendDatagram(dip);
    const reconciler = keep(DIPS);
    await time.advance(SETTLE_MS);
    reconciler.setItems(viewOf([]));
    await time.advance(SETTLE_MS);
    await eventually(() => expect(reconciler.mayMark).toBe(false));
    expect(DIPS.map(isTracked)).toEqual([true, true, true]);
    await time.advance(2 * SEARCH_MS);
    expect(DIPS.map(isTracked)).toEqual([false, false, false]);
  });

  it("warns of backends that stay held without a VIP, listed or not", async () => {
    const roster = rosterOf({ "uid-0": { name: "held", hold: [ALL] }, "uid-2": { name: "released", hold: [] } });
    await holdAtOnce(DIPS, roster); // the reconciler finds the table as it wants it
    const reconciler = keep([], roster);
    await time.advance(29_000);
    expect(reconciler.warnings()).toEqual([]);
    await time.advance(2_000);
    expect(reconciler.warnings()).toEqual([expect.stringContaining(`of ${IPV4.address} and 1 more, `)]);
    reconciler.setItems(viewOf([IPV4]));
    await time.advance(SETTLE_MS);
    await eventually(() => expect(reconciler.warnings()[0]).toContain(`of ${IPV6.address}, `));
  });

  it("holds at once where there is no table, and leaves that of an earlier agent", async () => {
    await holdAtOnce(DIPS, rosterOf({ "uid-2": { name: "released", hold: [] } }));
    const first = rules();
    expect(first).toMatch(/ip saddr 10\.244\.0\.0\/16 .* drop/);
    expect(first).toMatch(new RegExp(`${OTHER_IPV6.mac} .* accept`));
    await holdAtOnce(DIPS, rosterOf({}));
    expect(rules()).toBe(first);
  });
});
