import type { AddressWords } from "../../packet/ipv6.js";

/** Packets are captured if one of these selects them. */
export interface CaptureScope {
  /** Source or destination, before or after translation; null: none. */
  readonly vip: AddressWords | null;
  /** Backends of a host. */
  readonly dipIds: ReadonlySet<number>;
  /** Outer destinations of packets that a MUX sends. */
  readonly locators: readonly AddressWords[];
  /** All packets. */
  readonly isAll: boolean;
}
