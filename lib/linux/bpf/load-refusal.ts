/** Explains why the maps or a program of a BPF object cannot be loaded. */
import { release } from "node:os";
import { basename } from "node:path";
import { AnantaError } from "../../core/errors.js";

/** Message for a server that lacks libbpf. */
export const NO_LIBBPF =
  "libbpf 0.5 or later is not installed; install the package libbpf1 (Debian, Ubuntu), libbpf0 (Ubuntu 22.04) or libbpf";

export interface FailedLoad {
  /** Path of the object's file. */
  readonly path: string;
  /** Name of the program. Null: only maps were to be created. */
  readonly program: string | null;
  /** Name of the errno, "EACCES". */
  readonly code: string;
  /** Output of libbpf, which includes the log of the kernel's verifier. */
  readonly warnings: string;
}

/** Lines of the verifier's log that list instructions, registers and statistics. */
const NOT_A_REASON = /^(\d+: |; |from \d+ to |processed \d+ insns|verification time|stack depth |libbpf:|\s*$)/;

/** Returns FAILED_PRECONDITION with the cause and what to do, in one line. */
export function loadRefusal(failed: FailedLoad): AnantaError {
  const { path, program } = failed;
  const what = `${program === null ? "the maps" : `the program ${program}`} of ${basename(path)}`;
  return new AnantaError("FAILED_PRECONDITION", `Linux ${release()} refuses ${what}: ${explanation(failed)}`);
}

function explanation({ code, warnings }: FailedLoad): string {
  const log = /-- BEGIN [A-Z ]*LOG -+\n(.*)-- END [A-Z ]*LOG/s.exec(warnings)?.[1] ?? "";
  // The verifier's last message may lack a newline, so also split before the statistics that follow it.
  const reason = log.split(/\n|(?=processed \d+ insns)/).findLast((line) => !NOT_A_REASON.test(line));
  if (reason !== undefined)
    return `its verifier says "${reason.trim()}"; use a kernel that docs/reference/kernels.md lists, and report this message`;
  if (code === "EPERM") return "EPERM; run as root, and let no container or security module forbid the system call bpf";
  if (code === "ENOMEM") return "ENOMEM; free memory, or raise the memory limit of this process";
  if (code === "ENOSYS") return "ENOSYS; install a kernel with CONFIG_BPF_SYSCALL=y";
  return `${code} (${warnings.trim().split("\n")[0] ?? ""}); use a kernel that docs/reference/kernels.md lists`;
}
