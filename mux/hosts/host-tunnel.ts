/**
 * [pure] The formats of the tunnel that reach one host, as a MUX knows them from its probes. Some probes have a twin in
 * the other format, and the host answers each in the format in which it came.
 *
 * A format works from its first answer until `MISSED_MAX` of its probes in a row were lost while their twins were
 * answered. A host that answers nothing therefore keeps its formats.
 */
import { GRE_IN_UDP, IP_IN_IP, type TunnelFormat, type TunnelFormats } from "../../lib/packet/tunnel.js";

/** Fewer than the five lost probes that make a host silent, so that the format changes first. */
const MISSED_MAX = 3;
/** While all is well, one probe in this many has a twin: one per second. */
const TWIN_EVERY = 5;
/** Number of the newest probes for which it is known whether they had a twin. */
const REMEMBERED = 32;

export const otherFormat = (format: TunnelFormat): TunnelFormat => (format === IP_IN_IP ? GRE_IN_UDP : IP_IN_IP);

export class HostTunnel {
  /** Sum of the formats that work; 0: the host has never answered. */
  #working = 0;
  /** By format: number of answers in the other format to twins, since the last answer in this one. */
  readonly #missed = { [IP_IN_IP]: 0, [GRE_IN_UDP]: 0 };
  /** One bit for each of the newest probes, bit 0 for the last one; 1: it had a twin, and neither has been answered. */
  #openTwins = 0;

  /** Null: the host has never answered. */
  get formats(): TunnelFormats | null {
    return this.#working === 0 ? null : (this.#working as TunnelFormats);
  }

  /** True while a format has lost probes, but too few for a decision. */
  get isUndecided(): boolean {
    return Object.values(this.#missed).some((missed) => missed > 0 && missed < MISSED_MAX);
  }

  /** True if the host answers, but not in this format. */
  lacks(format: TunnelFormat): boolean {
    return this.#missed[format] >= MISSED_MAX;
  }

  wantsTwin(sequence: number): boolean {
    return this.#working === 0 || this.isUndecided || sequence % TWIN_EVERY === 0;
  }

  probed(hasTwin: boolean): void {
    this.#openTwins = (this.#openTwins << 1) | (hasTwin ? 1 : 0);
  }

  /** `age`: number of probes that were sent after the answered one. */
  answered(format: TunnelFormat, age: number): void {
    const other = otherFormat(format);
    this.#working |= format;
    this.#missed[format] = 0;
    const bit = age < REMEMBERED ? 1 << age : 0;
    if ((this.#openTwins & bit) !== 0 && !this.lacks(other)) this.#missed[other]++; // until its own answer comes
    this.#openTwins &= ~bit;
    if (this.lacks(other)) this.#working = format;
  }
}
