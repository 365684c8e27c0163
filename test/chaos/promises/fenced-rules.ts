/**
 * [pure] Judges which members of a fenced pool got clients' data, by the epochs that linearizable reads have shown.
 *
 * (N1) An epoch has one member.
 * (N2) The members get data in the order of their epochs. So once the next one has got any, the former one gets none.
 * (N3) A member gets no data before its epoch has begun.
 *
 * An epoch that no read has shown may have had any member.
 */

/** Data reached another member than the data before. */
export interface Handover {
  readonly dip: string;
  readonly atMs: number;
}

export interface SeenEpoch {
  readonly epoch: number;
  readonly dip: string;
  /** Time in ms at which the read was sent. No later epoch had begun then. */
  readonly askedMs: number;
}

/** Returns the first violation; null: there is none. Both lists are in order of time. */
export function fencingViolation(handovers: readonly Handover[], reads: readonly SeenEpoch[]): string | null {
  const members = new Map<number, string>();
  for (const { epoch, dip } of reads) {
    const known = members.get(epoch) ?? dip;
    if (known !== dip) return `epoch ${epoch} has the members ${known} and ${dip}`; // (N1)
    members.set(epoch, dip);
  }
  let epoch = 0;
  for (const { dip, atMs } of handovers) {
    const former = epoch;
    // The earliest epoch that fits leaves the most room for later handovers.
    do epoch++;
    while ((members.get(epoch) ?? dip) !== dip); // (N2)
    const newest = reads.find(({ askedMs }) => askedMs >= atMs)?.epoch ?? Infinity;
    if (epoch > newest)
      return `${dip} got data at ${Math.round(atMs)} ms, and has no epoch after ${former} and up to ${newest}`; // (N3)
  }
  return null;
}
