/**
 * Programs of a Host Agent at its interfaces (`host.bpf.c`), and the maps that they share. The programs keep the maps
 * open. Both therefore stay when this process ends, however it ends, and the next process uses them. Nothing is pinned.
 */
import type { IpAddress } from "../../core/brands.js";
import { addressWords } from "../../packet/address-words.js";
import type { AddressWords } from "../../packet/ipv6.js";
import { type BpfMap, BpfObject, programFile } from "./bpf.js";
import { readMap } from "./bpf-batch.js";
import { interfaceIndex, interfaceNames } from "../network/interfaces.js";
import { HOOK_KINDS, type HookKind, hookKind, type PlaceAtHook, TcHook } from "./tc-hook.js";
import { kernelFeatures } from "./features.js";

/**
 * Kind of an interface by what it leads to: the router ("wire"), one machine ("cable"), or a bridge with machines and
 * others behind it.
 */
export type Side = "wire" | "cable" | "bridge";
export const SIDES: readonly Side[] = ["wire", "cable", "bridge"];
const programName = (side: Side): string => `ananta_${side}`;

// Flags of an address, as in host.h.
export const LOCATOR = 1;
export const SERVER = 2;
export const GATEWAY = 4;
export const MACHINE = 8;

const SHARED_MAPS = ["flows", "records", "addresses", "muxes"] as const;
/** Maps of connections.h. Programs of older agents lack them. */
const CONNECTION_MAPS = ["endpoints", "connections", "log_state", "log_packets"] as const;
const MAPS: ReadonlySet<string> = new Set([...SHARED_MAPS, ...CONNECTION_MAPS]);

const BPF_F_IPV6 = 1 << 7;
const OBJECT = programFile("host.bpf.o");

export class HostPrograms {
  /** Descriptors of the shared maps by name, for other objects that read them. */
  readonly maps: ReadonlyMap<string, number>;
  /** Descriptors of the maps for new connections by name. */
  readonly connectionMaps: ReadonlyMap<string, number>;
  /** True if the maps come from an earlier agent. */
  readonly tookOver: boolean;
  readonly #addresses: BpfMap;
  readonly #hooks: HookKind;
  /** Stays open, because `maps` has its descriptors. */
  readonly #first: BpfObject;
  #object: BpfObject;

  /** `uplink`: index of the interface at which an earlier agent may have left its programs. */
  constructor(uplink: number, hooks: HookKind = hookKind()) {
    this.#hooks = hooks;
    const before = ingressHooks(uplink).flatMap((hook) => [...hook.mapsOf(programName("wire"))]);
    const shared = new Map(before.filter(([name]) => MAPS.has(name)));
    this.tookOver = SHARED_MAPS.every((name) => shared.has(name));
    this.#first = loadHostObject(this.tookOver ? shared : new Map());
    this.#object = this.#first;
    this.maps = mapsOf(this.#first, SHARED_MAPS);
    this.connectionMaps = mapsOf(this.#first, CONNECTION_MAPS);
    this.#addresses = this.#object.map("addresses");
  }

  /** Descriptor of the program that selects the agent's packets for a packet socket at such an interface. */
  filter(side: Side): number {
    return this.#object.program(`hears_${side}`);
  }

  /**
   * Attaches the program to an interface. The kernel then translates known flows there, and drops its own copies of
   * packets that only the agent handles.
   */
  attach(interfaceIndex: number, side: Side): void {
    const own = new TcHook(interfaceIndex, "ingress", this.#hooks);
    own.attach(this.#object.program(programName(side)), programName(side));
    for (const hook of ingressHooks(interfaceIndex))
      for (const other of SIDES) if (other !== side || hook.kind !== own.kind) hook.detach(programName(other));
  }

  detach(interfaceIndex: number): void {
    for (const hook of ingressHooks(interfaceIndex)) for (const side of SIDES) hook.detach(programName(side));
  }

  placeOf(interfaceIndex: number, side: Side): PlaceAtHook {
    return new TcHook(interfaceIndex, "ingress", this.#hooks).placeOf(programName(side));
  }

  /** Loads new programs with the same maps, because an attached program cannot be moved in front of others. */
  reload(): void {
    const before = this.#object;
    this.#object = loadHostObject(new Map([...this.maps, ...this.connectionMaps]));
    if (before !== this.#first) before.close();
  }

  /**
   * Replaces the set of known addresses. `flags`: the flags of host.h. Packets of all other addresses are not touched.
   */
  setAddresses(flags: ReadonlyMap<IpAddress, number>): void {
    const wanted = new Map(
      [...flags].map(([address, value]) => {
        const key = addressKey(addressWords(address)!); // the caller passes valid addresses
        return [nameOfKey(key), { key, value }];
      }),
    );
    for (const { key, value } of wanted.values()) this.#addresses.set(key, Uint32Array.of(value));
    const gone: DataView[] = [];
    readMap(this.#addresses.fd, { keyBytes: 16, valueBytes: 4 }, (key) => {
      if (!wanted.has(nameOfKey(key))) gone.push(copyOf(key));
    });
    for (const key of gone) this.#addresses.delete(key);
  }
}

/** Descriptors of an object's maps by name. */
const mapsOf = (object: BpfObject, names: readonly string[]): ReadonlyMap<string, number> =>
  new Map(names.map((name) => [name, object.map(name).fd]));

/** Value of the programs' constant `ipv6_flag`. */
export const ipv6Flag = (): number => (kernelFeatures().hasIpv6ChecksumFlag ? BPF_F_IPV6 : 0);

export function loadHostObject(shared: ReadonlyMap<string, number> = new Map()): BpfObject {
  return new BpfObject(OBJECT, Uint32Array.of(ipv6Flag(), 0), shared);
}

/** Key of an address in the maps, in network order. */
export function addressKey(words: AddressWords): DataView {
  const key = new DataView(new ArrayBuffer(16));
  writeAddress(key, 0, words);
  return key;
}

export function writeAddress(to: DataView, at: number, words: AddressWords): void {
  for (let word = 0; word < 4; word++) to.setInt32(at + word * 4, words[word]!);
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
export function removeHostPrograms(isMeant: (interfaceName: string) => boolean): readonly string[] {
  return interfaceNames().filter((name) => {
    const hooks = isMeant(name) ? ingressHooks(interfaceIndex(name)) : [];
    return hooks.flatMap((hook) => SIDES.filter((side) => hook.detach(programName(side)))).length > 0;
  });
}

const ingressHooks = (index: number): readonly TcHook[] => HOOK_KINDS.map((kind) => new TcHook(index, "ingress", kind));
