/** Loads compiled BPF objects into the kernel, and attaches their programs. */
import { fileURLToPath } from "node:url";
import { checked, close, duplicate, ifNameToIndex, mapMemory, type Pointer, SystemError } from "../system.js";
import { libbpf, lister, withWarnings } from "./libbpf.js";
import { loadRefusal } from "./load-refusal.js";

const openFile = libbpf("void* bpf_object__open_file(const char*, void*)") as (
  path: string,
  options: null,
) => Pointer | null;
const loadObject = libbpf("int bpf_object__load(void*)") as (object: Pointer) => number;
const closeObject = libbpf("void bpf_object__close(void*)") as (object: Pointer) => void;
const setInitialValue = libbpf("int bpf_map__set_initial_value(void*, void*, size_t)") as (
  map: Pointer,
  value: ArrayBufferView,
  length: number,
) => number;
const reuseMap = libbpf("int bpf_map__reuse_fd(void*, int)") as (map: Pointer, fd: number) => number;
const programFd = libbpf("int bpf_program__fd(void*)") as (program: Pointer) => number;
const mapsIn = lister("map");
const programsIn = lister("program");
const mapName = libbpf("const char* bpf_map__name(void*)") as (map: Pointer) => string;
const mapFd = libbpf("int bpf_map__fd(void*)") as (map: Pointer) => number;
const programName = libbpf("const char* bpf_program__name(void*)") as (program: Pointer) => string;
const sectionName = libbpf("const char* bpf_program__section_name(void*)") as (program: Pointer) => string;
const setType = libbpf("void bpf_program__set_type(void*, int)") as (program: Pointer, type: number) => void;
const setAutoload = libbpf("int bpf_program__set_autoload(void*, bool)") as (
  program: Pointer,
  loads: boolean,
) => number;
const createLink = libbpf("int bpf_link_create(int, int, int, void*)") as (
  program: number,
  target: number,
  type: number,
  options: Uint8Array,
) => number;
const updateLink = libbpf("int bpf_link_update(int, int, void*)") as (
  link: number,
  program: number,
  options: null,
) => number;
const updateElement = libbpf("int bpf_map_update_elem(int, void*, void*, uint64_t)") as (
  map: number,
  key: ArrayBufferView,
  value: ArrayBufferView,
  flags: number,
) => number;
const lookUpElement = libbpf("int bpf_map_lookup_elem(int, void*, void*)") as (
  map: number,
  key: ArrayBufferView,
  value: ArrayBufferView,
) => number;
const setMaxEntries = libbpf("int bpf_map__set_max_entries(void*, uint32_t)") as (
  map: Pointer,
  entries: number,
) => number;
const updateBatch = libbpf("int bpf_map_update_batch(int, void*, void*, void*, void*)") as (
  map: number,
  keys: ArrayBufferView,
  values: ArrayBufferView,
  count: Uint32Array,
  options: null,
) => number;
const testRun = libbpf("int bpf_prog_test_run_opts(int, void*)") as (program: number, options: Uint8Array) => number;
const deleteElement = libbpf("int bpf_map_delete_elem(int, void*)") as (map: number, key: ArrayBufferView) => number;

const BPF_PROG_TYPE_SCHED_CLS = 3;
const BPF_XDP = 37;
const BPF_TCX_INGRESS = 46;
const BPF_TCX_EGRESS = 47;
const BPF_F_BEFORE = 1 << 3;
const XDP_FLAGS = { generic: 1 << 1, native: 1 << 2 };

export type XdpMode = keyof typeof XDP_FLAGS;

/** Returns the path of a compiled program, which is given relative to a module. The build copies it to dist/. */
export const programFile = (path: string, moduleUrl = import.meta.url): string =>
  fileURLToPath(new URL(path, moduleUrl));

/**
 * The maps and programs of a compiled BPF object. Programs are loaded on first use, so the verifier cannot reject one
 * that is not needed.
 */
export class BpfObject {
  /** Names of all programs in the file. */
  readonly programNames: readonly string[];
  readonly #path: string;
  readonly #constants: Uint32Array | undefined;
  /** Descriptors of the maps, and of the loaded programs, by name. */
  readonly #maps = new Map<string, number>();
  readonly #programs = new Map<string, number>();

