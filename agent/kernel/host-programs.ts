/**
 * Programs of a Host Agent at its interfaces (`host.bpf.c`), and the maps that they share. The programs keep the maps
 * open. Both therefore stay when this process ends, however it ends, and the next process uses them. Nothing is pinned.
 */
import type { IpAddress } from "../../lib/core/brands.js";
import { HOST_BPF } from "../../lib/dataplane/kernel-layouts.js";
import { structOf } from "../../lib/dataplane/struct-layout.js";
import { addressWords, writeAddress } from "../../lib/packet/address-words.js";
import type { AddressWords } from "../../lib/packet/ipv6.js";
import { close, mapMemory } from "../../lib/linux/system.js";
import { type BpfMap, BpfObject, programFile } from "../../lib/linux/bpf/bpf.js";
import { readMap } from "./bpf-batch.js";
import { attachedMaps, HookReconciler, type ProgramFamily, removeFamily } from "./host-hooks.js";
import { type HookKind, hookKind, type PositionAtHook, TcHook } from "../../lib/linux/bpf/tc-hook.js";
import type { TapDevice } from "../../lib/linux/ports/tap-device.js";
import { entriesFor } from "./table-share.js";
import { kernelFeatures } from "./features.js";

/**
 * Kind of an interface by what it leads to: the router ("wire"), one backend by veth or tap ("cable"), a bridge with
 * backends and other devices ("bridge"), or a bridge that leads to backends and to the router ("shared").
 */
export type Side = "wire" | "cable" | "bridge" | "shared";
export const SIDES: readonly Side[] = ["wire", "cable", "bridge", "shared"];
const SENDING = "ananta_sending";
const STEERING = "ananta_steering";
const FAMILY: ProgramFamily = {
  handle: 0xa17a,
  directions: Object.fromEntries(SIDES.map((side) => [`ananta_${side}`, "ingress"])),
};

const { address: ADDRESS, prefix: PREFIX } = HOST_BPF.structs;

/** Flags of an address, see host.h. */
export const { LOCATOR, SERVER, GATEWAY, BACKEND, ROUTED, NEIGHBOUR_SOURCE, SHARES_TUNNELS, VIP, FLOATING, CARRIED } =
  HOST_BPF.enums.address_flag;

/** Value of `skb->mark` of packets that the agent delivers to a bridge, as in common.h. */
export const DELIVERED = 0x41;

const FLOW_MAPS = ["flows", "records", "addresses", "muxes"] as const;
/** Overflow maps for offloaded flows (`offload-tables.ts`). Programs of older agents lack them. */
const FURTHER_MAPS = ["further_flows", "further_records"] as const;
/** Maps of host-routes.h. Each process has its own. */
const ROUTE_MAPS = ["routes", "source_routes", "ingress_nics", "vip_nics", "hops", "routing"] as const;
/** Maps of host-log.h and host-summaries.h. Programs of older agents lack them. */
const LOG_MAPS = ["log_state", "log_packets", "log_sequels", "log_overflow", "overflow_state"] as const;
/** Map of host-leases.h. Programs of older agents lack it. */
const LEASE_MAP = "leases";
/** Maps of host-endpoints.h, pending-flows.h and host-probes.h. Each process has its own, except for `NEWER_MAPS`. */
const PENDING_MAPS = ["vip_endpoints", "served_ports", "pending_flows", "acls", "endpoint_stats", "answers"] as const;
/** Maps of host-maglev.h. Each process has its own. */
const MAGLEV_MAPS = ["maglev_params", "slot_owners", "tagged"] as const;
/** Maps of host-outbound.h and host-snat.h. Programs of older agents lack them. */
const OUTBOUND_MAPS = ["snat_policies", "snat_acls", "snat_table"] as const;
/** Maps that other objects share. */
export const SHARED_MAPS = [
  ...FLOW_MAPS,
  ...FURTHER_MAPS,
  ...ROUTE_MAPS,
  ...LOG_MAPS,
  LEASE_MAP,
  ...PENDING_MAPS,
  ...MAGLEV_MAPS,
  ...OUTBOUND_MAPS,
] as const;
/** Maps that are taken over only from agents that have `snat_table`: older agents use other layouts. */
const NEWER_MAPS = ["pending_flows", "answers"] as const;
/** Maps that the next agent takes over. */
export const KEPT_MAPS: ReadonlySet<string> = new Set([
  ...FLOW_MAPS,
  ...FURTHER_MAPS,
  ...LOG_MAPS,
  LEASE_MAP,
  ...OUTBOUND_MAPS,
  ...NEWER_MAPS,
]);

const BPF_F_IPV6 = 1 << 7;
export const HOST_OBJECT = programFile("bpf/host.bpf.o", import.meta.url);

export class HostPrograms {
  /** Descriptors of the shared maps by name, for other objects that read them. */
  readonly maps: ReadonlyMap<string, number>;
  /** True if the maps come from an earlier agent. */
  readonly tookOver: boolean;
  readonly #addresses: BpfMap;
  readonly #hooks: HookKind;
  readonly #reconciler: HookReconciler;

