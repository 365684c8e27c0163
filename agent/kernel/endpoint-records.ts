/** Keys and values of the kernel's map of endpoints (`host-endpoints.h`). */
import type { Acl } from "../../lib/dataplane/acl.js";
import { HOST_BPF } from "../../lib/dataplane/kernel-layouts.js";
import { cookieOfDip } from "../../lib/dataplane/kernel-ports.js";
import type { KernelEndpoint } from "../../lib/dataplane/offloaded-flow.js";
import { readAddress, writeAddress } from "../../lib/packet/address-words.js";
import type { AddressWords } from "../../lib/packet/ipv6.js";
import { CARRIER_LINK, type Hop, LAST_WORD, NOWHERE, ROUTED, writeTranslation } from "./flow-entries.js";
import type { EndpointRecord } from "./new-connections.js";

const { endpoint_key: KEY, endpoint: ENDPOINT } = HOST_BPF.structs;

/** Values outside `KernelEndpoint` that an endpoint's map entry refers to. */
export interface EndpointRefs {
  /** Next hop to the backend, index of the interface that receives its packets, and its own address. */
  readonly hop: Hop;
  readonly from: number;
  readonly own: AddressWords;
  readonly stats: number;
  /** Index of the member's connection counter in `served.seats`, plus 1; 0: it has no connection limit. */
  readonly seats: number;
  /** Index of a carried backend's first source address in `served.sources`. */
  readonly firstSource: number;
  /** Id of each ACL in the kernel's map. */
  readonly acls: ReadonlyMap<Acl, number>;
}

/** Returns a `struct endpoint_key` with the locator. */
export function endpointKey({ locator, vip, vipPort, protocol }: KernelEndpoint): DataView {
  const key = new DataView(new ArrayBuffer(KEY.sizeof));
  writeAddress(key, KEY.at, locator);
  writeAddress(key, KEY.vip, vip);
  key.setUint16(KEY.port, vipPort);
  key.setUint16(KEY.protocol, protocol, true);
  return key;
}

/** Returns the key with two numbers in place of the locator. */
function numberedKey(endpoint: KernelEndpoint, kind: number, number: number): DataView {
  const key = endpointKey(endpoint);
  writeAddress(key, KEY.at, NOWHERE);
  key.setUint32(KEY.at + LAST_WORD - 4, kind, true);
  key.setUint32(KEY.at + LAST_WORD, number, true);
  return key;
}

/** Returns an endpoint's map entries. A carried backend has a second entry, for looking up its replies. */
export function endpointRecords(endpoint: KernelEndpoint, refs: EndpointRefs): readonly EndpointRecord[] {
  const { dipId, vip, vipPort, dip, dipPort, carried } = endpoint;
  const key = endpoint.maglev === null ? endpointKey(endpoint) : numberedKey(endpoint, 0, endpoint.backend);
  const value = new DataView(new ArrayBuffer(ENDPOINT.sizeof));
  writeAddress(value, ENDPOINT.at, readAddress(key, KEY.at));
  value.setUint32(ENDPOINT.cookie, cookieOfDip(dipId), true);
  writeTranslation(value, ENDPOINT.in, dip, dipPort === vipPort ? 0 : dipPort, refs.hop);
  writeAddress(value, ENDPOINT.own, refs.own);
  writeTranslation(value, ENDPOINT.out, vip, vipPort, ROUTED);
  value.setUint32(ENDPOINT.from, refs.from, true);
  value.setUint32(ENDPOINT.mss, endpoint.mssBytes, true);
  value.setUint32(ENDPOINT.stats, refs.stats, true);
  value.setUint32(ENDPOINT.seats, refs.seats, true);
  value.setUint16(ENDPOINT.first_source, refs.firstSource, true);
  value.setUint16(ENDPOINT.source_count, carried?.sources.length ?? 0, true);
  value.setUint32(ENDPOINT.vip_acl, refs.acls.get(endpoint.vipAcl)!, true);
  value.setUint32(ENDPOINT.backend_acl, refs.acls.get(endpoint.backendAcl)!, true);
  value.setUint32(ENDPOINT.region_acl, refs.acls.get(endpoint.regionAcl)!, true);
  value.setUint8(ENDPOINT.redispatches, Number(endpoint.redispatches));
  value.setUint8(ENDPOINT.is_fenced, Number(endpoint.isFenced));
  value.setUint8(ENDPOINT.shares_port, Number(endpoint.sharesPort));
  value.setUint8(ENDPOINT.shares_vip, Number(endpoint.sharesVip));
  const second = carried === undefined ? [] : [numberedKey(endpoint, CARRIER_LINK, cookieOfDip(dipId))];
  return [key, ...second].map((each) => ({ key: each, value, endpoint }));
}

/** Returns each endpoint's index in `endpoint_stats`: its own, or that of the first endpoint of its port range. */
export function statsIndexes(endpoints: readonly KernelEndpoint[]): readonly number[] {
  const refs = new Map<string, number>();
  return endpoints.map(({ vipId, dipId, protocol, range }, at) => {
    if (range === undefined) return at;
    return refs.getOrInsert(`${vipId} ${dipId} ${protocol} ${range.start}`, at);
  });
}

/** Content of `served.sources`. Backends behind one NIC share a list. */
export class SourceLists {
  readonly all: AddressWords[] = [];
  readonly #refs = new Map<string, number>();

  /** Adds the list unless it is present. Returns the index of its first address in `all`; null: there is no room. */
  indexOf(list: readonly AddressWords[]): number | null {
    const name = list.join();
    if (!this.#refs.has(name) && this.all.length + list.length <= HOST_BPF.lengths.served.sources)
      this.#refs.set(name, this.all.push(...list) - list.length);
    return this.#refs.get(name) ?? null;
  }
}
