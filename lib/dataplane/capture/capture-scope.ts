import type { AddressWords } from "../../packet/ipv6.js";

/** Selects the packets of a capture. A packet is captured if any of these fields matches it. */
export interface CaptureScope {
  /** VIP that is the packet's source or destination, before or after translation; null: none. */
  readonly vip: AddressWords | null;
  /** DIPs whose backends send or receive the packet at a host. */
  readonly dipIds: ReadonlySet<number>;
  /** Outer destinations of packets that a MUX sends. */
  readonly locators: readonly AddressWords[];
  /** True: every packet matches. */
  readonly isAll: boolean;
}
