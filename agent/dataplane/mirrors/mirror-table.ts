/** Table of mirror sessions: backends of this host that are mirrored, and backends that get copies. */
import type { DipId } from "../../../lib/core/brands.js";
import type { HostMirrorItem, HostMirrorSourceItem } from "../../../lib/dataplane/host-items.js";
import { addressWords } from "../../../lib/packet/address-words.js";
import type { PacketHeader } from "../../../lib/packet/header.js";
import type { AddressWords } from "../../../lib/packet/ipv6.js";

export class MirrorTable {
  readonly #mirrored = new Map<DipId, HostMirrorItem>();
  /** Outer sources of copies, by the backend that gets them. */
  readonly #sources = new Map<DipId, readonly AddressWords[]>();

  /** Sessions of this host's backends. */
  get mirrored(): readonly HostMirrorItem[] {
    return [...this.#mirrored.values()];
  }

  /** True if a backend of this host gets copies from another host. */
  get hasTargets(): boolean {
    return this.#sources.size > 0;
  }

  put(item: HostMirrorItem | HostMirrorSourceItem): void {
    if (item.kind === "mirror") {
      this.#mirrored.set(item.dipId, item);
      return;
    }
    const words = addressWords(item.locator)!; // the decoder has checked it
    this.#sources.set(item.dipId, [...(this.#sources.get(item.dipId) ?? []), words]);
  }

  remove(item: HostMirrorItem | HostMirrorSourceItem): void {
    if (item.kind === "mirror") {
      this.#mirrored.delete(item.dipId);
      return;
    }
    const words = addressWords(item.locator)!; // as in `put`
    const left = (this.#sources.get(item.dipId) ?? []).filter(
      (other) => !other.every((word, at) => word === words[at]),
    );
    if (left.length === 0) this.#sources.delete(item.dipId);
    else this.#sources.set(item.dipId, left);
  }

  /** True if the backend gets copies from the source of this outer header. */
  isSource(dipId: number, { source0, source1, source2, source3 }: PacketHeader): boolean {
    for (const words of this.#sources.get(dipId as DipId) ?? [])
      if (words[3] === source3 && words[2] === source2 && words[1] === source1 && words[0] === source0) return true;
    return false;
  }
}
