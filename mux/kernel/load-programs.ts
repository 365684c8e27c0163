/** Loads the programs that a MUX attaches. A start and `--check` both run this code. */
import type { IpAddress } from "../../lib/core/brands.js";
import type { MuxLayout } from "../../lib/dataplane/layouts.js";
import { programsAt } from "./mux-attach.js";
import { MuxProgram } from "./mux-program.js";
import type { HookKind } from "../../lib/linux/bpf/tc-hook.js";
import { processorCount } from "./processors.js";
import type { IoPlan } from "../io/io-plan.js";

export interface LoadOptions {
  /** Addresses of this MUX, which are no VIPs: outer sources of IPv4 and IPv6 tunnel packets. */
  readonly address: IpAddress;
  readonly addressIpv6: IpAddress | null;
  readonly layout: Pick<
    MuxLayout,
    "vips" | "dips" | "rules" | "snatRanges" | "pools" | "members" | "trustedFlows" | "untrustedFlows"
  >;
  /** True if the kernel forwards known flows. */
  readonly fast: boolean;
  /** See `MuxProgramOptions`. */
  readonly predecessor?: MuxProgram | undefined;
}

/** Touches no interface. Throws FAILED_PRECONDITION if the kernel refuses a map or a program. */
export function loadPrograms(
  { address, addressIpv6, layout, fast, predecessor }: LoadOptions,
  plan: IoPlan,
  hooks: HookKind,
): MuxProgram {
  const program = new MuxProgram({
    address,
    addressIpv6,
    predecessor,
    queueCount: processorCount(),
    vipCount: layout.vips,
    dipCount: layout.dips,
    entryCount: layout.trustedFlows + layout.untrustedFlows + 1,
    ruleCount: layout.rules,
    rangeCount: layout.snatRanges,
    poolCount: layout.pools,
    memberCount: layout.members,
    ...(fast ? {} : { flows: 1, entryCount: 1 }),
  });
  try {
    const names = ["hears_mux", ...programsAt("ingress", hooks), ...programsAt("egress", hooks)];
    for (const name of plan.mode === "tc" ? names : ["take", ...names]) program.object.program(name);
    return program;
  } catch (caught) {
    program.object.close();
    throw caught;
  }
}
