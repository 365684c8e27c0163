/** The kernel has an entry for each port of a range. The agent keeps and compares only the first one. */
import { HOST_BPF } from "../../lib/dataplane/kernel-layouts.js";
import { copyOf, nameOfKey } from "./host-programs.js";

const { port: PORT } = HOST_BPF.structs.endpoint_key;

/** A `struct endpoint_key`, and the number of ports from its own on. */
export interface EndpointKeys {
  readonly key: DataView;
  readonly portCount: number;
}

export const nameOfKeys = ({ key, portCount }: EndpointKeys): string => `${nameOfKey(key)}${portCount}`;

/** Calls `visit` with the key of each port, which is valid during the call. */
export function eachKey({ key: first, portCount }: EndpointKeys, visit: (key: DataView, port: number) => void): void {
  const key = copyOf(first);
  for (let at = 0; at < portCount; at++) {
    const port = first.getUint16(PORT) + at;
    key.setUint16(PORT, port);
    visit(key, port);
  }
}
