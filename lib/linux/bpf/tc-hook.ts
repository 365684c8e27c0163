/**
 * Programs at the tc hooks of an interface. They stay when this process ends, and disappear with the interface.
 *
 *     tcx       Linux 6.6 and later: a list of programs, ours first
 *     classic   a clsact qdisc with filters; ours has priority 1
 */
import { NLM_F_DUMP } from "../network/netlink-messages.js";
import { NETLINK_ROUTE, NetlinkSocket } from "../network/netlink-socket.js";
import { checked, close, mapMemory, SystemError } from "../system.js";
import { libbpf, quietly } from "./libbpf.js";

const attachProgram = libbpf("int bpf_prog_attach(int, int, int, uint32_t)") as (
  program: number,
  interfaceIndex: number,
  type: number,
  flags: number,
) => number;
const detachProgram = libbpf("int bpf_prog_detach2(int, int, int)") as (
  program: number,
  interfaceIndex: number,
  type: number,
) => number;
const queryPrograms = libbpf("int bpf_prog_query(int, int, uint32_t, void*, void*, void*)") as (
  interfaceIndex: number,
  type: number,
  flags: number,
  attachFlags: null,
  ids: ArrayBufferView,
  count: ArrayBufferView,
) => number;
const programOfId = libbpf("int bpf_prog_get_fd_by_id(uint32_t)") as (id: number) => number;
const mapOfId = libbpf("int bpf_map_get_fd_by_id(uint32_t)") as (id: number) => number;
const infoOf = libbpf("int bpf_obj_get_info_by_fd(int, void*, void*)") as (
  fd: number,
  info: ArrayBufferView,
  length: ArrayBufferView,
) => number;
const createClsact = libbpf("int bpf_tc_hook_create(void*)") as (hook: ArrayBufferView) => number;
const destroyClsact = libbpf("int bpf_tc_hook_destroy(void*)") as (hook: ArrayBufferView) => number;
const attachFilter = libbpf("int bpf_tc_attach(void*, void*)") as FilterCall;
const detachFilter = libbpf("int bpf_tc_detach(void*, void*)") as FilterCall;
const queryFilter = libbpf("int bpf_tc_query(void*, void*)") as FilterCall;

type FilterCall = (hook: ArrayBufferView, filter: ArrayBufferView) => number;

export const HOOK_KINDS = ["tcx", "classic"] as const;
export type HookKind = (typeof HOOK_KINDS)[number];
export type Direction = "ingress" | "egress";

/** True for the names of this product's programs. */
export const isOurName = (name: string): boolean => name.startsWith("ananta_");

/** Position of a program: "first" before all programs of other software, "behind" one of them, or "gone". */
export type PositionAtHook = "first" | "behind" | "gone";

export const TCX_TYPES = { ingress: 46, egress: 47 };
const BPF_F_BEFORE = 1 << 3;
const BPF_TC_F_REPLACE = 1;
const POINTS = { ingress: 1, egress: 2 };
/**
 * Handle of our classic filters if there is only one at a hook. Other software mostly uses 1. A filter with the same
 * handle would be replaced.
 */
const HANDLE = 0xa17a;
const RTM_GETTFILTER = 46;
/** Parents of the filters at the ingress and the egress of a clsact qdisc. */
const CLSACT_PARENTS = [0xffff_fff2, 0xffff_fff3];
const PROGRAMS_MAX = 64;
const MAPS_MAX = 32;

let supported: HookKind | null = null;

/** Returns "tcx" if this kernel supports it, else "classic". */
export function hookKind(): HookKind {
  const count = Uint32Array.of(PROGRAMS_MAX);
  supported ??=
    queryPrograms(LOOPBACK, TCX_TYPES.ingress, 0, null, new Uint32Array(PROGRAMS_MAX), count) < 0 ? "classic" : "tcx";
  return supported;
}
const LOOPBACK = 1;

export class TcHook {
  readonly #index: number;
  readonly kind: HookKind;
  readonly #direction: Direction;
  readonly #handle: number;
  readonly #priority: number;

