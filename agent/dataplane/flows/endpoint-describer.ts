/** Describes an endpoint to the kernel, so that it decides on a first packet as `from-wire.ts` does. */
import { type Acl, OPEN } from "../../../lib/dataplane/acl.js";
import { hasManyPorts, type HostEndpointItem, regionGroup } from "../../../lib/dataplane/host-items.js";
import type { KernelEndpoint } from "../../../lib/dataplane/offloaded-flow.js";
import { NOT_FOUND } from "../../../lib/dataplane/word-index.js";
import { memberName, termsOf } from "../dispatch/services.js";
import { isIpv6Number } from "../tables/addresses.js";
import { AclCompiler } from "../tables/acl-compiler.js";
import type { HostTables } from "../tables/tables.js";
import { tunnelMss } from "../tunnel-mss.js";
import { KernelMaglev, backendNumber } from "../offload/kernel-maglev.js";

const recordOf = ({ endpoints, addresses }: HostTables, { vip, protocol, port, dipId }: HostEndpointItem): number =>
  endpoints.find(addresses.find(vip), protocol, port, dipId);

export function takesFlows(tables: HostTables, item: HostEndpointItem): boolean {
  const { endpoints, address } = tables;
  const slot = tables.findDip(item.dipId);
  const record = recordOf(tables, item);
  return (
    slot !== NOT_FOUND &&
    !endpoints.isEnded(record) &&
    isIpv6Number(endpoints.vip(record)) === isIpv6Number(address[slot]!) // a slot in use
  );
}

/** Returns the source addresses for a carrier DIP, as numbers. */
export type SourcesOf = (slot: number) => readonly number[];

/** Describes endpoints for which `takesFlows` is true. An instance is valid until the tables change. */
export class EndpointDescriber {
  readonly #tables: HostTables;
  readonly #fabricMtuBytes: number;
  readonly #acls: AclCompiler;
  readonly #maglev: KernelMaglev;
  readonly #sourcesOf: SourcesOf;

  constructor(tables: HostTables, fabricMtuBytes: number, sourcesOf: SourcesOf) {
    this.#sourcesOf = sourcesOf;
    this.#tables = tables;
    this.#fabricMtuBytes = fabricMtuBytes;
    this.#acls = new AclCompiler(tables.security);
    this.#maglev = new KernelMaglev(tables);
  }

  /** Returns the ports at which the verdict of a security group may change. */
  edgesOf({ groups = [], dipId }: HostEndpointItem): readonly number[] {
    const ofBackend = this.#tables.groupsOf(this.#tables.findDip(dipId));
    return [...this.#acls.edgesOf(groups), ...this.#acls.edgesOf(ofBackend)];
  }

  /** True if another endpoint at the same locator has precedence over the port range `item` at this port. */
  isHidden(item: HostEndpointItem, port: number): boolean {
    const tables = this.#tables;
    const { dipId, protocol } = item;
    const record = recordOf(tables, item);
    const vip = tables.endpoints.vip(record);
    if (item.port !== 0) return tables.endpoints.find(vip, protocol, port, dipId) !== record;
    const slot = tables.findDip(dipId);
    return tables.endpoints
      .dipsAt(vip, protocol, port)
      .some((other) => tables.locators.isSame(slot, tables.findDip(other)));
  }

  /** Describes one port of the endpoint. Null: its flows need the pipeline. */
  of(item: HostEndpointItem, port: number): KernelEndpoint | null {
    const tables = this.#tables;
    const { endpoints, addresses } = tables;
    const { dipId, vipId, protocol, groups = [] } = item;
    const slot = tables.findDip(dipId);
    const record = recordOf(tables, item);
    const vip = endpoints.vip(record);
    const isIpv6 = isIpv6Number(vip);
    const isFloating = endpoints.isFloating(record);
    const dipPort = endpoints.dipPortFor(record, port);
    const isFenced = item.poolId !== undefined && tables.gates.isFenced(item.poolId, dipId);
    if (isFenced && hasManyPorts(item)) return null; // a lease names one port
    const maglev = this.#maglev.of(item.port === 0 ? item : { ...item, port }, slot);
    if (item.sendFirst && maglev !== "alone") return null; // the kernel cannot tell which backend sent first
    // The same security checks as in `refusalOf`.
    const vipAcl = this.#acls.compile(groups, { isIpv6, protocol, port, through: [] });
    const service = { isIpv6, protocol, port: dipPort, through: groups };
    const backendAcl = this.#acls.compile(tables.groupsOf(slot), service);
    const regionAcl = item.regionOnly === true ? this.#regionAcl(item, isIpv6) : OPEN;
    if (maglev === "unknown" || vipAcl === null || backendAcl === null || regionAcl === null) return null;
    const isCarried = tables.carriers.has(slot);
    const sources = this.#sourcesOf(slot).map((source) => addresses.wordsOf(source));
    if (isCarried && sources.length === 0) return null;
    const terms = termsOf(tables, item);
    const isOnly =
      endpoints.findOnlyByDipPort(dipId, protocol, dipPort) === record &&
      (item.port === 0 || !endpoints.leadsTo(dipId, protocol, 0));
    return {
      dipId,
      vipId,
      protocol,
      locator: addresses.wordsOf(tables.locator(slot)),
      vip: addresses.wordsOf(vip),
      vipPort: port,
      dip: addresses.wordsOf(isFloating ? vip : tables.address[slot]!), // a slot in use
      dipPort,
      mssBytes: tunnelMss(this.#fabricMtuBytes, tables.hasIpv6Locator(slot), isIpv6 ? 6 : 4),
      vipAcl,
      backendAcl,
      regionAcl,
      maglev: maglev === "alone" ? null : maglev,
      backend: backendNumber(slot),
      redispatches: terms?.redispatches === true,
      limitedAs: terms !== null && terms.maxConnections !== Infinity ? memberName(terms.poolId, dipId) : null,
      isFenced,
      sharesPort: !isOnly && !isFloating && !isCarried,
      sharesVip: item.port === 0 && tables.locators.sharers(slot).some((each) => this.#leavesBy(each, vip)),
      ...(isCarried && { carried: { sources, dropsHairpin: endpoints.dropsHairpin(record) } }),
    };
  }

  #leavesBy(slot: number, vip: number): boolean {
    return this.#tables.leavesBy(this.#tables.dipId(slot), vip);
  }

  /** ACL that admits the clients of this region, as `HostTables.isOtherRegion` defines them. */
  #regionAcl({ dipId, protocol }: HostEndpointItem, isIpv6: boolean): Acl | null {
    const { security, internal } = this.#tables;
    const tenant = this.#tables.dipItem(dipId)?.tenant ?? "";
    if (!security.knows(regionGroup(tenant))) return OPEN;
    const region = this.#acls.compile([regionGroup(tenant)], { isIpv6, protocol, port: 0, through: [] });
    return region && this.#acls.widen(region, internal.prefixesOf(tenant, isIpv6));
  }
}
