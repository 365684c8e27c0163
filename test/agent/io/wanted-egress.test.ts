/** Which connections of a routed backend with several holds go through a VIP while only some of its VIPs are there. */
import { expect, it } from "vitest";
import { isTranslated } from "../../../agent/io/egress-rules.js";
import { wantedEgress } from "../../../agent/io/wanted-egress.js";
import type { DipId, IpAddress, VipId } from "../../../lib/core/brands.js";
import type { HostItem } from "../../../lib/dataplane/host-items.js";

const address = "10.244.1.2" as IpAddress;
const POD = { tenant: "default", address, locator: address, nic: null, routed: true, identity: "pod" };
const dipId = 1 as DipId;
const [ALL, WIDE, NARROW] = ["0.0.0.0/0", "198.51.0.0/16", "198.51.100.0/24"];
/** An address of each prefix that is in no narrower one. */
const DESTINATIONS = { [ALL]: "192.0.2.1", [WIDE]: "198.51.7.1", [NARROW]: "198.51.100.1" };

/** Returns the prefixes whose destination the pod reaches. It has a hold for each, and a VIP for those of `served`. */
function reached(served: readonly string[]): readonly string[] {
  const items = served.map((prefix, at): HostItem => {
    const [vip, vipId] = [`203.0.113.${at}` as IpAddress, at as VipId];
    return { kind: "outbound", dipId, vip, vipId, ...(prefix === ALL ? {} : { destinations: [prefix] }) };
  });
  const hold = [ALL, WIDE, NARROW].map((prefix) => ({ destinations: [prefix], except: [] }));
  const roster = { hold: { sources: [], destinations: [], except: [] }, machines: { pod: { name: "pod", hold } } };
  const server = { dips: [POD], nics: [2], uplink: 2, addresses: [] };
  const { policy } = wantedEgress({ ...server, roster, items, dipIds: new Map([[POD, dipId]]) }).backends[0]!;
  return Object.entries(DESTINATIONS).flatMap(([prefix, to]) => (isTranslated(policy, to as IpAddress) ? prefix : []));
}

it.each([[[]], [[ALL]], [[WIDE]], [[NARROW]], [[ALL, WIDE]], [[ALL, NARROW]], [[ALL, WIDE, NARROW]]])(
  "a held prefix is reached through its own VIP, and not through a wider one: %j",
  (served) => {
    expect(reached(served)).toEqual(served);
  },
);
