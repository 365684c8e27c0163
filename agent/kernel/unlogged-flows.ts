/**
 * Finds the open connections in `pending_flows` that the log does not show (`pending-flows.h`): their handshakes had no
 * room in it, or a former process has read them and has crashed before it offloaded them. Of the latter only carried
 * connections are needed, because their backends' packets do not name the client.
 */
import { HOST_BPF } from "../../lib/dataplane/kernel-layouts.js";
import { dipOfCookie } from "../../lib/dataplane/kernel-ports.js";
import type { UnloggedFlow } from "../../lib/dataplane/offloaded-flow.js";
import { inWords } from "../../lib/dataplane/struct-layout.js";
import { BpfMap } from "../../lib/linux/bpf/bpf.js";
import { readAddress } from "../../lib/packet/address-words.js";
import { PROTOCOL_TCP } from "../../lib/packet/ipv4.js";
import { readMap } from "./bpf-batch.js";
import { CARRIER_LINK, LAST_WORD } from "./flow-entries.js";
import { sharedWords } from "./host-programs.js";
import { idleMs } from "./seen-clock.js";

const { flow_key: KEY, pending_flow: PENDING, endpoint_key: ENDPOINT, tcp_state: TCP_STATE } = HOST_BPF.structs;
const GAPS = inWords(HOST_BPF.structs.overflow_state);
const { UNLOGGED, HALF_OPEN, LOGGED } = HOST_BPF.enums.stage;
/** Value of `pending_flow.closed` after the client's FIN. The backend may still answer. */
const CLIENT_CLOSED = 1;
/** Time in ms before `log_state.alive` in which a flow is still pending, as in `is_recent`. */
const PENDING_MS = 1_050;

export class UnloggedFlows {
  readonly #pending: BpfMap;
  readonly #value = new DataView(new ArrayBuffer(PENDING.sizeof));
  readonly #gaps: Int32Array;
  /** Last `log_state.alive` of a former process. 0: there was none, or its connections were taken. */
  #formerAlive: number;

  /** `maps`: descriptors of `SHARED_MAPS`. */
  constructor(maps: ReadonlyMap<string, number>) {
    this.#pending = new BpfMap(maps.get("pending_flows")!); // all are there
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
    readMap(this.#pending.fd, HOST_BPF.maps.pending_flows, (key, value) => {
      const number = value.getInt32(PENDING.number, true);
      const isClaimed = number !== 0 && ((number - before) | 0) > 0 && ((last - number) | 0) >= 0;
      const isOpen = value.getUint8(PENDING.closed) === 0;
      if (!(isClaimed && isOpen) && !(isCarried(key) && formerAlive !== 0 && wasPending(value, formerAlive))) return;
      flows.push(flowOf(key, value, value.getUint32(PENDING.stage, true) === HALF_OPEN));
    });
    return flows;
  }

  /** See `KernelFlows.findUnlogged`. A handshake counts even if closed, because any refusal closes it. */
  find(key: DataView, ack?: number): UnloggedFlow | null {
    const value = this.#value;
    const stage = this.#pending.get(key, value) && value.getUint32(PENDING.stage, true);
    // With `maxConnections`, the kernel sets LOGGED when it passes the ACK of an unlogged handshake to the agent.
    if (stage !== UNLOGGED && stage !== HALF_OPEN && (stage !== LOGGED || ack === undefined)) return null;
    const isHalfOpen = value.getInt32(PENDING.number, true) === 0;
    if (stage === HALF_OPEN && !isHalfOpen) return null; // a logged SYN has inherited an older connection's state
    const isLive = isHalfOpen ? value.getUint8(PENDING.is_answered) !== 0 : value.getUint8(PENDING.closed) === 0;
    const flow = isLive ? flowOf(key, value, isHalfOpen) : null;
    return ack === undefined || flow?.nextOfBackend === ack ? flow : null;
  }
}

const isCarried = (key: DataView): boolean => key.getUint32(KEY.at + LAST_WORD, true) === CARRIER_LINK;

function flowOf(key: DataView, value: DataView, isHalfOpen: boolean): UnloggedFlow {
  const [seen, port] = [readAddress(key, KEY.destination), key.getUint16(KEY.destination_port)];
  return {
    dipId: dipOfCookie(value.getUint32(PENDING.cookie, true)),
    dip: readAddress(key, KEY.source),
    dipPort: key.getUint16(KEY.source_port),
    remote: isCarried(key) ? readAddress(value, PENDING.endpoint + ENDPOINT.at) : seen,
    remotePort: value.getUint16(PENDING.client_port),
    remotePortInside: port,
    source: isCarried(key) ? { address: seen, port, index: 0 } : undefined,
    vip: readAddress(value, PENDING.endpoint + ENDPOINT.vip),
    vipPort: value.getUint16(PENDING.endpoint + ENDPOINT.port),
    isHalfOpen,
    nextOfRemote: value.getInt32(PENDING.tcp_state + TCP_STATE.next, true),
    nextOfBackend: value.getInt32(PENDING.tcp_state + TCP_STATE.next + 4, true),
  };
}

/** True for a `struct pending_flow` of an answered connection that may not have been offloaded at `alive`. */
const wasPending = (value: DataView, alive: number): boolean =>
  value.getUint16(PENDING.endpoint + ENDPOINT.protocol, true) === PROTOCOL_TCP &&
  (value.getUint32(PENDING.stage, true) === LOGGED ||
    (value.getUint32(PENDING.stage, true) === HALF_OPEN && value.getUint8(PENDING.is_answered) !== 0)) &&
  value.getUint8(PENDING.closed) <= CLIENT_CLOSED &&
  idleMs(alive, value.getUint32(PENDING.begun, true)) <= PENDING_MS;
