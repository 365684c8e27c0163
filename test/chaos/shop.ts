/**
 * [pure] The part of the configuration that edits change during a chaos run:
 *
 *     clients --> "shop":port --> pool "blue" or "green":backendPort      one backend per host in each pool
 *     clients --> "pop-up":80 --> pool "green"                            exists at times
 *     backends of "green" --> outbound by "exit-1" or "exit-2"
 */
import type { IpAddress, Port } from "../../lib/core/brands.js";
import type { ApiObject } from "../../sandbox/control/manager-api.js";
import { BACKEND_PORT, exampleObjects, type SitePlan } from "../../sandbox/site.js";

export interface Shop {
  readonly pool: "blue" | "green";
  readonly port: Port;
  readonly backendPort: Port;
  /** Weights of the blue pool's members by their hosts' order; null: not a member. */
  readonly blue: readonly (number | null)[];
  /** Security group of the VIP: clients are allowed, or nobody is. */
  readonly guard: "none" | "clients" | "nobody";
  readonly exit: "exit-1" | "exit-2";
  readonly hasPopUp: boolean;
}

export const SHOP_VIP = "203.0.113.30" as IpAddress;
export const POP_UP_VIP = "203.0.113.31" as IpAddress;
export const POP_UP = "pop-up";
export const EXIT_VIPS = { "exit-1": "203.0.113.32" as IpAddress, "exit-2": "203.0.113.33" as IpAddress };
/** Second port of the backends' identity service. */
export const OTHER_BACKEND_PORT = 8_081 as Port;
const HTTP = 80 as Port;
const TCP = 6;

export const FIRST_SHOP: Shop = {
  pool: "blue",
  port: HTTP,
  backendPort: BACKEND_PORT,
  blue: [100, 100, 100],
  guard: "none",
  exit: "exit-1",
  hasPopUp: false,
};

/** DIPs of a pool: the first backend of each host is blue, the second one green. */
export const dipsOf = (plan: SitePlan, pool: Shop["pool"]): readonly IpAddress[] =>
  plan.hosts.map(({ backends }) => backends[pool === "blue" ? 0 : 1]!.dip); // each host has two backends of IPv4

/** DIPs that get new connections to the shop. */
export const servingDips = (plan: SitePlan, { pool, blue }: Shop): readonly IpAddress[] =>
  dipsOf(plan, pool).filter((_, at) => pool === "green" || (blue[at] ?? 0) > 0);

const named = (name: string, spec: Omit<ApiObject, "metadata">): ApiObject => ({
  metadata: { tenant: "default", name },
  ...spec,
});

const guard = (name: string, peer: string): ApiObject =>
  named(name, {
    securityGroup: { rules: [{ direction: "in", protocol: "all", ports: [], peer, action: "allow", priority: 1 }] },
  });

export function shopObjects(plan: SitePlan, shop: Shop): readonly ApiObject[] {
  const blue = dipsOf(plan, "blue").flatMap((dip, at) => {
    const weight = shop.blue[at] ?? null;
    return weight === null ? [] : [{ dip, weight }];
  });
  const rule = (pool: string) => ({ name: "web", protocol: TCP, pool });
  return [
    named("blue", { backendPool: { members: blue } }),
    named("green", { backendPool: { members: dipsOf(plan, "green").map((dip) => ({ dip })) } }),
    guard("clients", "0.0.0.0/0"),
    guard("nobody", "192.0.2.255/32"),
    named("shop", {
      vip: {
        address: SHOP_VIP,
        rules: [{ ...rule(shop.pool), port: shop.port, backendPort: shop.backendPort }],
        securityGroups: shop.guard === "none" ? [] : [shop.guard],
      },
    }),
    ...Object.entries(EXIT_VIPS).map(([name, address]) =>
      named(name, {
        vip: { address, ...(name === shop.exit ? { outbound: { pools: ["green"], maxPorts: 1_024 } } : {}) },
      }),
    ),
    ...(shop.hasPopUp
      ? [
          named(POP_UP, {
            vip: { address: POP_UP_VIP, rules: [{ ...rule("green"), port: HTTP, backendPort: BACKEND_PORT }] },
          }),
        ]
      : []),
  ];
}

/** Objects of `npm start`. Only the first backend of each host leaves by their VIP: the others leave by the shop's. */
export function steadyObjects(plan: SitePlan): readonly ApiObject[] {
  const leaving = named("leaving", { backendPool: { members: dipsOf(plan, "blue").map((dip) => ({ dip })) } });
  const objects = exampleObjects(plan).map((object): ApiObject =>
    object.metadata?.name === "demo"
      ? { ...object, vip: { ...object.vip, outbound: { pools: ["leaving"], maxPorts: 1_024 } } }
      : object,
  );
  return [leaving, ...objects];
}
