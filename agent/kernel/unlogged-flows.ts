/**
 * Finds the open connections in `pending_flows` that the log does not show (`pending-flows.h`): their handshakes had no
 * room in it, or a former process has read them and has crashed before it offloaded them. Of the latter only carried
 * connections are needed, because their backends' packets do not name the client.
 */
import { HOST_BPF } from "../../lib/dataplane/kernel-layouts.js";
import { dipOfCookie } from "../../lib/dataplane/kernel-ports.js";
import type { UnloggedFlow } from "../../lib/dataplane/offloaded-flow.js";
import { inWords } from "../../lib/dataplane/struct-layout.js";
import { PROTOCOL_TCP } from "../../lib/packet/ipv4.js";
import { readMap } from "./bpf-batch.js";
import { CARRIER_LINK, LAST_WORD } from "./flow-entries.js";
import { readAddress, sharedWords } from "./host-programs.js";
import { idleMs } from "./seen-clock.js";

const { flow_key: KEY, pending_flow: PENDING, endpoint_key: ENDPOINT, tcp_state: TCP_STATE } = HOST_BPF.structs;
const GAPS = inWords(HOST_BPF.structs.overflow_state);
const { HALF_OPEN, LOGGED } = HOST_BPF.enums.stage;
/** Value of `pending_flow.closed` after the client's FIN. The backend may still answer. */
const CLIENT_CLOSED = 1;
/** Time in ms before `log_state.alive` in which a flow is still pending, as in `is_recent`. */
const PENDING_MS = 1_050;

export class UnloggedFlows {
  readonly #pending: number;
  readonly #gaps: Int32Array;
  /** Last `log_state.alive` of a former process. 0: there was none, or its connections were taken. */
  #formerAlive: number;

  /** `maps`: descriptors of `SHARED_MAPS`. */
  constructor(maps: ReadonlyMap<string, number>) {
    this.#pending = maps.get("pending_flows")!; // all are there
    this.#gaps = sharedWords(maps, "overflow_state");
    this.#formerAlive = sharedWords(maps, "log_state")[inWords(HOST_BPF.structs.log_state).alive]!;
  }

  /** See `KernelFlows.takeUnlogged`. */
  take(): readonly UnloggedFlow[] | null {
    const [before, last] = [this.#gaps[GAPS.claimed]!, Atomics.load(this.#gaps, GAPS.unlogged)];
    const formerAlive = this.#formerAlive;
    if (before === last && formerAlive === 0) return null;
    this.#formerAlive = 0;
    Atomics.store(this.#gaps, GAPS.claimed, last);
    const flows: UnloggedFlow[] = [];
    readMap(this.#pending, HOST_BPF.maps.pending_flows, (key, value) => {
      const number = value.getInt32(PENDING.number, true);
      const isClaimed = number !== 0 && ((number - before) | 0) > 0 && ((last - number) | 0) >= 0;
      const isCarried = key.getUint32(KEY.at + LAST_WORD, true) === CARRIER_LINK;
      const isOpen = value.getUint8(PENDING.closed) === 0;
      if (!(isClaimed && isOpen) && !(isCarried && formerAlive !== 0 && wasPending(value, formerAlive))) return;
      const [seen, port] = [readAddress(key, KEY.destination), key.getUint16(KEY.destination_port)];
      flows.push({
        dipId: dipOfCookie(value.getUint32(PENDING.cookie, true)),
        dip: readAddress(key, KEY.source),
        dipPort: key.getUint16(KEY.source_port),
        remote: isCarried ? readAddress(value, PENDING.endpoint + ENDPOINT.at) : seen,
        remotePort: value.getUint16(PENDING.client_port),
        remotePortInside: port,
        source: isCarried ? { address: seen, port, index: 0 } : undefined,
        vip: readAddress(value, PENDING.endpoint + ENDPOINT.vip),
        vipPort: value.getUint16(PENDING.endpoint + ENDPOINT.port),
        isHalfOpen: value.getUint32(PENDING.stage, true) === HALF_OPEN,
        nextOfRemote: value.getInt32(PENDING.tcp_state + TCP_STATE.next, true),
        nextOfBackend: value.getInt32(PENDING.tcp_state + TCP_STATE.next + 4, true),
      });
    });
    return flows;
  }
}

/** True for a `struct pending_flow` of an answered connection that may not have been offloaded at `alive`. */
const wasPending = (value: DataView, alive: number): boolean =>
  value.getUint16(PENDING.endpoint + ENDPOINT.protocol, true) === PROTOCOL_TCP &&
  (value.getUint32(PENDING.stage, true) === LOGGED ||
    (value.getUint32(PENDING.stage, true) === HALF_OPEN && value.getUint8(PENDING.is_answered) !== 0)) &&
  value.getUint8(PENDING.closed) <= CLIENT_CLOSED &&
  idleMs(alive, value.getUint32(PENDING.begun, true)) <= PENDING_MS;
