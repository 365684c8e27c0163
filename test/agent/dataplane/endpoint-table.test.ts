/** Every pod uses up a DIP id, so the ids of a site become large. */
import { expect, it } from "vitest";
import { Addresses } from "../../../agent/dataplane/tables/addresses.js";
import { EndpointTable } from "../../../agent/dataplane/tables/endpoint-table.js";
import type { DipId, IpAddress, VipId } from "../../../lib/core/brands.js";

it.each([1, 2 ** 23, 2 ** 30])("DIP %d may send only from its own floating VIP", (id) => {
  const addresses = new Addresses(16, new Uint8Array(8));
  const table = new EndpointTable(16, addresses);
  const [own, next] = ["203.0.113.8", "203.0.113.9"] as IpAddress[];
  const ports = { protocol: 6, port: 80, dipPort: 80 } as const;
  const item = {
    kind: "endpoint",
    vipId: 1 as VipId,
    vip: own!,
    dipId: id as DipId,
    floating: true,
    ...ports,
  } as const;
  const floating = (): readonly boolean[] => [own!, next!].map((vip) => table.isFloatingVip(addresses.find(vip), id));
  table.put(item);
  expect(floating()).toEqual([true, false]);
  table.remove(item);
  expect(floating()).toEqual([false, false]);
});
