/**
 * Gives the kernel what it needs to decide on a new outbound flow as the pipeline does (`host-outbound.h`): for each
 * backend its security groups, internal prefixes and VIPs, and for each of its VIPs a *port set* with its ranges.
 * Backends and VIPs beyond the limits of `kernel-ports.ts` stay with the pipeline.
 */
import type { DipId, VipId } from "../../../lib/core/brands.js";
import { type Acl, ACL_ENTRIES_MAX } from "../../../lib/dataplane/acl.js";
import { hasManyPorts, type HostEndpointItem } from "../../../lib/dataplane/host-items.js";
import {
  type SnatPolicy,
  GROUP_VIPS,
  type KernelPorts,
  NO_SET,
  PORT_CLASSES,
  PORT_SETS,
  VIP_GROUPS,
} from "../../../lib/dataplane/kernel-ports.js";
import { RecordTable } from "../../../lib/dataplane/record-table.js";
import { NOT_FOUND } from "../../../lib/dataplane/word-index.js";
import { PROTOCOL_TCP, PROTOCOL_UDP } from "../../../lib/packet/ipv4.js";
import { takesFlows } from "../flows/endpoint-describer.js";
import { WELL_KNOWN_PORT_MAX } from "../inbound-admission.js";
import { type Addresses, isIpv6Number } from "../tables/addresses.js";
import { AclCompiler } from "../tables/acl-compiler.js";
import type { OutboundVip } from "../tables/outbound-vips.js";
import type { HostTables } from "../tables/tables.js";
import { tunnelMss } from "../tunnel-mss.js";
import { homeOf } from "./port-demand.js";
import type { SnatPorts } from "./snat-ports.js";

const PORT_MAX = 65_535;

export interface SnatPolicyParts {
  readonly tables: HostTables;
  readonly addresses: Addresses;
  readonly ports: SnatPorts;
}

/** State outside the tables on which the SNAT policies depend. */
export interface Circumstances {
  readonly fabricMtuBytes: number;
  /** True if a datagram of a backend may be the answer in an inbound flow that the pipeline does not know. */
  readonly hasUnknownDatagrams: boolean;
  /** True if the kernel has all endpoints that accept flows. It begins no session from an endpoint's port. */
  readonly hasAllEndpoints: boolean;
}

export interface PortSetOfDip {
  readonly dipId: DipId;
  readonly vipId: VipId;
  readonly vip: number;
  readonly protocol: number;
}

export class SnatPolicies {
  /** Port sets by their index in the kernel. */
  readonly sets = new Map<number, PortSetOfDip>();
  /** Called before sets are removed. */
  onRemoval: (sets: ReadonlySet<number>) => void = () => undefined;
  readonly #kernel: KernelPorts;
  readonly #parts: SnatPolicyParts;
  /** Indexes by DIP, VIP and protocol. */
  readonly #records = new RecordTable(PORT_SETS);
  readonly #indexOf = new Uint16Array(PORT_SETS);
  /** Unused set indexes, oldest first. The log may still refer to one that was freed recently. */
  readonly #free = Array.from({ length: PORT_SETS }, (_, index) => index);
  /** Sets that `#select` has found in use. */
  #used = new Set<number>();
  /** Groups with `paired` selection, and the index of the VIP that each has been given. */
  #homes: { readonly dipId: DipId; readonly vips: readonly OutboundVip[]; readonly home: number }[] = [];
  #version = -1;
  #circumstances: Circumstances | null = null;
  #haveRangesChanged = true;

  constructor(kernel: KernelPorts, parts: SnatPolicyParts) {
    this.#kernel = kernel;
    this.#parts = parts;
  }

  /** Index of a port set, or `NO_SET`. */
  find(dipId: number, vip: number, protocol: number): number {
    const record = this.#records.find(dipId, vip, protocol);
    return record === NOT_FOUND ? NO_SET : this.#indexOf[record]!;
  }

