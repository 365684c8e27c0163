/**
 * Keeps the indexes that the MUXes and hosts with an active stream to this replica have in force. Each report goes to
 * the leader at once. A new leader gets all of them again.
 *
 * Reports are kept by stream, so the end of an older stream does not remove what a newer one of the same MUX has
 * reported.
 */
import type { HostId, LogIndex } from "../../lib/core/brands.js";
import type { Leader } from "../leader.js";
import type { MuxReport } from "../stages/mux-pool-management.js";

/** Key of one process of a MUX. A late report of an earlier process must not count for its successor. */
export const muxKey = ({ name, bootId }: Pick<MuxReport, "name" | "bootId">): string => `${name}/${bootId}`;

/** Session of one stream, compared by identity. */
type Session = object;

export class Acknowledgements {
  /** In order of each stream's first report. */
  readonly #muxes = new Map<Session, MuxReport>();
  readonly #hosts = new Map<Session, readonly [HostId, LogIndex]>();
  readonly #leader: () => Pick<Leader, "muxReported" | "hostReported">;

  constructor(leader: () => Pick<Leader, "muxReported" | "hostReported">) {
    this.#leader = leader;
  }

  mux(session: Session, report: MuxReport): void {
    this.#muxes.set(session, report);
    this.#leader().muxReported(report);
  }

  host(session: Session, host: HostId, index: LogIndex): void {
    this.#hosts.set(session, [host, index]);
    this.#leader().hostReported(host, index);
  }

  gone(session: Session): void {
    this.#muxes.delete(session);
    this.#hosts.delete(session);
  }

  /** Report of the newest stream of each process. The newest process of a MUX is last. */
  muxes(): readonly MuxReport[] {
    return [...new Map([...this.#muxes.values()].map((report) => [muxKey(report), report])).values()];
  }

  /** Report of the newest stream of each host. */
  hosts(): readonly (readonly [HostId, LogIndex])[] {
    return [...new Map(this.#hosts.values())];
  }
}
