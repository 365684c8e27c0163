/** The path to each DIP's backend: the port by which the agent sends to it, and its interface in the eBPF maps. */
import { familyOf } from "../../lib/core/address.js";
import type { DipId } from "../../lib/core/brands.js";
import type { HostNetwork } from "../../lib/linux/network/host-network.js";
import type { Port } from "../../lib/linux/ports/port.js";
import { addressWords } from "../../lib/packet/address-words.js";
import type { DipConfig } from "../config.js";
import type { FlowMaps } from "../kernel/flow-maps.js";
import type { TapTarget } from "./backend-taps.js";
import type { FloatingVips } from "./floating-vips.js";
import type { ReplyPaths } from "./reply-paths.js";
import type { ServedInterfaces } from "./served-interfaces.js";

interface BackendPathParts {
  /** Name of the uplink. */
  readonly uplink: string;
  readonly network: HostNetwork;
  /** The connected backends. Only `BackendPaths` changes this map. */
  readonly dipIds: Map<DipConfig, DipId>;
  readonly interfaces: ServedInterfaces;
  readonly replyPaths: ReplyPaths;
  readonly flowMaps: FlowMaps;
  readonly floating: FloatingVips;
}

export class BackendPaths {
  readonly #parts: BackendPathParts;
  readonly #portOf = new Map<number, Port>();
  #tapped: ReadonlySet<Port> = new Set();

  constructor(parts: BackendPathParts) {
    this.#parts = parts;
  }

  portOf(dipId: number): Port | undefined {
    return this.#portOf.get(dipId);
  }

  /** Forgets a port that is closing. */
  release(port: Port): void {
    for (const [dipId, used] of this.#portOf) if (used === port) this.#portOf.delete(dipId);
  }

  connect(dip: DipConfig, dipId: DipId): void {
    // After a restore, an id may pass from one backend to another.
    this.disconnect((other, otherId) => (other === dip) !== (otherId === dipId));
    this.#parts.dipIds.set(dip, dipId);
    this.#connect(dip, dipId);
  }

  /** Connects the backends of these DIPs so that taps see their packets. Returns those behind an interface. */
  tap(dipIds: readonly DipId[]): ReadonlyMap<DipId, TapTarget> {
    const targets = new Map<DipId, TapTarget>();
    for (const [{ nic, address }, dipId] of this.#parts.dipIds) {
      const served = nic === null || !dipIds.includes(dipId) ? undefined : this.#parts.interfaces.named(nic);
      if (!served?.backends) continue;
      const { index, backends: port, side } = served;
      targets.set(dipId, { index, port, backend: side === "cable" ? null : addressWords(address) });
    }
    this.#tapped = new Set([...targets.values()].map(({ port }) => port));
    this.connectAll();
    return targets;
  }

  disconnect(isOver: (dip: DipConfig, dipId: DipId) => boolean): void {
    for (const [dip, dipId] of this.#parts.dipIds) {
      if (!isOver(dip, dipId)) continue;
      const served = dip.nic === null ? undefined : this.#parts.interfaces.named(dip.nic);
      this.#parts.flowMaps.disconnect(dipId);
      this.#portOf.delete(dipId);
      (dip.nic === null ? this.#parts.replyPaths.server : served)?.dips.delete(dipId);
      served?.backends?.setNeighbour(dipId, familyOf(dip.address) === "ipv6", null);
      this.#parts.dipIds.delete(dip);
    }
  }

  /** Gives the new programs their endpoints before they replace those of a former agent. */
  connectAhead(): void {
    this.#parts.network.refresh();
    for (const [{ nic, address }, dipId] of this.#parts.dipIds) {
      const from = this.#parts.interfaces.linkOf(nic ?? this.#parts.uplink)?.index;
      if (from === undefined) continue;
      this.#parts.flowMaps.connect(dipId, {
        from,
        to: nic === null ? 0 : from,
        address: addressWords(address)!,
        frame: null,
      });
    }
    this.#parts.flowMaps.flush();
  }

  connectAll(): void {
    for (const [dip, dipId] of this.#parts.dipIds) this.#connect(dip, dipId);
    this.#parts.flowMaps.flush();
  }

  /** Updates the path to a backend in the ports and in the eBPF maps. */
  #connect({ nic, routed = false, address: text }: DipConfig, dipId: DipId): void {
    const address = addressWords(text)!; // the settings were checked
    const { server } = this.#parts.replyPaths;
    const served = this.#parts.interfaces.named(nic ?? this.#parts.uplink);
    const port = nic === null ? (routed ? server?.routed : server?.port) : served?.backends;
    if (!port || served === undefined) return;
    const isIpv6 = familyOf(text) === "ipv6";
    if (this.#portOf.get(dipId) !== port) {
      this.#portOf.set(dipId, port);
      (nic === null ? server : served)?.dips.set(text, dipId, routed);
      if (nic !== null) served.backends?.setNeighbour(dipId, isIpv6, text);
    }
    (nic === null ? server : served)?.dips.setFloating(dipId, this.#parts.floating.of(dipId));
    const { index, side, backends } = served;
    // Redirecting straight to the veth peer would bypass a tap, which listens at the host's end.
    const isDirect =
      side === "cable" && this.#parts.network.view.linkAt(index)?.hasVethPeer === true && !this.#tapped.has(port);
    const frame = isDirect ? (backends?.addressesTo(dipId, isIpv6) ?? null) : null;
    this.#parts.flowMaps.connect(dipId, { from: index, to: nic === null ? 0 : index, address, frame });
  }
}
