/**
 * Each kind of item twice: with all fields, and with the fewest. The type check fails if a kind or a field has no
 * sample. Values differ from protobuf's defaults, so that they are sent.
 */
import type { DipId, HostId, IpAddress, LogIndex, MuxId, PoolId, VipId } from "../../lib/core/brands.js";
import type { HostItem, SecurityRuleItem } from "../../lib/dataplane/host-items.js";
import type { MuxItem } from "../../lib/dataplane/mux-items.js";

type Complete<Value> = Value extends string | number | boolean | Uint8Array
  ? Value
  : { readonly [Name in keyof Value]-?: Complete<Exclude<Value[Name], undefined>> };

type FieldsOf<Item, Kind> = Omit<Extract<Item, { readonly kind: Kind }>, "kind">;

type Samples<Item extends MuxItem | HostItem> = {
  readonly [Kind in Item["kind"]]: {
    readonly all: Complete<FieldsOf<Item, Kind>>;
    readonly fewest: FieldsOf<Item, Kind>;
  };
};

const itemsOf = <Item extends MuxItem | HostItem>(samples: Samples<Item>): readonly Item[] =>
  Object.entries<{ readonly all: object; readonly fewest: object }>(samples).flatMap(([kind, { all, fewest }]) =>
    [all, fewest].map((fields) => ({ kind, ...fields }) as Item),
  );

const muxId = 1 as MuxId;
const poolId = 2 as PoolId;
const vipId = 3 as VipId;
const dipId = 7 as DipId;
const memberId = 8 as DipId;
const vip = "2001:db8::10" as IpAddress;
const address = "10.0.0.7" as IpAddress;
const locator = "10.1.0.1" as IpAddress;
const hashKey = Uint8Array.of(1, 2, 3, 4, 5, 6, 7, 8);
const key = new Uint8Array(16).fill(9);
const active = { epoch: 4, dipId, waiting: true, fenced: true } as const;
const noActive = { epoch: 0, dipId: 0 as DipId };
const dispatch = { redispatch: true, leastConnections: true, slowStartSeconds: 30 } as const;
const rules: readonly SecurityRuleItem[] = [
  { direction: "in", protocol: "udp", ports: ["53"], peer: "10.0.0.0/8", action: "allow", priority: 100 },
];

/** Samples of a kind without optional fields. */
const both = <const Fields>(fields: Fields) => ({ all: fields, fewest: fields });

const peer = { muxId, name: "mux-1", incarnation: 2 ** 40, address, bootId: "b", joinedIndex: 5 as LogIndex };

export const MUX_SAMPLES = itemsOf<MuxItem>({
  vip: {
    all: {
      vipId,
      address: vip,
      announced: true,
      weight: 2,
      tenantTag: 0xfedc_ba98,
      answers: { ping: true, poolIds: [poolId], rejects: true, security: rules, region: rules },
      placement: {
        places: [{ mux: "mux-1", layer2: true, interfaces: ["eth1"], routers: [address] }],
        communities: ["65000:1"],
        offSubnet: true,
      },
    },
    fewest: { vipId, address: vip, announced: false },
  },
  rule: {
    all: { vipId, protocol: 6, port: 80, poolId, distribution: 2, idleTimeoutMs: 900, fastpath: false, byHash: true },
    fewest: { vipId, protocol: 0, port: 0, poolId },
  },
  nat: both({ vipId, protocol: 17, port: 53, dipId }),
  pool: {
    all: {
      poolId,
      maxMembers: 16,
      members: [
        {
          dipId,
          weight: 5,
          state: 2,
          backup: true,
          verdict: "closed",
          order: "drain",
          silent: true,
          unrouted: true,
          rank: 3,
          memberId,
        },
      ],
      failoverPermille: 500,
      failOpen: true,
      resetOnProbeDown: true,
      rejects: true,
      active,
      dispatch,
      affinitySeconds: 60,
    },
    fewest: { poolId, maxMembers: 16, members: [{ dipId, weight: 0 }] },
  },
  dip: { all: { dipId, locator, hostId: 4 as HostId, tenantTag: 11 }, fewest: { dipId, locator } },
  snat: both({ vipId, protocol: 6, range: 1_290, dipId }),
  mux: { all: { ...peer, drained: true }, fewest: peer },
  site: { all: { hashKey, muxKey: key }, fewest: { hashKey } },
});

