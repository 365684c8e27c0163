/**
 * [pure] Explains, for operators, why MUXes get no answer from a host. If the host keeps answering the Managers
 * meanwhile, its agent works, and the network drops the tunnel. No decision about traffic depends on this.
 */
import type { HostId } from "../../lib/core/brands.js";
import { BOTH_FORMATS, GRE_IN_UDP, TUNNEL_PORT } from "../../lib/packet/tunnel.js";

/** Interval in ms of liveness requests to a host that MUXes do not reach. */
const ASK_MS = 500;
/** Age in ms at which an answer of the host, or a report on it, is outdated. */
const FRESH_MS = 2_000;

/** Reports of the MUXes that get no answer from a host. */
export interface Complaint {
  readonly muxes: readonly string[];
  /** Bit mask of the tunnel formats that these MUXes have tried. */
  readonly formats: number;
  /** True if each of these MUXes gets answers to some of its probes. */
  readonly isLossy: boolean;
  /** Time in ms for which the complaint must last before it is shown. */
  readonly patienceMs: number;
}

interface Unreached {
  complaint: Complaint;
  readonly sinceMs: number;
  reportedAtMs: number;
  askedAtMs: number;
  /** Times in ms of the first and the last of a series of answers to the Managers. */
  answers: { readonly firstMs: number; readonly lastMs: number } | null;
}

export class UnreachedHosts {
  readonly #hosts = new Map<HostId, Unreached>();

  has(hostId: HostId): boolean {
    return this.#hosts.has(hostId);
  }

  clear(): void {
    this.#hosts.clear();
  }

  /** Records the MUXes' reports on a host. `complaint` is null if all MUXes reach it. */
  note(hostId: HostId, complaint: Complaint | null, nowMs: number): void {
    const known = this.#hosts.get(hostId);
    if (complaint === null) this.#hosts.delete(hostId);
    else if (known !== undefined) Object.assign(known, { complaint, reportedAtMs: nowMs });
    else this.#hosts.set(hostId, { complaint, sinceMs: nowMs, reportedAtMs: nowMs, askedAtMs: nowMs, answers: null });
  }

  answered(hostId: HostId, nowMs: number): void {
    const host = this.#hosts.get(hostId);
    if (host === undefined) return;
    const series = host.answers !== null && nowMs - host.answers.lastMs <= FRESH_MS ? host.answers : null;
    host.answers = { firstMs: series?.firstMs ?? nowMs, lastMs: nowMs };
  }

  /** Returns the hosts that are due for a liveness request, and deletes those without a recent report. */
  due(nowMs: number): readonly HostId[] {
    const due: HostId[] = [];
    for (const [hostId, host] of this.#hosts) {
      if (nowMs - host.reportedAtMs > FRESH_MS) this.#hosts.delete(hostId);
      else if (nowMs - host.askedAtMs >= ASK_MS) {
        host.askedAtMs = nowMs;
        due.push(hostId);
      }
    }
    return due;
  }

  /** Describes the host's problem without its name; "": none. `isSilent`: the host is already reported as silent. */
  textOf(hostId: HostId, isSilent: boolean, nowMs: number): string {
    const host = this.#hosts.get(hostId);
    if (host === undefined) return "";
    const { answers, complaint, sinceMs } = host;
    const { muxes, formats, isLossy, patienceMs } = complaint;
    const who = `MUX ${muxes.join(" and ")}`;
    if (answers === null || nowMs - answers.lastMs > FRESH_MS)
      return isSilent || nowMs - sinceMs < patienceMs + ASK_MS ? "" : `host does not answer ${who}`;
    // One answer proves little: an agent that has stalled answers the Managers first.
    if (answers.lastMs - answers.firstMs < patienceMs) return "";
    const what = isLossy ? "loses many packets of" : "drops";
    return `the network ${what} the tunnel between ${who} and the host, which answers the Managers; let ${tunnelText(formats)} pass both ways`;
  }
}

function tunnelText(formats: number): string {
  const [udp, ipInIp] = [`UDP port ${TUNNEL_PORT}`, "IP-in-IP (IP protocol 4, and 41 for IPv6)"];
  if (formats === BOTH_FORMATS) return `${udp} or ${ipInIp}`;
  return formats === GRE_IN_UDP ? udp : ipInIp;
}