  /** `handle` distinguishes several programs of ours at one classic hook. Those with a higher `priority` run later. */
  constructor(interfaceIndex: number, direction: Direction, kind = hookKind(), handle = HANDLE, priority = 1) {
    this.#handle = handle;
    this.#priority = priority;
    this.#index = interfaceIndex;
    this.#direction = direction;
    this.kind = kind;
  }

  /**
   * Attaches the program in front of the others, and then detaches any older program of this name, so that no packet
   * finds the hook without it.
   */
  attach(program: number, name: string): void {
    if (this.kind === "classic") {
      this.#attachFilter(program, name);
      return;
    }
    const type = TCX_TYPES[this.#direction];
    const older = this.#programs().filter((found) => found.name === name);
    try {
      checked(`${name} at interface ${this.#index}`, attachProgram(program, this.#index, type, BPF_F_BEFORE));
      for (const { fd } of older) detachProgram(fd, this.#index, type);
    } finally {
      for (const { fd } of older) close(fd);
    }
  }

  /** Detaches the program. Returns true if it was attached. */
  detach(name: string): boolean {
    const found = this.#programs().filter((program) => program.name === name);
    for (const { fd } of found) {
      if (this.kind === "tcx") detachProgram(fd, this.#index, TCX_TYPES[this.#direction]);
      else detachFilter(this.#hook(), filterOf(-1, this.#handle, this.#priority));
      close(fd);
    }
    return found.length > 0;
  }

  /** True if the classic hook has our filter. Unlike `positionOf`, it works without CAP_SYS_ADMIN. */
  get hasFilter(): boolean {
    return quietly(() => queryFilter(this.#hook(), filterOf(-1, this.#handle, this.#priority))) === 0;
  }

  /** Removes our filter from the classic hook, without CAP_SYS_ADMIN. Returns true if it was there. */
  removeFilter(): boolean {
    return quietly(() => detachFilter(this.#hook(), filterOf(-1, this.#handle, this.#priority))) === 0;
  }

  positionOf(name: string): PositionAtHook {
    const programs = this.#programs();
    for (const { fd } of programs) close(fd);
    const index = programs.findIndex((program) => program.name === name);
    if (index < 0) return "gone";
    return programs.slice(0, index).every((program) => isOurName(program.name)) ? "first" : "behind";
  }

  /** Descriptors of the program's maps by name. Empty if the program is not attached. */
  mapsOf(name: string): ReadonlyMap<string, number> {
    const maps = new Map<string, number>();
    for (const program of this.#programs()) {
      if (program.name === name && maps.size === 0)
        for (const [map, fd] of mapsOfProgram(program.fd)) maps.set(map, fd);
      close(program.fd);
    }
    return maps;
  }

  /**
   * Attached programs in the order in which they run. The caller closes the descriptors. With classic hooks only ours
   * is known.
   */
  #programs(): readonly { readonly fd: number; readonly name: string }[] {
    const ids = new Uint32Array(PROGRAMS_MAX);
    const count = Uint32Array.of(PROGRAMS_MAX);
    if (this.kind === "classic") {
      const filter = filterOf(-1, this.#handle, this.#priority);
      const isThere = quietly(() => queryFilter(this.#hook(), filter)) === 0;
      ids[0] = isThere ? filter.getUint32(16, true) : 0;
      count[0] = isThere ? 1 : 0;
    } else if (queryPrograms(this.#index, TCX_TYPES[this.#direction], 0, null, ids, count) < 0) return [];
    return Array.from(ids.subarray(0, count[0]), programOfId)
      .filter((fd) => fd >= 0) // without programs that have been detached meanwhile
      .map((fd) => ({ fd, name: nameOf(fd, PROGRAM_NAME) }));
  }

  #attachFilter(program: number, name: string): void {
    const hook = this.#hook();
    createQdisc(this.#index);
    const filter = filterOf(program, this.#handle, this.#priority);
    filter.setUint32(12, BPF_TC_F_REPLACE, true);
    const result = attachFilter(hook, filter);
    if (result < 0) throw new SystemError(`${name} at interface ${this.#index}`);
  }

  #hook(): DataView {
    return hookOf(this.#index, POINTS[this.#direction]);
  }
}

/** `struct bpf_tc_hook`: size, interface, attach points, parent. */
function hookOf(interfaceIndex: number, points = POINTS.ingress | POINTS.egress): DataView {
  const hook = new DataView(new ArrayBuffer(24));
  hook.setBigUint64(0, 24n, true);
  hook.setInt32(8, interfaceIndex, true);
  hook.setUint32(12, points, true);
  return hook;
}

/** Creates the qdisc of the classic hooks. Returns false if it exists already, or the kernel refuses. */
export const createQdisc = (interfaceIndex: number): boolean =>
  quietly(() => createClsact(hookOf(interfaceIndex))) === 0;

/** Deletes the interface's clsact qdisc, unless any software has a filter there. */
export function removeQdiscIfEmpty(interfaceIndex: number): void {
  const socket = new NetlinkSocket(NETLINK_ROUTE);
  try {
    const isEmpty = CLSACT_PARENTS.every((parent) => {
      const query = new DataView(new ArrayBuffer(20)); // struct tcmsg
      query.setInt32(4, interfaceIndex, true);
      query.setUint32(12, parent, true);
      const body = new Uint8Array(query.buffer);
      return socket.tryAsk({ type: RTM_GETTFILTER, flags: NLM_F_DUMP, body })?.length === 0;
    });
    if (isEmpty) quietly(() => destroyClsact(hookOf(interfaceIndex)));
  } finally {
    socket.close();
  }
}

/** `struct bpf_tc_opts`: size, program descriptor, flags, program id, handle, priority. `program` -1: none. */
function filterOf(program: number, handle: number, priority: number): DataView {
  const filter = new DataView(new ArrayBuffer(32));
  filter.setBigUint64(0, 32n, true);
  filter.setInt32(8, program < 0 ? 0 : program, true);
  filter.setUint32(20, handle, true);
  filter.setUint32(24, priority, true);
  return filter;
}

// Offsets in struct bpf_prog_info and bpf_map_info.
const PROGRAM_NAME = 64;
const PROGRAM_MAP_COUNT = 52;
const PROGRAM_MAP_IDS = 56;
const MAP_NAME = 24;
const INFO_BYTES = 128;

function nameOf(fd: number, at: number): string {
  const info = new Uint8Array(INFO_BYTES);
  checked("bpf_obj_get_info_by_fd", infoOf(fd, info, Uint32Array.of(INFO_BYTES)));
  return new TextDecoder().decode(info.subarray(at, at + 15)).split("\0")[0]!;
}

/** Name of a loaded program of any kind; null if there is none with this id. */
export function programName(id: number): string | null {
  const fd = programOfId(id);
  if (fd < 0) return null;
  const name = nameOf(fd, PROGRAM_NAME);
  close(fd);
  return name;
}

/** Returns new descriptors of the maps that a loaded program uses, by name. */
export function mapsOfProgram(program: number): ReadonlyMap<string, number> {
  const ids = mapMemory(MAPS_MAX * 4);
  const info = new DataView(new ArrayBuffer(INFO_BYTES));
  info.setUint32(PROGRAM_MAP_COUNT, MAPS_MAX, true);
  info.setBigUint64(PROGRAM_MAP_IDS, ids.pointer, true);
  checked("bpf_obj_get_info_by_fd", infoOf(program, info, Uint32Array.of(INFO_BYTES)));
  const found = Array.from(new Uint32Array(ids.bytes, 0, info.getUint32(PROGRAM_MAP_COUNT, true)), mapOfId);
  ids.free();
  return new Map(found.filter((fd) => fd >= 0).map((fd) => [nameOf(fd, MAP_NAME), fd]));
}
