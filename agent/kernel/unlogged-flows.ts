/** Finds the open connections whose handshakes had no room in the log (`pending-flows.h`). */
import { HOST_BPF } from "../../lib/dataplane/kernel-layouts.js";
import { dipOfCookie } from "../../lib/dataplane/kernel-ports.js";
import type { UnloggedFlow } from "../../lib/dataplane/offloaded-flow.js";
import { inWords } from "../../lib/dataplane/struct-layout.js";
import { readMap } from "./bpf-batch.js";
import { CARRIER_LINK, LAST_WORD } from "./flow-entries.js";
import { readAddress, sharedWords } from "./host-programs.js";

const { flow_key: KEY, pending_flow: PENDING, endpoint_key: ENDPOINT, tcp_state: TCP_STATE } = HOST_BPF.structs;
const GAPS = inWords(HOST_BPF.structs.overflow_state);

export class UnloggedFlows {
  readonly #pending: number;
  readonly #gaps: Int32Array;

  /** `maps`: descriptors of `SHARED_MAPS`. */
  constructor(maps: ReadonlyMap<string, number>) {
    this.#pending = maps.get("pending_flows")!; // all are there
    this.#gaps = sharedWords(maps, "overflow_state");
  }

  /** See `KernelFlows.takeUnlogged`. */
  take(): readonly UnloggedFlow[] | null {
    const [before, last] = [this.#gaps[GAPS.claimed]!, Atomics.load(this.#gaps, GAPS.unlogged)];
    if (before === last) return null;
    Atomics.store(this.#gaps, GAPS.claimed, last);
    const flows: UnloggedFlow[] = [];
    readMap(this.#pending, HOST_BPF.maps.pending_flows, (key, value) => {
      const number = value.getInt32(PENDING.number, true);
      const isClaimed = number !== 0 && ((number - before) | 0) > 0 && ((last - number) | 0) >= 0;
      if (!isClaimed || value.getUint8(PENDING.closed) !== 0) return;
      const [seen, port] = [readAddress(key, KEY.destination), key.getUint16(KEY.destination_port)];
      const isCarried = key.getUint32(KEY.at + LAST_WORD, true) === CARRIER_LINK;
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
        nextOfRemote: value.getInt32(PENDING.tcp_state + TCP_STATE.next, true),
        nextOfBackend: value.getInt32(PENDING.tcp_state + TCP_STATE.next + 4, true),
      });
    });
    return flows;
  }
}
