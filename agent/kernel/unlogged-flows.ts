/** Finds the open connections whose handshakes had no room in the log (`young-flows.h`). */
import { HOST_BPF } from "../../lib/dataplane/kernel-layouts.js";
import { dipOfCookie } from "../../lib/dataplane/kernel-ports.js";
import type { UnloggedFlow } from "../../lib/dataplane/known-flow.js";
import { inWords } from "../../lib/dataplane/struct-layout.js";
import { readMap } from "./bpf-batch.js";
import { CARRIER_LINK, LAST_WORD } from "./flow-entries.js";
import { readAddress, sharedWords } from "./host-programs.js";

const { flow_key: KEY, young_flow: YOUNG, endpoint_key: ENDPOINT, tcp_state: TCP_STATE } = HOST_BPF.structs;
const GAPS = inWords(HOST_BPF.structs.overflow_state);

export class UnloggedFlows {
  readonly #young: number;
  readonly #gaps: Int32Array;

  /** `maps`: descriptors of `SHARED_MAPS`. */
  constructor(maps: ReadonlyMap<string, number>) {
    this.#young = maps.get("young_flows")!; // all are there
    this.#gaps = sharedWords(maps, "overflow_state");
  }

  /** See `KernelFlows.takeUnlogged`. */
  take(): readonly UnloggedFlow[] | null {
    const [before, last] = [this.#gaps[GAPS.claimed]!, Atomics.load(this.#gaps, GAPS.unlogged)];
    if (before === last) return null;
    Atomics.store(this.#gaps, GAPS.claimed, last);
    const flows: UnloggedFlow[] = [];
    readMap(this.#young, HOST_BPF.maps.young_flows, (key, value) => {
      const number = value.getInt32(YOUNG.number, true);
      const isClaimed = number !== 0 && ((number - before) | 0) > 0 && ((last - number) | 0) >= 0;
      if (!isClaimed || value.getUint8(YOUNG.closed) !== 0) return;
      const [seen, port] = [readAddress(key, KEY.destination), key.getUint16(KEY.destination_port)];
      const isCarried = key.getUint32(KEY.at + LAST_WORD, true) === CARRIER_LINK;
      flows.push({
        dipId: dipOfCookie(value.getUint32(YOUNG.cookie, true)),
        dip: readAddress(key, KEY.source),
        dipPort: key.getUint16(KEY.source_port),
        remote: isCarried ? readAddress(value, YOUNG.endpoint + ENDPOINT.at) : seen,
        remotePort: value.getUint16(YOUNG.client_port),
        remotePortInside: port,
        source: isCarried ? { address: seen, port, index: 0 } : undefined,
        vip: readAddress(value, YOUNG.endpoint + ENDPOINT.vip),
        vipPort: value.getUint16(YOUNG.endpoint + ENDPOINT.port),
        nextOfRemote: value.getInt32(YOUNG.tcp_state + TCP_STATE.next, true),
        nextOfMachine: value.getInt32(YOUNG.tcp_state + TCP_STATE.next + 4, true),
      });
    });
    return flows;
  }
}
