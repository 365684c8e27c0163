/** Backends share a locator. A host with its tc programs and one with only the pipeline choose alike among them. */
import { afterEach, beforeEach, describe, expect, it } from "vitest";
import type { DipId, IpAddress, PoolId, VipId } from "../../lib/core/brands.js";
import { createRandom } from "../../lib/core/random.js";
import type { HostItem } from "../../lib/dataplane/host-items.js";
import { PacketBatch } from "../../lib/dataplane/packet-batch.js";
import { tagOf, TO_OWNER, writeBackendTag } from "../../lib/packet/backend-tag.js";
import { AgentBench, dipItem, endpointItem, MUX, SMALL_LAYOUT, upsert, VIP } from "../agent/dataplane/agent-kit.js";
import { batchOf, encapsulate, inUdp, packetsOf, SEED, tcp, udp } from "../packet/packet-kit.js";
import { HostKernel, KernelHost, BACKEND_ITEMS } from "./kernel-host.js";
import { isRoot, needsRoot } from "./namespace.js";
import { wide, widened } from "./wide.js";

const NODE = "10.0.0.100";
/** A member on another host. */
const FAR = 99;
const FAMILIES = [
  { vipId: 1 as VipId, poolId: 1 as PoolId, vip: VIP as IpAddress, dipIds: [11, 12, 13] },
  { vipId: 2 as VipId, poolId: 2 as PoolId, vip: wide(VIP), dipIds: [21, 22, 23] },
] as const;
type Family = (typeof FAMILIES)[number];
/** An IPv6 backend has the wide form of this address. */
const narrowAddress = (dipId: number): string => `10.0.0.${dipId}`;
const PODS = FAMILIES.flatMap(({ vipId, dipIds }) =>
  dipIds.map((id) => ({
    dipId: id as DipId,
    address: vipId === 1 ? narrowAddress(id) : wide(narrowAddress(id)),
    locator: NODE,
  })),
);
const SERVICES = [
  { protocol: 6, port: 80 },
  { protocol: 6, port: 81, distribution: 1 },
  { protocol: 17, port: 80, udp: true },
  { protocol: 17, port: 81, udp: true, distribution: 2 },
  { protocol: 6, port: 250, endPort: 270, distribution: 2 },
  { protocol: 17, port: 250, endPort: 270, udp: true },
] as const;
type Service = (typeof SERVICES)[number];
const dipPortOf = (service: object, port: number): number => ("endPort" in service ? port : 8_000 + port);

function table({ poolId }: Family, revision: number, dipIds: readonly number[]): HostItem {
  const members = dipIds.map((dipId, at) => ({ dipId: dipId as DipId, weight: at + 1 }));
  return { kind: "table", poolId, revision, maxMembers: 20, members };
}

function itemsOf(family: Family): readonly HostItem[] {
  const { vipId, poolId, vip, dipIds } = family;
  const owners = [...dipIds, FAR].map((id): HostItem => {
    return { kind: "owner", poolId, dipId: id as DipId, locator: (id === FAR ? "10.0.9.9" : NODE) as IpAddress };
  });
  const services = SERVICES.flatMap(({ protocol, ...rule }): readonly HostItem[] => [
    { kind: "rule", poolId, vipId, vip, ...rule },
    ...dipIds.map((id) => ({
      ...endpointItem(rule.port, dipPortOf(rule, rule.port), id, VIP, protocol),
      ...("endPort" in rule && { endPort: rule.endPort }),
      vipId,
      vip,
    })),
  ]);
  return [table(family, 1, dipIds), ...owners, ...services];
}

const ITEMS: readonly HostItem[] = [
  ...BACKEND_ITEMS,
  ...PODS.map(({ dipId, address }) => dipItem(dipId, address, NODE)),
  ...FAMILIES.flatMap(itemsOf),
  { kind: "site", hashKey: Uint8Array.of(1, 2, 3, 4, 5, 6, 7, 200) },
];
const OPTIONS = { layout: { ...SMALL_LAYOUT, endpoints: 64, flows: 16_384 } };

