/** When a MUX begins again because the addresses of its server or its default router have changed. */
import { describe, expect, it } from "vitest";
import type { IpAddress } from "../../lib/core/brands.js";
import type { Link } from "../../lib/linux/network/netlink-messages.js";
import { NetworkView } from "../../lib/linux/network/network-view.js";
import { uplinkOf } from "../../lib/linux/network/uplink.js";
import type { MuxConfig } from "../../mux/config.js";
import type { ReplaceableMux } from "../../mux/mux.js";
import { RenewingMux } from "../../mux/renewing-mux.js";
import { configOf, muxSettings } from "../../mux/settings.js";
import { silentLog } from "../kit/silent-log.js";
import { virtualTime } from "../kit/virtual-time.js";

const LINK = { index: 2, name: "eth0", isUp: true, hasCarrier: true, mtuBytes: 1_500 } as Link;

interface Server {
  readonly addresses: readonly string[];
  readonly routers: readonly string[];
}

const FIRST: Server = { addresses: ["10.0.0.11"], routers: ["10.0.0.1"] };
const BGP = { kind: "bgp", asn: 64_513, routers: [{ asn: 64_512 }] };

function viewOf({ addresses, routers }: Server): NetworkView {
  const hops = routers.map((gateway) => ({ link: 2, gateway: gateway as IpAddress, weight: 1, isDead: false }));
  const view = new NetworkView(({ destination }) =>
    destination.includes(":") || hops.length === 0 ? null : { isLocal: false, hops, mtuBytes: null },
  );
  view.apply({ kind: "link", isGone: false, link: LINK });
  for (const each of addresses) {
    const address = { link: 2, address: each as IpAddress, prefixLength: 24, isGlobal: true, isUsable: true };
    view.apply({ kind: "address", isGone: false, address });
  }
  return view;
}

/** Starts a MUX on the first server, and returns what happens to it and its successors during the changes. */
async function story(
  changes: readonly (Partial<Server> & { readonly forMs?: number })[],
  routes: object = BGP,
): Promise<readonly string[]> {
  const { time, clock } = virtualTime();
  const events: string[] = [];
  const io = { kind: "xdp", interface: "eth0" };
  const settings = muxSettings.parse({ name: "lb", clusterId: "0".repeat(32), managers: ["m:1"], io, routes });
  let changed = (): void => undefined;
  const network = {
    view: viewOf(FIRST),
    watch: (listener: () => void) => {
      changed = listener;
      return () => undefined;
    },
  };
  const resolve = (): MuxConfig => configOf(settings, { uplink: (each) => uplinkOf(each, network.view), read: String });
  const create = ({ address, addressIpv6, routes: used }: MuxConfig): ReplaceableMux => {
    const name = [address, addressIpv6, used.kind === "bgp" ? used.routers[0]!.address : null]
      .filter(Boolean)
      .join(" ");
    const start = (): Promise<void> => Promise.resolve(void events.push(`start ${name}`));
    return { start, successor: create, abandon: () => void events.push("end") } as ReplaceableMux;
  };
  await new RenewingMux({ clock, log: silentLog }, resolve(), { first: create(resolve()), resolve, network }).start();
  for (const change of changes) {
    network.view = viewOf({ ...FIRST, ...change });
    changed();
    await time.advance(change.forMs ?? 1_000);
  }
  return events.slice(1);
}

describe("a MUX", () => {
  it("waits a moment for the IPv6 address that belongs to a new IPv4 address, and then goes on without", async () => {
    const events = await story([
      { addresses: ["10.0.0.11", "fd00::11"] },
      { addresses: ["10.0.0.21"], forMs: 300 },
      { addresses: ["10.0.0.21", "fd00::21"] },
      { addresses: ["10.0.0.31"] },
    ]);
    expect(events.slice(2)).toEqual(["end", "start 10.0.0.21 fd00::21 10.0.0.1", "end", "start 10.0.0.31 10.0.0.1"]);
  });

  it.each([
    ["an IPv6 address comes late", [{ addresses: ["10.0.0.11", "fd00::11"] }], "10.0.0.11 fd00::11 10.0.0.1"],
    ["its address is replaced", [{ addresses: [], routers: [] }, { addresses: ["10.0.0.21"] }], "10.0.0.21 10.0.0.1"],
    [
      "the route comes after the new address",
      [{ addresses: ["10.0.0.21"], routers: [] }, { addresses: ["10.0.0.21"] }],
      "10.0.0.21 10.0.0.1",
    ],
    ["the default router that is its BGP neighbour is replaced", [{ routers: ["10.0.0.2"] }], "10.0.0.11 10.0.0.2"],
  ] as const)("begins again, once, when %s", async (_, changes, identity) => {
    expect(await story([...changes, changes.at(-1)!])).toEqual(["end", `start ${identity}`]);
  });

  it.each([
    ["its address is gone for a while", [{ addresses: [], routers: [] }, {}], BGP],
    ["the interface gets a further address", [{ addresses: ["10.0.0.5", "10.0.0.11"] }], BGP],
    ["the default route gets a further router", [{ routers: ["10.0.0.2", "10.0.0.1"] }], BGP],
    ["a router without BGP is replaced", [{ routers: ["10.0.0.2"] }], { kind: "layer2" }],
    [
      "its BGP neighbour is named in the settings",
      [{ routers: ["10.0.0.2"] }],
      { ...BGP, routers: [{ address: "10.0.0.1", asn: 64_512 }] },
    ],
  ] as const)("goes on when %s", async (_, changes, routes) => {
    expect(await story(changes, routes)).toEqual([]);
  });
});