  /** `uplink`: index of the interface at which an earlier agent may have left its programs. */
  constructor(uplink: number, hooks: HookKind = hookKind()) {
    this.#hooks = hooks;
    const found = attachedMaps(FAMILY, [uplink]);
    const kept = new Map([...found].filter(([name]) => KEPT_MAPS.has(name)));
    if (!found.has("snat_table")) for (const name of NEWER_MAPS) kept.delete(name);
    for (const [name, fd] of found) if (!kept.has(name)) close(fd); // the kernel frees them with the earlier programs
    this.tookOver = FLOW_MAPS.every((name) => kept.has(name));
    const object = loadHostObject(this.tookOver ? kept : new Map());
    this.maps = mapsOf(object, SHARED_MAPS);
    this.#addresses = object.map("addresses");
    const reload = (): BpfObject => loadHostObject(this.maps);
    this.#reconciler = new HookReconciler({ family: FAMILY, hooks, object, reload });
  }

  /**
   * Keeps the program attached to an interface, see `HookReconciler.keep`. It translates offloaded flows there, and
   * redirects the packets that it cannot handle to the agent.
   */
  keep(interfaceIndex: number, side: Side): PositionAtHook {
    return this.#reconciler.keep(interfaceIndex, `ananta_${side}`);
  }

  detach(interfaceIndex: number): void {
    this.#reconciler.detach(interfaceIndex);
  }

  /** Attaches two programs to a new tap device: one routes the packets that the agent writes, one selects the queue. */
  serveTap(tap: Pick<TapDevice, "index" | "steerBy">): void {
    new TcHook(tap.index, "ingress", this.#hooks).attach(this.#reconciler.program(SENDING), SENDING);
    tap.steerBy(this.#reconciler.program(STEERING));
  }

  /**
   * Replaces the map `addresses`. `flags`: see host.h. The programs ignore packets of all other addresses. Existing
   * entries with a flag of `kept` are not deleted.
   */
  setAddresses(flags: ReadonlyMap<IpAddress, number>, kept = 0): void {
    writeAddresses(this.#addresses, flags, kept);
  }
}

/** Replaces the content of the map `addresses`. */
export function writeAddresses(map: BpfMap, flags: ReadonlyMap<IpAddress, number>, kept = 0): void {
  const wanted = new Map(
    [...flags].map(([address, value]) => {
      const key = addressKey(addressWords(address)!); // the caller passes valid addresses
      return [nameOfKey(key), { key, value }];
    }),
  );
  for (const { key, value } of wanted.values()) map.set(key, Uint32Array.of(value));
  const gone: DataView[] = [];
  readMap(map.fd, HOST_BPF.maps.addresses, (key, value) => {
    if (!wanted.has(nameOfKey(key)) && (value.getUint32(0, true) & kept) === 0) gone.push(copyOf(key));
  });
  for (const key of gone) map.delete(key);
}

/** Descriptors of an object's maps by name. */
export const mapsOf = (object: BpfObject, names: readonly string[]): ReadonlyMap<string, number> =>
  new Map(names.map((name) => [name, object.map(name).fd]));

/** Maps an array that the programs share with this process into its memory. */
export const sharedWords = (maps: ReadonlyMap<string, number>, name: keyof typeof HOST_BPF.maps): Int32Array =>
  new Int32Array(mapMemory(HOST_BPF.maps[name].entries * HOST_BPF.maps[name].valueBytes, maps.get(name)).bytes);

/** Value of the programs' constant `ipv6_flag`. */
export const ipv6Flag = (): number => (kernelFeatures().hasIpv6ChecksumFlag ? BPF_F_IPV6 : 0);

export function loadHostObject(shared: ReadonlyMap<string, number> = new Map()): BpfObject {
  return new BpfObject(HOST_OBJECT, structOf(HOST_BPF.constants, { ipv6_flag: ipv6Flag() }), shared, {
    pending_flows: entriesFor(HOST_BPF.maps.pending_flows),
  });
}

/** Key of an address in the maps, in network order. */
export function addressKey(words: AddressWords): DataView {
  const key = new DataView(new ArrayBuffer(ADDRESS.sizeof));
  writeAddress(key, 0, words);
  return key;
}

/** Key of a prefix such as "10.0.0.0/8" in a trie (`struct prefix`). IPv4 prefixes lie within ::ffff:0:0/96. */
export function prefixKey(prefix: string): DataView {
  const [address = "", bits = "0"] = prefix.split("/");
  const key = new DataView(new ArrayBuffer(PREFIX.sizeof));
  key.setUint32(PREFIX.bits, Number(bits) + (address.includes(":") ? 0 : 96), true);
  writeAddress(key, PREFIX.address, addressWords(address)!); // the caller passes valid prefixes
  return key;
}

export const copyOf = (view: DataView): DataView =>
  new DataView(view.buffer.slice(view.byteOffset, view.byteOffset + view.byteLength) as ArrayBuffer);

/** Text that is equal for equal bytes, as a key of a JavaScript map. */
export const nameOfKey = (key: DataView): string =>
  Buffer.from(key.buffer, key.byteOffset, key.byteLength).toString("latin1");

/**
 * Removes all programs that agents attached at matching interfaces of this network namespace. Returns the names of
 * these interfaces.
 */
export const removeHostPrograms = (isMeant: (interfaceName: string) => boolean): readonly string[] =>
  removeFamily(FAMILY, isMeant);
