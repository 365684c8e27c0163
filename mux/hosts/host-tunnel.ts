/**
 * [pure] Tracks which tunnel formats reach one host. Some probes have a *twin*, a copy in the other format, and the
 * host answers each in the format in which it arrived.
 *
 * A format works from its first answer until `MISSED_MAX` of its probes in a row were lost while their twins were
 * answered. A host that answers nothing therefore keeps its formats.
 */
import { GRE_IN_UDP, IP_IN_IP, type TunnelFormat, type TunnelFormats } from "../../lib/packet/tunnel.js";

/** Lost probes that disable a format. Fewer than the five that make a host silent, so the format changes first. */
const MISSED_MAX = 3;
/** While all is well, one probe in this many has a twin: one per second. */
const TWIN_EVERY = 5;
/** Number of the newest probes for which it is known whether they had a twin. */
const REMEMBERED = 32;

export const otherFormat = (format: TunnelFormat): TunnelFormat => (format === IP_IN_IP ? GRE_IN_UDP : IP_IN_IP);

export class HostTunnel {
  /** Bit mask of the formats that work; 0: the host has never answered. */
  #working = 0;
  /** Per format: number of consecutive probes with a twin that were answered only in the other format. */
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
    if ((this.#openTwins & bit) !== 0 && !this.lacks(other)) this.#missed[other]++; // reset if the twin is answered too
    this.#openTwins &= ~bit;
    if (this.lacks(other)) this.#working = format;
  }
}
