/** `second-processor HEX` runs the XDP program of file descriptor 3 on this frame, while its parent lives. */
import { runXdp } from "../../../lib/linux/bpf/bpf.js";
import { SystemError } from "../../../lib/linux/system.js";

const PROGRAM = 3;
/** Number of packets of a call. They take some seconds, so the pauses between calls do not count. */
const PACKETS = 20_000_000;

const [frame, parent] = [Buffer.from(process.argv[2] ?? "", "hex"), process.ppid];
process.stdout.write("ready\n");
while (process.ppid === parent)
  try {
    runXdp(PROGRAM, frame, PACKETS);
  } catch (caught) {
    if (!(caught instanceof SystemError) || caught.code !== "EINTR") throw caught; // it has been stopped
  }
