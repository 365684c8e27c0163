/**
 * The programs of a MUX that outlive its process (`bpf/mux-lasting.h`). They are classic tc filters on every kernel,
 * because the next process finds those by their handles, and can replace them without CAP_SYS_ADMIN.
 */
import type { BpfObject } from "../../lib/linux/bpf/bpf.js";
import { createQdisc, type Direction, removeQdiscIfEmpty, TcHook } from "../../lib/linux/bpf/tc-hook.js";
import { HostNetwork } from "../../lib/linux/network/host-network.js";
import type { Link } from "../../lib/linux/network/netlink-messages.js";
import { SystemError } from "../../lib/linux/system.js";
import type { Log } from "../../lib/runtime/env.js";

export const LASTING_PROGRAMS = { ingress: "ananta_last_in", egress: "ananta_last_out" } as const;

/** tc priority, after Ananta's other filters. An unusual number, since filters of one priority must be of one kind. */
const PRIORITY = 161;
/** tc handles of the filters. `ingressOfOwnQdisc` marks a qdisc that was created for them, and is deleted with them. */
const HANDLES = { egress: 0xa180, ingress: 0xa181, ingressOfOwnQdisc: 0xa182 };

const filterAt = (link: number, direction: Direction, handle: number): TcHook =>
  new TcHook(link, direction, "classic", handle, PRIORITY);

export const hasLastingFilter = (link: number): boolean =>
  [HANDLES.ingress, HANDLES.ingressOfOwnQdisc].some((handle) => filterAt(link, "ingress", handle).hasFilter);

/** Removes the filters of this or a former process. Returns true if the interface had any. */
export function removeLastingFilters(link: number): boolean {
  const ownsQdisc = filterAt(link, "ingress", HANDLES.ingressOfOwnQdisc).removeFilter();
  const others = [filterAt(link, "ingress", HANDLES.ingress), filterAt(link, "egress", HANDLES.egress)];
  const removed = others.filter((filter) => filter.removeFilter());
  if (ownsQdisc) removeQdiscIfEmpty(link);
  return ownsQdisc || removed.length > 0;
}

/** Attaches both filters, and returns them. Each atomically replaces a former one, so no packet is missed. */
function attach(link: number, object: BpfObject): readonly TcHook[] {
  const isNewQdisc = createQdisc(link);
  const ofOwnQdisc = filterAt(link, "ingress", HANDLES.ingressOfOwnQdisc);
  const ingress = isNewQdisc || ofOwnQdisc.hasFilter ? ofOwnQdisc : filterAt(link, "ingress", HANDLES.ingress);
  const egress = filterAt(link, "egress", HANDLES.egress);
  try {
    ingress.attach(object.program(LASTING_PROGRAMS.ingress), LASTING_PROGRAMS.ingress);
    egress.attach(object.program(LASTING_PROGRAMS.egress), LASTING_PROGRAMS.egress);
  } catch (caught) {
    removeLastingFilters(link);
    if (isNewQdisc) removeQdiscIfEmpty(link);
    throw caught;
  }
  // A qdisc of the kind `ingress` puts the egress filter on its ingress hook. If that has happened, remove the filter.
  return filterAt(link, "ingress", HANDLES.egress).removeFilter() ? [ingress] : [ingress, egress];
}

export class LastingFilters {
  readonly #log: Log;
  readonly #program: { readonly object: BpfObject };
  /** Filters by the index of their interface; none: the kernel has refused them. */
  readonly #attached = new Map<number, readonly TcHook[]>();
  /** True until the filters of a former process have been replaced or removed. */
  #mayHaveFormer = true;

  constructor(log: Log, program: { readonly object: BpfObject }) {
    this.#log = log;
    this.#program = program;
  }

  /** Gives exactly these interfaces the filters of this process. */
  keepAt(links: readonly Pick<Link, "index" | "name">[]): void {
    const former = this.#mayHaveFormer ? HostNetwork.shared.view.links.map(({ index }) => index) : [];
    this.#mayHaveFormer = false;
    for (const index of new Set([...former, ...this.#attached.keys()])) {
      if (links.some((link) => link.index === index)) continue;
      removeLastingFilters(index);
      this.#attached.delete(index);
    }
    for (const { index, name } of links) {
      if (this.#attached.get(index)?.every(({ hasFilter }) => hasFilter) === true) continue;
      try {
        this.#attached.set(index, attach(index, this.#program.object));
      } catch (caught) {
        if (!(caught instanceof SystemError)) throw caught;
        this.#attached.set(index, []);
        this.#log.warn("forwarding will end with this process; the kernel needs sch_ingress and cls_bpf", {
          interface: name,
          reason: caught.message,
        });
      }
    }
  }

  /** Attaches the filters again. Call it after the programs have been reloaded with resized tables. */
  renew(): void {
    const { links } = HostNetwork.shared.view;
    const renewed = links.filter(({ index }) => this.#attached.has(index));
    this.#attached.clear();
    if (renewed.length > 0) this.keepAt(renewed);
  }
}