const dip = { dipId, address, locator, tenant: "blue" };
const endpoint = { vipId, vip, protocol: 17, port: 53, dipId, dipPort: 5_353 } as const;
const probe = {
  poolId,
  dipId,
  protocol: "http",
  port: 8_080,
  intervalSeconds: 5,
  timeoutSeconds: 4,
  healthyThreshold: 3,
  unhealthyThreshold: 2,
} as const;
const recall = { dipId, vipId, vip, protocol: 6, ranges: [128, 8_191] } as const;

export const HOST_SAMPLES: readonly HostItem[] = [
  ...itemsOf<HostItem>({
    dip: {
      all: { ...dip, identity: "pod/a", backendId: 9 as DipId, memberId, groups: ["blue/web"], fastpathKey: key },
      fewest: dip,
    },
    endpoint: {
      all: {
        ...endpoint,
        floating: true,
        hairpin: "drop",
        idleSeconds: 60,
        idleReset: false,
        fastpath: false,
        ended: true,
        groups: ["blue/web"],
        regionOnly: true,
        sendFirst: true,
        endPort: 60,
        poolId,
      },
      fewest: endpoint,
    },
    gate: {
      all: {
        poolId,
        dipId,
        memberId,
        active,
        onlyUp: true,
        commands: {
          promote: "up",
          demote: "down",
          coldStandby: true,
          timeoutSeconds: 20,
          port: 5_432,
          members: [{ dipId, address, port: 5_433 }],
        },
      },
      fewest: { poolId, dipId, active: noActive },
    },
    outbound: {
      all: {
        dipId,
        vipId,
        vip,
        selection: "paired",
        udpMapping: "endpointIndependent",
        tcpIdleSeconds: 1_200,
        udpIdleSeconds: 60,
        idleReset: false,
        onExhaustion: "drop",
        queueSeconds: 0,
        destinations: ["::/0"],
        except: ["fd00::/8"],
        priority: 7,
      },
      fewest: { dipId, vipId, vip },
    },
    probe: {
      all: {
        ...probe,
        path: "/",
        host: "",
        expectedStatus: ["200-299"],
        send: "00",
        expect: "01",
        sendText: "a",
        expectText: "b",
        service: "c",
        query: "d",
        queryType: "A",
        command: "e",
        login: "f",
        allPorts: true,
        served: [{ protocol: 6, port: 80, vip }],
      },
      fewest: probe,
    },
    group: { all: { group: "blue/web", rules }, fewest: { group: "blue/web", rules: [] } },
    range: both({ vipId, vip, protocol: 6, range: 1_290, dipId }),
    recall: { all: { ...recall, surplus: 2 }, fewest: recall },
    mux: {
      all: { muxId, address, addressIpv6: vip, subnets: ["10.2.0.0/24"], stopped: true },
      fewest: { muxId, address },
    },
    internal: { all: { prefix: "10.0.0.0/8", tenant: "blue" }, fewest: { prefix: "10.0.0.0/8" } },
    rule: {
      all: { poolId, vipId, vip, port: 53, distribution: 1, endPort: 60, udp: true, dispatch, affinitySeconds: 60 },
      fewest: { poolId, vipId, vip, port: 0 },
    },
    table: {
      all: { poolId, revision: 5, maxMembers: 16, members: [{ dipId, weight: 4, memberId }] },
      fewest: { poolId, revision: 0, maxMembers: 1, members: [{ dipId, weight: 1 }] },
    },
    owner: { all: { poolId, dipId, locator, down: true, maxConnections: 100 }, fewest: { poolId, dipId, locator } },
    mirror: both({
      dipId,
      target: memberId,
      targetAddress: address,
      targetLocator: locator,
      until: "2026-12-24T12:00:00Z",
      vni: 5,
      packetBytes: 128,
      packetsPerSecond: 1_000,
    }),
    "mirror-source": both({ dipId, locator }),
    site: both({ hashKey }),
  }),
  { kind: "dip", ...dip, backendId: 9 as DipId },
  { kind: "gate", poolId, dipId, active, commands: { timeoutSeconds: 0, port: 0, members: [] } },
  { kind: "rule", poolId, vipId, vip, port: 80, dispatch: {} },
];
