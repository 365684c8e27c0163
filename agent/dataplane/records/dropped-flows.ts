/**
 * Records of flows whose packets this host drops without a NAT entry: a security group forbids them, no port is free,
 * or their port has no endpoint. They have their own ring buffer, so that a port scan does not evict records of
 * connections.
 */
import { DROP, DROP_REASONS, type DropReason } from "../../../lib/dataplane/drop-reasons.js";
import { mixWords } from "../../../lib/dataplane/flow-hash.js";
import type { PacketHeader } from "../../../lib/packet/header.js";
import { addToDropped, isSameDropped, RECORD_WORDS, writeDropped } from "./flow-record.js";

const RECORDS = 4_096;
/** Indexes of recent records by hash, so that a repeated packet changes the record of the first one. */
const RECENT = 4_096;

/** Reasons that concern a flow, and not one malformed or misdirected packet. */
const REASONS: readonly DropReason[] = [
  "drain_ended",
  "no_endpoint",
  "not_owned_port",
  "no_snat_flow",
  "no_outbound_vip",
  "snat_hold_full",
  "snat_hold_expired",
  "nat_table_full",
  "hairpin",
  "security_group",
  "flow_conflict",
];

export class DroppedFlows {
  readonly words: Int32Array;
  readonly #isTracked = new Uint8Array(DROP_REASONS.length);
  readonly #recent = new Int32Array(RECENT).fill(-1);
  #written = 0;

  /** `isOn` false: nothing is recorded. */
  constructor(isOn: boolean) {
    this.words = new Int32Array(isOn ? RECORDS * RECORD_WORDS : 0);
    if (isOn) for (const reason of REASONS) this.#isTracked[DROP[reason]] = 1;
  }

  /** Records a dropped packet. `reason`: index in `DROP_REASONS`. `wallMs`: time in ms since 1970. */
  track(header: PacketHeader, reason: number, isFromBackend: boolean, dipId: number, wallMs: number): void {
    if (this.#isTracked[reason] === 0) return;
    const index = hashOf(header) & (RECENT - 1);
    const recent = this.#recent[index]!;
    if (recent >= 0 && isSameDropped(this.words, recent, header, reason, isFromBackend)) {
      addToDropped(this.words, recent, header, isFromBackend, wallMs);
      return;
    }
    const at = (this.#written++ % RECORDS) * RECORD_WORDS;
    writeDropped(this.words, at, header, reason, isFromBackend, dipId, wallMs);
    this.#recent[index] = at;
  }

  /** Visits the indexes of the records in `words`. */
  walk(visit: (at: number) => void): void {
    const oldest = Math.max(0, this.#written - RECORDS);
    for (let n = this.#written - 1; n >= oldest; n--) visit((n % RECORDS) * RECORD_WORDS);
  }
}

const hashOf = ({ source3, destination3, sourcePort, destinationPort, protocol }: PacketHeader): number =>
  mixWords(source3, destination3, (sourcePort << 16) | destinationPort, protocol);