  /** Keeps new sessions off a range at once, at least until the next `update`. Returns its set, or `NO_SET`. */
  withdraw(vip: number, protocol: number, range: number): number {
    const { ports } = this.#parts;
    const record = ports.findRange(vip, protocol, range);
    const set = record === NOT_FOUND ? NO_SET : this.find(ports.ownerOf(record), vip, protocol);
    if (set !== NO_SET) this.#kernel.withdrawRange(set, range);
    this.#haveRangesChanged = true;
    return set;
  }

  /** Passes all changes to the kernel. */
  update(circumstances: Circumstances): void {
    const { tables, ports } = this.#parts;
    const before = this.#circumstances;
    const isSame =
      this.#version === tables.outboundVersion &&
      before?.fabricMtuBytes === circumstances.fabricMtuBytes &&
      before.hasUnknownDatagrams === circumstances.hasUnknownDatagrams &&
      before.hasAllEndpoints === circumstances.hasAllEndpoints &&
      (!this.#haveRangesChanged || this.#homes.every(({ dipId, vips, home }) => homeOf(ports, dipId, vips) === home));
    if (!isSame) this.#select(circumstances);
    if (isSame && !this.#haveRangesChanged) return;
    this.#haveRangesChanged = false;
    this.#kernel.setRanges(
      new Map([...this.sets].map(([set, { dipId, vip, protocol }]) => [set, ports.usableRanges(dipId, vip, protocol)])),
    );
  }

  #select(circumstances: Circumstances): void {
    const { tables } = this.#parts;
    this.#version = tables.outboundVersion;
    this.#circumstances = circumstances;
    this.#used = new Set();
    this.#homes = [];
    const acls = new AclCompiler(tables.security, "out");
    const answering = new Set<number>();
    for (const item of circumstances.hasUnknownDatagrams ? tables.items() : [])
      if (item.kind === "endpoint" && item.protocol !== PROTOCOL_TCP && !this.#isKnownPort(item, circumstances))
        answering.add(tables.portDips.backendOf(item.dipId));
    const policies = tables.dipSlots().flatMap((slot) =>
      [PROTOCOL_TCP, PROTOCOL_UDP].flatMap((protocol) => {
        const mayAnswer = protocol === PROTOCOL_UDP && answering.has(tables.dipId(slot));
        return this.#policyOf(slot, protocol, acls, mayAnswer ? WELL_KNOWN_PORT_MAX : PORT_MAX) ?? [];
      }),
    );
    this.#kernel.setPolicies(withinLimit(policies));
    const unused = new Set([...this.sets.keys()].filter((set) => !this.#used.has(set)));
    if (unused.size > 0) this.#remove(unused);
  }

  /** True if the kernel recognizes the endpoint's replies by their source port. */
  #isKnownPort(item: HostEndpointItem, { hasAllEndpoints }: Circumstances): boolean {
    return hasAllEndpoints && !hasManyPorts(item) && takesFlows(this.#parts.tables, item);
  }

  #remove(sets: ReadonlySet<number>): void {
    this.onRemoval(sets);
    this.#kernel.removePortSets(sets);
    for (const [set, { dipId, vip, protocol }] of this.sets) {
      if (!sets.has(set)) continue;
      this.#records.remove(this.#records.find(dipId, vip, protocol));
      this.#parts.addresses.release(vip);
      this.sets.delete(set);
      this.#free.push(set);
    }
  }

  #policyOf(slot: number, protocol: number, acls: AclCompiler, remotePortMax: number): SnatPolicy | null {
    const { tables } = this.#parts;
    const dipId = tables.dipId(slot);
    const groups = tables.outboundGroups(dipId);
    if (groups.length === 0 || groups.length > VIP_GROUPS) return null;
    if (protocol === PROTOCOL_UDP && tables.endpoints.hasSendingFirst(dipId)) return null; // depends on the source port
    const isIpv6 = isIpv6Number(tables.address[slot]!); // a slot in use
    const named = tables.groupsOf(slot);
    const firstPorts = [...new Set([0, ...acls.edgesOf(named)])].filter((port) => port <= PORT_MAX);
    const classes = firstPorts
      .sort((a, b) => a - b)
      .map((port) => ({ firstPort: port, acl: acls.compile(named, { isIpv6, protocol, port, through: [] }) ?? NOBODY }))
      .filter(({ acl }, at, all) => JSON.stringify(acl) !== JSON.stringify(all[at - 1]?.acl));
    return {
      dipId,
      protocol,
      remotePortMax: Math.min(remotePortMax, (classes[PORT_CLASSES]?.firstPort ?? Infinity) - 1),
      outside: tables.internal.aclOfOthers(tables.dipItem(dipId)?.tenant ?? "", isIpv6),
      classes: classes.slice(0, PORT_CLASSES),
      groups: groups.map((vips) => ({ acl: vips[0]!.filter.acl(isIpv6), sets: this.#setsOf(slot, protocol, vips) })),
    };
  }

  /** Returns the set that each value of `firstIndexFor` leads to, as in `Outbound.start`. */
  #setsOf(slot: number, protocol: number, vips: readonly OutboundVip[]): readonly number[] {
    const { tables, ports } = this.#parts;
    const dipId = tables.dipId(slot);
    if (protocol === PROTOCOL_UDP && vips.some(({ mapsEndpointIndependently }) => mapsEndpointIndependently)) return [];
    const isIpv6 = isIpv6Number(tables.address[slot]!); // a slot in use
    const setFrom = (first: number): number => {
      const by = [...vips.slice(first), ...vips].find(({ vip }) => isIpv6Number(vip) === isIpv6);
      return by === undefined ? NO_SET : this.#setOf(slot, protocol, by);
    };
    if (!vips[0]!.isPaired) return vips.length > GROUP_VIPS ? [] : vips.map((_, first) => setFrom(first));
    const home = homeOf(ports, dipId, vips);
    this.#homes.push({ dipId, vips, home });
    return [setFrom(home)];
  }

  /** Describes a set to the kernel, and returns its index; `NO_SET`: all are in use. */
  #setOf(slot: number, protocol: number, { vip, vipId }: OutboundVip): number {
    const { tables, addresses } = this.#parts;
    const dipId = tables.dipId(slot);
    let set = this.find(dipId, vip, protocol);
    if (set === NO_SET) {
      set = this.#free.shift() ?? NO_SET;
      if (set === NO_SET) return NO_SET;
      this.#indexOf[this.#records.upsert(dipId, vip, protocol)] = set;
      addresses.keep(vip);
    }
    this.sets.set(set, { dipId, vipId, vip, protocol });
    this.#used.add(set);
    this.#kernel.setPortSet(set, {
      dipId,
      protocol,
      locator: addresses.wordsOf(tables.locator(slot)),
      dip: addresses.wordsOf(tables.address[slot]!), // a slot in use
      vip: addresses.wordsOf(vip),
      mssBytes: tunnelMss(this.#circumstances!.fabricMtuBytes, tables.hasIpv6Locator(slot), isIpv6Number(vip) ? 6 : 4),
    });
    return set;
  }
}

const NOBODY: Acl = [];

/** Returns the policies whose ACLs fit the kernel's map together. */
function withinLimit(policies: readonly SnatPolicy[]): readonly SnatPolicy[] {
  const counted = new Set<Acl>();
  let room = ACL_ENTRIES_MAX;
  return policies.filter(({ outside, classes, groups }) => {
    const added = [...new Set([outside, ...[...classes, ...groups].map(({ acl }) => acl)])].filter(
      (acl) => !counted.has(acl),
    );
    const entries = added.reduce((sum, { length }) => sum + length, 0);
    if (entries > room) return false;
    room -= entries;
    for (const acl of added) counted.add(acl);
    return true;
  });
}
