/** VIPs by which the flows of each DIP may leave the site. */
import type { VipId } from "../../../lib/core/brands.js";
import type { HostOutboundItem } from "../../../lib/dataplane/host-items.js";
import type { Addresses } from "./addresses.js";

export interface OutboundVip {
  readonly vipId: VipId;
  readonly vip: number;
  /** All flows of a DIP leave by the same VIP. */
  readonly isPaired: boolean;
  /** Idle times in ms; undefined: default of the data plane. */
  readonly tcpIdleMs: number | undefined;
  readonly udpIdleMs: number | undefined;
  readonly resetsWhenIdle: boolean;
  /** Datagrams of one port of the machine leave from one port of the VIP, whatever their destination. */
  readonly mapsEndpointIndependently: boolean;
  /** Time in s that a first packet waits for a port; undefined: default of the data plane. */
  readonly holdSeconds: number | undefined;
  /** The machine gets an error for a first packet that got no port in time. */
  readonly answersExhaustion: boolean;
}

/** RFC 4787 REQ-5: a NAT keeps a UDP mapping for at least two minutes. Shorter settings count as this. */
const UDP_IDLE_MIN_MS = 120_000;

const NO_VIPS: readonly OutboundVip[] = [];

export class OutboundVips {
  readonly #addresses: Addresses;
  readonly #ofDip = new Map<number, readonly OutboundVip[]>();

  constructor(addresses: Addresses) {
    this.#addresses = addresses;
  }

  /** VIPs of the DIP, ascending by id. */
  of(dipId: number): readonly OutboundVip[] {
    return this.#ofDip.get(dipId) ?? NO_VIPS;
  }

  put(item: HostOutboundItem): void {
    const added = outboundVip(item, this.#addresses.take(item.vip));
    const vips = [...this.of(item.dipId), added].sort((a, b) => a.vipId - b.vipId);
    this.#ofDip.set(item.dipId, vips);
  }

  remove({ dipId, vipId, vip }: HostOutboundItem): void {
    const rest = this.of(dipId).filter((other) => other.vipId !== vipId);
    this.#addresses.release(this.#addresses.find(vip));
    if (rest.length === 0) this.#ofDip.delete(dipId);
    else this.#ofDip.set(dipId, rest);
  }
}

function outboundVip(item: HostOutboundItem, vip: number): OutboundVip {
  const {
    vipId,
    selection,
    tcpIdleSeconds: tcp,
    udpIdleSeconds: udp,
    idleReset,
    onExhaustion,
    udpMapping,
    queueSeconds,
  } = item;
  return {
    vipId,
    vip,
    isPaired: selection === "paired",
    tcpIdleMs: tcp === undefined ? undefined : tcp * 1_000,
    udpIdleMs: udp === undefined ? undefined : Math.max(UDP_IDLE_MIN_MS, udp * 1_000),
    resetsWhenIdle: idleReset !== false,
    mapsEndpointIndependently: udpMapping === "endpointIndependent",
    holdSeconds: queueSeconds,
    answersExhaustion: onExhaustion !== "drop",
  };
}
