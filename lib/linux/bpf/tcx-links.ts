/**
 * Programs at a tcx hook (Linux 6.6) that end with this process. A program of other software may end the hook's list,
 * as those of Cilium do, so ours must come before it. At the egress they also come after those of the Host Agent.
 */
import { bpf, checked, ifNameToIndex, mapMemory, type SharedMemory } from "../system.js";
import { type BpfLink, linkOf } from "./bpf.js";
import { type Direction, isOurName, programName, TCX_TYPES } from "./tc-hook.js";

const BPF_OBJ_GET_INFO_BY_FD = 15;
const BPF_PROG_QUERY = 16;
const BPF_LINK_CREATE = 28;
const BPF_F_BEFORE = 1 << 3;
const BPF_F_ID = 1 << 5;
/** The kernel's limit for one hook. */
const PROGRAMS_MAX = 64;

export interface TcxLink extends BpfLink {
  /** False if the program has been detached, or if one of other software runs before it. */
  readonly isInPlace: () => boolean;
}

interface Entry {
  readonly programId: number;
  /** 0: attached without a link. */
  readonly linkId: number;
}

/**
 * True for a program of other software. Reading its name needs CAP_SYS_ADMIN. Without that, programs without a BPF link
 * count as the agent's, which outlive their process.
 */
function isForeign({ programId, linkId }: Entry): boolean {
  const name = programName(programId);
  return name === null ? linkId !== 0 : !isOurName(name);
}

export function attachTcxLink(program: number, interfaceName: string, direction: Direction): TcxLink {
  const [index, type] = [ifNameToIndex(interfaceName), TCX_TYPES[direction]];
  const next = direction === "egress" ? entriesAt(index, type).find(isForeign) : undefined;
  const flags = next ? BPF_F_BEFORE | BPF_F_ID : direction === "ingress" ? BPF_F_BEFORE : 0;
  const attributes = Uint32Array.of(program, index, type, flags, next?.programId ?? 0, 0, 0, 0);
  const link = checked(`tc program on ${interfaceName}`, bpf(BPF_LINK_CREATE, attributes));
  const id = idOf(link);
  return {
    ...linkOf(link),
    isInPlace: () => entriesAt(index, type).find((entry) => entry.linkId === id || isForeign(entry))?.linkId === id,
  };
}

/** Buffer for the results of bpf(2) queries. */
let answers: SharedMemory | null = null;
const answerMemory = (): SharedMemory => (answers ??= mapMemory(8 * PROGRAMS_MAX));

/** Programs in the order in which they run; none if the interface has gone. */
function entriesAt(index: number, type: number): readonly Entry[] {
  const { pointer, bytes } = answerMemory();
  const query = new DataView(new ArrayBuffer(64)); // bpf_attr.query
  query.setUint32(0, index, true);
  query.setUint32(4, type, true);
  query.setBigUint64(16, pointer, true); // prog_ids
  query.setUint32(24, PROGRAMS_MAX, true);
  query.setBigUint64(40, pointer + BigInt(4 * PROGRAMS_MAX), true); // link_ids
  if (bpf(BPF_PROG_QUERY, query) < 0) return [];
  const ids = new Uint32Array(bytes);
  const programIds = [...ids.subarray(0, query.getUint32(24, true))];
  return programIds.map((programId, at) => ({ programId, linkId: ids[PROGRAMS_MAX + at] ?? 0 }));
}

function idOf(link: number): number {
  const { pointer, bytes } = answerMemory();
  const info = new DataView(new ArrayBuffer(16)); // bpf_attr.info, for the type and the id
  info.setUint32(0, link, true);
  info.setUint32(4, 8, true);
  info.setBigUint64(8, pointer, true);
  checked("bpf_obj_get_info_by_fd", bpf(BPF_OBJ_GET_INFO_BY_FD, info));
  return new DataView(bytes).getUint32(4, true);
}
