/**
 * Attaches a BPF program as the filter of a socket. The kernel counts its instructions against net.core.optmem_max,
 * which before Linux 6.9 has room for only 2,560, and is a setting of the whole server. A program that is too long
 * therefore runs behind a short one (`relay.bpf.c`), whose target is not counted.
 */
import { checked, setsockopt, SystemError } from "../system.js";
import { BpfObject, programFile } from "./bpf.js";

const SOL_SOCKET = 1;
const SO_ATTACH_BPF = 50;

const attach = (socket: number, program: number): void =>
  void checked("SO_ATTACH_BPF", setsockopt(socket, SOL_SOCKET, SO_ATTACH_BPF, Int32Array.of(program), 4));

/** Returns a function to call when the socket is closed. */
export function attachSocketProgram(socket: number, program: number): () => void {
  try {
    attach(socket, program);
    return () => undefined;
  } catch (caught) {
    if (!(caught instanceof SystemError) || caught.code !== "ENOMEM") throw caught;
  }
  const relay = new BpfObject(programFile("relay.bpf.o"));
  try {
    relay.map("filter").set(Uint32Array.of(0), Uint32Array.of(program));
    attach(socket, relay.program("relay"));
  } catch (caught) {
    relay.close();
    throw caught;
  }
  return () => relay.close(); // the kernel empties the map when its last descriptor is closed
}
