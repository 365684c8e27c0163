/**
 * Offloaded flows in the kernel's maps, when the way to their backend changes and when a new process takes them over.
 */
import { afterAll, beforeAll, expect, it, vi } from "vitest";
import { OPEN } from "../../lib/dataplane/acl.js";
import { HOST_BPF } from "../../lib/dataplane/kernel-layouts.js";
import { RECORD_WORDS } from "../../lib/dataplane/offloaded-flow.js";
import { BpfObject } from "../../lib/linux/bpf/bpf.js";
import { readMap } from "../../agent/kernel/bpf-batch.js";
import { HOST_OBJECT, loadHostObject, mapsOf, SHARED_MAPS } from "../../agent/kernel/host-programs.js";
import { FlowMaps, type BackendInterfaces } from "../../agent/kernel/flow-maps.js";
import { NewConnections } from "../../agent/kernel/new-connections.js";
import { addressWords } from "../../lib/packet/address-words.js";
import type { AddressWords } from "../../lib/packet/ipv6.js";
import { isRoot } from "./namespace.js";

const words = (address: string): AddressWords => addressWords(address)!;
const BACKEND: BackendInterfaces = { from: 7, to: 7, address: words("10.1.0.1"), frame: null };
const FLOW = {
  protocol: 6,
  locator: words("10.1.0.1"),
  dip: words("10.1.0.1"),
  dipPort: 8_080,
  remote: words("198.51.100.7"),
  remotePort: 40_000,
  vip: words("203.0.113.10"),
  vipPort: 80,
};

let host: BpfObject;
beforeAll(() => {
  if (isRoot) host = loadHostObject();
});
afterAll(() => {
  if (isRoot) host.close();
});

const processOf = (tookOver: boolean, object = host): FlowMaps => {
  return new FlowMaps({ maps: mapsOf(object, SHARED_MAPS), tookOver });
};

const inheritedBy = (flows: FlowMaps): readonly object[] =>
  flows.inherited().map((flow) => ({ ...flow.read(), record: flow.record, version: flow.version }));

/** The first word of the next hop of packets to the backend, if they go directly to the other end of its veth. */
function peerPaths(): readonly (number | null)[] {
  const paths: (number | null)[] = [];
  readMap(host.map("flows").fd, HOST_BPF.maps.flows, (key, value) => {
    const { flow_key: KEY, flow: FLOW } = HOST_BPF.structs;
    if (key.getUint32(KEY.protocol, true) === (6 | 256))
      paths.push(value.getUint16(FLOW.has_veth_peer, true) === 1 ? value.getInt32(FLOW.next_hop) : null);
  });
  return paths;
}

it.skipIf(!isRoot)("keep their flows while only the frames to a backend change (needs root)", () => {
  const first = processOf(false);
  first.connect(1, { ...BACKEND, frame: [11, 12, 13] });
  expect(first.add(5, first.records[5 * RECORD_WORDS]!, 1, FLOW)).toBe(true);
  first.flush();
  expect(peerPaths()).toEqual([11]);

  const second = processOf(true);
  for (const [frame, path] of [
    [null, null], // its hardware address is not known yet, or a mirror must see the packets
    [[21, 12, 13], 21],
    [[31, 12, 13], 31],
  ] as const) {
    second.connect(1, { ...BACKEND, frame });
    second.flush();
    expect(peerPaths()).toEqual([path]);
    expect(inheritedBy(second)).toMatchObject([{ record: 5, version: 0, dipPort: 8_080, vipPort: 80 }]);
  }

  second.connect(1, { ...BACKEND, from: 8, to: 8 });
  second.flush();
  expect(peerPaths(), "another interface").toEqual([]);
});

it.skipIf(!isRoot)("are written also behind one that the kernel refuses, which can be tried again (needs root)", () => {
  const object = new BpfObject(HOST_OBJECT, Uint32Array.of(0, 0), new Map(), { flows: 3 });
  try {
    const flows = processOf(false, object);
    const next = processOf(true, object);
    flows.connect(1, BACKEND);
    const add = (record: number): void => {
      const version = flows.records[record * RECORD_WORDS]!;
      flows.add(record, version, 1, { ...FLOW, remotePort: 40_000 + record });
    };
    add(5);
    flows.flush();
    add(6); // one of its two entries finds no room
    flows.records[5 * RECORD_WORDS]!++;
    add(5);
    flows.flush();
    expect(inheritedBy(next)).toMatchObject([{ record: 5, version: 1, remotePort: 40_005 }]);
    expect(flows.records[6 * RECORD_WORDS], "flow 6 is not known").toBe(1);
  } finally {
    object.close();
  }
});

it.skipIf(!isRoot)("get the endpoints of all new backends at once (needs root)", () => {
  const maps = mapsOf(host, SHARED_MAPS);
  const connections = new NewConnections(maps);
  const flows = new FlowMaps({ maps, tookOver: false }, connections);
  const dipIds = [1, 2, 3];
  const endpoint = { ...FLOW, vipId: 1, mssBytes: 1_440, vipAcl: OPEN, backendAcl: OPEN, maglev: null, backend: 1 };
  flows.setEndpoints(
    dipIds.map((dipId) => ({
      ...endpoint,
      redispatches: false,
      regionAcl: OPEN,
      limitedAs: null,
      isFenced: false,
      sharesPort: false,
      sharesVip: false,
      dipId,
      vipPort: FLOW.vipPort + dipId,
    })),
  );
  const set = vi.spyOn(connections, "setEndpoints");
  for (const dipId of dipIds) flows.connect(dipId, BACKEND);
  flows.flush();
  expect(set.mock.calls.map(([records]) => records.length)).toEqual([3]);
});
