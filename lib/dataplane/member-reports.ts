/**
 * Contents of a host's messages about its members (`host-message.ts`).
 *
 *     member loads   for each member: id of the pool 4, id of the DIP 4, number of open connections 4
 *     port report    id of the VIP 4, port of the rule 2, state 2, time to avoid 4, and the returned SYN if any
 */

export interface MemberLoad {
  readonly poolId: number;
  readonly dipId: number;
  readonly open: number;
}

/** Maximum number of members in one message, which then fits 1,280 bytes with all headers. */
export const MEMBER_LOADS_MAX = 96;
const LOAD_BYTES = 12;

export function writeMemberLoads(loads: readonly MemberLoad[]): DataView {
  const content = new DataView(new ArrayBuffer(loads.length * LOAD_BYTES));
  for (const [index, { poolId, dipId, open }] of loads.entries()) {
    content.setUint32(index * LOAD_BYTES, poolId);
    content.setUint32(index * LOAD_BYTES + 4, dipId);
    content.setUint32(index * LOAD_BYTES + 8, open);
  }
  return content;
}

export const readMemberLoads = (content: DataView): readonly MemberLoad[] =>
  Array.from({ length: Math.floor(content.byteLength / LOAD_BYTES) }, (_, index) => ({
    poolId: content.getUint32(index * LOAD_BYTES),
    dipId: content.getUint32(index * LOAD_BYTES + 4),
    open: content.getUint32(index * LOAD_BYTES + 8),
  }));

/**
 * States of a member's port. Their positions are their numbers in messages.
 *
 *     open         it accepts connections again
 *     restarting   it refuses them, but accepted them a few seconds ago
 *     closed       it has refused them for longer, or has never accepted any
 *     silent       it does not answer, as when its accept queue is full
 *     full         the member has reached its `maxConnections`
 */
const PORT_STATES = ["open", "restarting", "closed", "silent", "full"] as const;
export type PortState = (typeof PORT_STATES)[number];

export interface PortReport {
  readonly vipId: number;
  readonly port: number;
  readonly state: PortState;
  /** Time in ms for which the rule's new connections are to prefer other members. */
  readonly avoidMs: number;
  /** The client's SYN that the member has not accepted, as an IP packet. Only the MUX that forwarded it gets it. */
  readonly syn: Uint8Array | null;
}

const REPORT_BYTES = 12;

export function writePortReport({ vipId, port, state, avoidMs, syn }: PortReport): DataView {
  const bytes = new Uint8Array(REPORT_BYTES + (syn?.length ?? 0));
  if (syn !== null) bytes.set(syn, REPORT_BYTES);
  const content = new DataView(bytes.buffer);
  content.setUint32(0, vipId);
  content.setUint16(4, port);
  content.setUint16(6, PORT_STATES.indexOf(state));
  content.setUint32(8, avoidMs);
  return content;
}

/** Returns null if the content is no report. The SYN is a view of the same memory. */
export function readPortReport(content: DataView): PortReport | null {
  const synBytes = content.byteLength - REPORT_BYTES;
  const state = synBytes < 0 ? undefined : PORT_STATES[content.getUint16(6)];
  if (state === undefined) return null;
  const syn = synBytes === 0 ? null : new Uint8Array(content.buffer, content.byteOffset + REPORT_BYTES, synBytes);
  return { vipId: content.getUint32(0), port: content.getUint16(4), state, avoidMs: content.getUint32(8), syn };
}
