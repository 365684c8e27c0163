/** Runs in a guest: loads every BPF program of the product, and prints what the kernel can do. */
import { BpfObject, programFile } from "../../../lib/linux/bpf/bpf.js";
import { kernelFeatures } from "../../../lib/linux/bpf/features.js";
import { hookKind } from "../../../lib/linux/bpf/tc-hook.js";

let count = 0;
for (const name of ["mux", "host", "host-bridge", "local", "relay"]) {
  const object = new BpfObject(programFile(`${name}.bpf.o`));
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
