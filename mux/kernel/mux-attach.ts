/**
 * Attaches the programs of a MUX for as long as the process lives. `lasting-filters.ts` has those that outlive it.
 *
 * Before Linux 6.6 a tc program is a filter, which outlives its process. The filter is therefore only a stub that jumps
 * to the program through a table, and the kernel empties that table when the process ends.
 */
import { AnantaError } from "../../lib/core/errors.js";
import { shellWord } from "../../lib/core/quoting.js";
import { HostNetwork } from "../../lib/linux/network/host-network.js";
import type { Link } from "../../lib/linux/network/netlink-messages.js";
import { SystemError } from "../../lib/linux/system.js";
import { attachXdp, type BpfLink, type BpfObject, type XdpMode } from "../../lib/linux/bpf/bpf.js";
import { type Direction, type HookKind, TcHook } from "../../lib/linux/bpf/tc-hook.js";
import { attachTcxLink } from "../../lib/linux/bpf/tcx-links.js";
import { removeLastingFilters } from "./lasting-filters.js";

export interface Attached extends BpfLink {
  /** False if other software has removed the program, or put one before it. */
  readonly isThere: () => boolean;
}

/** Attachment points of the tc programs. `jump` is the index in the map `jumps` of `mux.bpf.c`. */
const TC_PROGRAMS = {
  ingress: { program: "ananta_mux", direction: "ingress", stub: "ananta_mux_in", jump: 0, handle: 0xa17d, priority: 1 },
  // after the agent's program, which must see the server's own connections to VIPs
  egress: {
    program: "ananta_hairpin",
    direction: "egress",
    stub: "ananta_mux_out",
    jump: 1,
    handle: 0xa17e,
    priority: 2,
  },
  vips: { program: "ananta_to_vip", direction: "egress", stub: "ananta_mux_vip", jump: 2, handle: 0xa17f, priority: 1 },
} as const satisfies Record<string, TcProgram>;

interface TcProgram {
  readonly program: string;
  readonly direction: Direction;
  readonly stub: string;
  readonly jump: number;
  readonly handle: number;
  readonly priority: number;
}

export type TcDirection = keyof typeof TC_PROGRAMS;

/** Returns the names of the programs that `attachTc` loads. */
export const programsAt = (side: TcDirection, kind: HookKind): readonly string[] =>
  kind === "tcx" ? [TC_PROGRAMS[side].program] : [TC_PROGRAMS[side].program, TC_PROGRAMS[side].stub];

const filterAt = (link: number, { direction, handle, priority }: TcProgram): TcHook =>
  new TcHook(link, direction, "classic", handle, priority);

/** Throws FAILED_PRECONDITION if the kernel refuses. */
export function attachTc(
  tables: { readonly object: BpfObject },
  side: TcDirection,
  link: Link,
  kind: HookKind,
): Attached {
  const { object } = tables;
  const { program, direction, stub, jump } = TC_PROGRAMS[side];
  try {
    if (kind === "tcx") {
      const { isInPlace, ...attached } = attachTcxLink(object.program(program), link.name, direction);
      return { isThere: isInPlace, ...attached };
    }
    const replace = (next: number): void => tables.object.map("jumps").set(Uint32Array.of(jump), Uint32Array.of(next));
    replace(object.program(program));
    const hook = filterAt(link.index, TC_PROGRAMS[side]);
    hook.attach(object.program(stub), stub);
    return { isThere: () => hook.hasFilter, replace, detach: () => void hook.removeFilter() };
  } catch (caught) {
    if (!(caught instanceof SystemError)) throw caught;
    const remedy = kind === "classic" ? "; it needs the kernel modules sch_ingress and cls_bpf" : "";
    const reason = `${link.name} takes no tc program: ${caught.message}${remedy}`;
    throw new AnantaError("FAILED_PRECONDITION", reason, {}, { cause: caught });
  }
}

/** Removes the stubs and the lasting filters that killed processes have left. Returns one line for each interface. */
export const removeStubs = (): readonly string[] =>
  HostNetwork.shared.view.links
    .filter(({ index }) => {
      const stubs = Object.values(TC_PROGRAMS).filter((side) => filterAt(index, side).removeFilter());
      return removeLastingFilters(index) || stubs.length > 0;
    })
    .map(({ name }) => `filters of a MUX at ${name}`);

/** Attaches the XDP program. Null: the driver refuses native mode. */
export function attachXdpProgram(object: BpfObject, name: string, mode: XdpMode): BpfLink | null {
  try {
    return attachXdp(object.program("take"), name, mode);
  } catch (caught) {
    if (!(caught instanceof SystemError)) throw caught;
    const isTaken = caught.code === "EBUSY" || caught.code === "EEXIST";
    if (!isTaken && mode === "native") return null;
    const reason = isTaken
      ? `${name} has an XDP program already; end the process that it belongs to, or run: ip link set ${shellWord(name)} xdp off`
      : `${name} takes no XDP program: ${caught.message}`;
    throw new AnantaError("FAILED_PRECONDITION", reason, {}, { cause: caught });
  }
}
