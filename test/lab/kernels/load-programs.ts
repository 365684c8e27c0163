/** Runs in a guest: loads every BPF program of the product, and prints what the kernel can do. */
import { BpfObject } from "../../../lib/linux/bpf/bpf.js";
import { kernelFeatures } from "../../../agent/kernel/features.js";
import { hookKind } from "../../../lib/linux/bpf/tc-hook.js";
import { BRIDGE_OBJECT } from "../../../agent/kernel/host-bridges.js";
import { HOST_OBJECT } from "../../../agent/kernel/host-programs.js";
import { LOCAL_OBJECT } from "../../../agent/kernel/ports/local-port.js";
import { MUX_OBJECT } from "../../../mux/kernel/mux-program.js";

let count = 0;
for (const file of [MUX_OBJECT, HOST_OBJECT, BRIDGE_OBJECT, LOCAL_OBJECT]) {
  const object = new BpfObject(file);
  for (const program of object.programNames) {
    try {
      object.program(program);
      count++;
    } catch (caught) {
      process.stdout.write(`${(caught as Error).message}\n`);
      process.exitCode = 1;
    }
  }
  object.close();
}
const features = Object.entries(kernelFeatures()).flatMap(([name, isThere]) => (isThere ? [name] : []));
process.stdout.write([`${count} programs`, `${hookKind()} hooks`, ...features].join(", "));