  /**
   * Creates the maps. `constants` are the values of the object's `const volatile` variables, in their order. `shared`
   * has descriptors of maps that replace its own of the same name. `sizes` sets the number of entries of maps without a
   * size in the source. Throws FAILED_PRECONDITION if the kernel refuses.
   */
  constructor(
    path: string,
    constants?: Uint32Array,
    shared: ReadonlyMap<string, number> = new Map(),
    sizes: Readonly<Record<string, number>> = {},
  ) {
    this.#path = path;
    this.#constants = constants;
    this.programNames = this.#load(null, shared, sizes, ({ maps, programs }) => {
      for (const [name, map] of maps) if (name !== CONSTANTS) this.#maps.set(name, duplicate(mapFd(map)));
      return [...programs.keys()];
    });
  }

  /**
   * Returns the descriptor of a program, which the first call loads. Throws FAILED_PRECONDITION, with the reason of the
   * kernel's verifier, if the kernel refuses it.
   */
  program(name: string): number {
    const take = ({ programs }: Parts): number => duplicate(programFd(this.#named(programs, name)));
    return this.#programs.getOrInsertComputed(name, () => this.#load(name, this.#maps, {}, take));
  }

  map(name: string): BpfMap {
    return new BpfMap(this.#named(this.#maps, name));
  }

  /** Descriptors of all maps by name. */
  get maps(): ReadonlyMap<string, number> {
    return this.#maps;
  }

  close(): void {
    for (const fds of [this.#maps, this.#programs]) {
      for (const fd of fds.values()) close(fd);
      fds.clear();
    }
  }

  /**
   * Loads the file with only the program `wanted`; null: with no program. libbpf loads an object only once, and keeps
   * the whole file in memory. So `take` keeps the descriptors that it needs, and the object is closed.
   */
  #load<T>(
    wanted: string | null,
    shared: ReadonlyMap<string, number>,
    sizes: Readonly<Record<string, number>>,
    take: (parts: Parts) => T,
  ): T {
    const opening = withWarnings(() => openFile(this.#path, null));
    const object = opening.result;
    if (object === null) throw new Error(`${this.#path}: no BPF object; ${opening.warnings.trim()}`);
    try {
      const { maps, programs } = partsOf(object);
      const constants = this.#constants;
      if (constants && setInitialValue(this.#named(maps, CONSTANTS), constants, constants.byteLength) !== 0)
        throw new Error(`${this.#path}: other constants`);
      for (const [name, map] of maps) if (shared.has(name)) checked(`map ${name}`, reuseMap(map, shared.get(name)!));
      for (const [name, entries] of Object.entries(sizes))
        if (!shared.has(name)) checked(`entries of map ${name}`, setMaxEntries(this.#named(maps, name), entries));
      for (const program of programs.values()) setAutoload(program, false);
      if (wanted !== null) selectProgram(this.#named(programs, wanted));
      const { result, warnings } = withWarnings(() => (loadObject(object) < 0 ? new SystemError("bpf") : null));
      if (result !== null) throw loadRefusal({ path: this.#path, program: wanted, code: result.code, warnings });
      return take({ maps, programs });
    } finally {
      closeObject(object);
    }
  }

  #named<T>(parts: ReadonlyMap<string, T>, name: string): T {
    const found = parts.get(name);
    if (found === undefined) throw new Error(`${this.#path} has no ${name}`);
    return found;
  }
}

/** Name of the map with the `const volatile` variables. */
const CONSTANTS = ".rodata";

/** Maps and programs of an object of libbpf, by name. */
interface Parts {
  readonly maps: ReadonlyMap<string, Pointer>;
  readonly programs: ReadonlyMap<string, Pointer>;
}

/** libbpf names the maps of variables after file and section, "mux_bpf.bss". Here they have the section's name. */
const partsOf = (object: Pointer): Parts => ({
  maps: new Map(mapsIn(object).map((map) => [mapName(map).replace(/^[^.]*(?=\.)/, ""), map])),
  programs: new Map(programsIn(object).map((program) => [programName(program), program])),
});

function selectProgram(program: Pointer): void {
  setAutoload(program, true);
  if (sectionName(program) === "tc") setType(program, BPF_PROG_TYPE_SCHED_CLS); // libbpf 0.5 does not know this name
}

/** Sizes of a map's keys and values. */
export interface EntryBytes {
  readonly keyBytes: number;
  readonly valueBytes: number;
}

const from = (view: ArrayBufferView, at: number): Uint8Array => new Uint8Array(view.buffer, view.byteOffset + at);

export class BpfMap {
  readonly fd: number;

  constructor(fd: number) {
    this.fd = fd;
  }

  set(key: ArrayBufferView, value: ArrayBufferView): void {
    checked("bpf_map_update_elem", updateElement(this.fd, key, value, 0));
  }

  /** Returns false if the map has no such entry. */
  get(key: ArrayBufferView, value: ArrayBufferView): boolean {
    return lookUpElement(this.fd, key, value) === 0;
  }

  delete(key: ArrayBufferView): void {
    deleteElement(this.fd, key);
  }

  /**
   * Sets the first `count` entries of the contiguous `keys` and `values`, with one system call if the kernel accepts
   * all. Returns the positions of those that it has refused, for example because the map is full.
   */
  setBatch(
    keys: ArrayBufferView,
    values: ArrayBufferView,
    count: number,
    { keyBytes, valueBytes }: EntryBytes,
  ): readonly number[] {
    const refused: number[] = [];
    for (let first = 0; first < count;) {
      const done = Uint32Array.of(count - first);
      const result = updateBatch(this.fd, from(keys, first * keyBytes), from(values, first * valueBytes), done, null);
      if (result >= 0) break;
      if (done[0] === count - first) checked("bpf_map_update_batch", result); // the call failed before any entry
      first += done[0]!; // the kernel stops at the first entry that it refuses
      refused.push(first++);
    }
    return refused;
  }
}

export interface TestRun {
  /** Return code of the program, for example XDP_TX. */
  readonly verdict: number;
  /** The packet after the program has run. */
  readonly packet: Uint8Array;
  /** Mean time over all repetitions. */
  readonly nsPerPacket: number;
}

const TEST_PACKET_BYTES = 4_096;

/** Runs a loaded XDP program over a frame, without a network (BPF_PROG_TEST_RUN). It runs tc programs, too. */
export function runXdp(program: number, frame: Uint8Array, repeat = 1): TestRun {
  const memory = mapMemory(2 * TEST_PACKET_BYTES);
  try {
    new Uint8Array(memory.bytes).set(frame);
    const options = new DataView(new ArrayBuffer(80)); // struct bpf_test_run_opts
    options.setBigUint64(0, 80n, true);
    options.setBigUint64(8, memory.pointer, true);
    options.setBigUint64(16, memory.pointer + BigInt(TEST_PACKET_BYTES), true);
    options.setUint32(24, frame.length, true);
    options.setUint32(28, TEST_PACKET_BYTES, true);
    options.setUint32(60, repeat, true);
    checked("BPF_PROG_TEST_RUN", testRun(program, new Uint8Array(options.buffer)));
    const length = options.getUint32(28, true);
    return {
      verdict: options.getUint32(56, true),
      packet: new Uint8Array(memory.bytes).slice(TEST_PACKET_BYTES, TEST_PACKET_BYTES + length),
      nsPerPacket: options.getUint32(64, true),
    };
  } finally {
    memory.free();
  }
}

/** A program at an interface, until `detach` or the end of this process. */
export interface BpfLink {
  /** Replaces the program atomically: each packet runs either the old or the new program. */
  readonly replace: (program: number) => void;
  readonly detach: () => void;
}

export const attachXdp = (program: number, interfaceName: string, mode?: XdpMode): BpfLink =>
  attach(program, interfaceName, BPF_XDP, mode === undefined ? 0 : XDP_FLAGS[mode]);

/** @public As `attachXdp`, for a program that handles received packets before other tc programs. Needs Linux 6.6. */
export const attachTcx = (program: number, interfaceName: string): BpfLink =>
  attach(program, interfaceName, BPF_TCX_INGRESS, BPF_F_BEFORE);

/** @public As `attachTcx`, for a program that handles outgoing packets after other tc programs. */
export const attachTcxEgress = (program: number, interfaceName: string): BpfLink =>
  attach(program, interfaceName, BPF_TCX_EGRESS, 0);

function attach(program: number, interfaceName: string, type: number, flags: number): BpfLink {
  const options = new DataView(new ArrayBuffer(64)); // struct bpf_link_create_opts: size, flags
  options.setBigUint64(0, 64n, true);
  options.setUint32(8, flags, true);
  const link = createLink(program, ifNameToIndex(interfaceName), type, new Uint8Array(options.buffer));
  checked(`${type === BPF_XDP ? "XDP" : "tc program"} on ${interfaceName}`, link);
  return linkOf(link);
}

/** Wraps the descriptor of a BPF link. `detach` closes it. */
export function linkOf(link: number): BpfLink {
  return {
    replace: (next) => void checked("bpf_link_update", updateLink(link, next, null)),
    detach: () => void close(link),
  };
}
