/** Loads the programs that a MUX attaches. A start and `--check` both run this code. */
import type { IpAddress } from "../../lib/core/brands.js";
import type { MuxLayout } from "../../lib/dataplane/layouts.js";
import { largestSizes } from "../dataplane/table-sizes.js";
import { LASTING_PROGRAMS } from "./lasting-filters.js";
import { programsAt } from "./mux-attach.js";
import { MuxProgram } from "./mux-program.js";
import type { HookKind } from "../../lib/linux/bpf/tc-hook.js";
import { STEERING } from "./ports/mux-tap.js";
import { processorCount } from "./processors.js";
import type { IoPlan } from "../io/io-plan.js";

export interface LoadOptions {
  /** Addresses of this MUX, which are no VIPs: outer sources of IPv4 and IPv6 tunnel packets. */
  readonly address: IpAddress;
  readonly addressIpv6: IpAddress | null;
  readonly layout: MuxLayout;
}

/** Touches no interface. Throws FAILED_PRECONDITION if the kernel refuses a map or a program. */
export function loadPrograms({ address, addressIpv6, layout }: LoadOptions, plan: IoPlan, hooks: HookKind): MuxProgram {
  const program = new MuxProgram({ address, addressIpv6, queueCount: processorCount(), largest: largestSizes(layout) });
  try {
    const names = [...programsAt("ingress", hooks), ...programsAt("egress", hooks), ...Object.values(LASTING_PROGRAMS)];
    for (const name of [...(plan.mode === "tc" ? [] : ["take"]), ...names, STEERING]) program.object.program(name);
    return program;
  } catch (caught) {
    program.object.close();
    throw caught;
  }
}