describe.skipIf(!isRoot)(`kernel and pipeline of a host with a shared locator (${needsRoot})`, () => {
  const random = createRandom(SEED);
  let kernel: HostKernel;
  let host: KernelHost;
  let reference: AgentBench;
  let flows = 0;

  beforeEach(() => {
    kernel = new HostKernel(PODS);
    [host, reference] = [new KernelHost(kernel, ITEMS, OPTIONS), new AgentBench(ITEMS, OPTIONS)];
    tick();
  });
  afterEach(() => kernel.close());

  function tick(): void {
    for (const each of [host, reference]) each.elapse(20);
  }

  function change(item: HostItem): void {
    for (const each of [host, reference]) each.change(upsert(item));
  }

  /** Both ends of a new flow. Each call sends a packet through both hosts, and returns the DIP of the flow. */
  function flowTo(family: Family, service: Service) {
    const { protocol } = service;
    const port = service.port + ("endPort" in service ? flows % (service.endPort - service.port + 1) : 0);
    const client = `198.51.${random.below(200)}.${random.below(200)}:${2_000 + flows++}`;
    const packetOf = (from: string, to: string, flags: string): Uint8Array => {
      const packet = protocol === 6 ? tcp(from, to, flags) : udp(from, to);
      return family.vipId === 1 ? packet : widened(packet);
    };
    let dipId = 0;
    return {
      request(flags: string, tag = TO_OWNER): number {
        const tunnelled = encapsulate(packetOf(client, `${VIP}:${port}`, flags), MUX, NODE);
        const packet = random.below(2) === 0 ? tunnelled : inUdp(tunnelled);
        writeBackendTag(new DataView(packet.buffer, packet.byteOffset), 0, tag);
        const out = new PacketBatch({ packets: 4 });
        reference.agent.processFromWire(batchOf(packet), reference.nowMs, out);
        dipId = out.links[0]!;
        expect(host.wireTo(dipId, packet).toBackend).toEqual(packetsOf(out));
        return dipId;
      },
      answer(flags: string): void {
        const packet = packetOf(`${narrowAddress(dipId)}:${dipPortOf(service, port)}`, client, flags);
        const { toWire } = reference.fromBackendOf(dipId, packet);
        expect(toWire).toHaveLength(1);
        expect(host.fromBackendOf(dipId, packet).toWire).toEqual(toWire);
      },
    };
  }

  /** Opens 60 flows, and returns them with their DIPs. */
  const open = (family: Family, service: Service) =>
    Array.from({ length: 60 }, () => {
      const flow = flowTo(family, service);
      const dipId = flow.request("S");
      flow.answer("SA");
      expect(flow.request("A")).toBe(dipId);
      return { flow, dipId };
    });
  const dipsOf = (opened: readonly { readonly dipId: number }[]) => new Set(opened.map(({ dipId }) => dipId));

  it("send the same bytes, and the kernel takes all first packets", () => {
    for (const family of FAMILIES)
      for (const service of SERVICES) expect(dipsOf(open(family, service))).toEqual(new Set(family.dipIds));
    tick();
    expect(host.agent.pipelinePackets()).toEqual({
      processed: 0,
      tracked: reference.agent.pipelinePackets().processed,
    });
  });

  it.each([SERVICES[0], SERVICES[2]])("keep flows at their backends when the pool changes: $protocol", (service) => {
    const [family] = FAMILIES;
    const before = open(family, service);
    for (let ticks = 0; ticks < (service.protocol === 6 ? 0 : 20); ticks++) tick(); // answered datagrams become known
    change(table(family, 2, [12, 13, FAR]));
    tick();
    for (const { flow, dipId } of before) expect(flow.request("A")).toBe(dipId);
    expect(dipsOf(open(family, service)), "also for the slots of the other host").toEqual(new Set([12, 13]));
  });

  it.each(FAMILIES)("follow the backend tag on a SYN, in the kernel, if the rule dispatches: $vip", (family) => {
    const { poolId, vipId, vip, dipIds } = family;
    const reached = (named: number): Set<number> => {
      const dips = Array.from({ length: 60 }, () => {
        const flow = flowTo(family, SERVICES[0]);
        const dipId = flow.request("S", tagOf(named));
        flow.answer("SA");
        return [dipId, flow.request("A")];
      });
      return new Set(dips.flat());
    };
    expect(reached(dipIds[0])).toEqual(new Set(dipIds));
    change({ kind: "rule", poolId, vipId, vip, port: 80, dispatch: {} });
    tick();
    for (const dipId of dipIds) expect(reached(dipId)).toEqual(new Set([dipId]));
    expect(reached(FAR), "a tag that nobody has here").toEqual(new Set(dipIds));
    expect(host.agent.pipelinePackets().processed).toBe(0);
  });

  it("keep a connection that the kernel has begun by a table that the pipeline has replaced", () => {
    const [family] = FAMILIES;
    host.change(upsert(table(family, 2, [11])));
    expect(dipsOf(open(family, SERVICES[0]))).toEqual(new Set(family.dipIds));
    tick();
    const [actual, expected] = [host, reference].map(({ agent, nowMs }) => agent.findFlows({}, 100, nowMs).flows);
    expect(actual).toEqual(expected);
  });
});
