/**
 * Calls into the C library and libuv. The running process has loaded both, and `koffi.load(null)` finds their symbols.
 * Only koffi has to be installed, with glibc and with musl.
 */
import koffi from "koffi";

const { errno } = koffi;
let lastErrno = 0;

/**
 * Returns a native function that saves `errno` after each call. V8 overwrites it whenever it waits for a lock, as it
 * may when it allocates, or compiles a branch that has not run before. So `errno` is read without any condition.
 */
export function savingErrno(call: (...given: unknown[]) => unknown): unknown {
  return (...given: unknown[]): unknown => {
    const result = call(...given);
    lastErrno = errno();
    return result;
  };
}

const self = koffi.load(null);
const native = (prototype: string): unknown => savingErrno(self.func(prototype));

/** An address outside the JavaScript heap. */
export type Pointer = bigint;

type Bytes = ArrayBufferView | Pointer | null;

const openSocket = native("int socket(int, int, int)") as (domain: number, type: number, protocol: number) => number;
const SOCK_CLOEXEC = 0x8_0000;
/**
 * Creates a socket that child processes do not inherit. A child that outlives this process would keep the socket's
 * resources in use.
 */
export const socket = (domain: number, type: number, protocol: number): number =>
  openSocket(domain, type | SOCK_CLOEXEC, protocol);
export const close = native("int close(int)") as (fd: number) => number;
const F_DUPFD_CLOEXEC = 1_030;
const fcntl = native("int fcntl(int, int, int)") as (fd: number, command: number, argument: number) => number;
/** Returns another descriptor of the same file, which child processes do not inherit. */
export const duplicate = (fd: number): number => checked("fcntl", fcntl(fd, F_DUPFD_CLOEXEC, 0));
const SYS_CLOSE_RANGE = 436; // on all architectures; musl and glibc before 2.34 have no function for it
const CLOSE_RANGE_CLOEXEC = 4;
const closeRange = native("long syscall(long, long, long, long)") as (...words: readonly number[]) => number;
/** Sets close-on-exec on all descriptors except the standard streams. LevelDB opens its files without O_CLOEXEC. */
export function closeAllOnExec(): void {
  if (closeRange(SYS_CLOSE_RANGE, 3, 0x7fff_ffff, CLOSE_RANGE_CLOEXEC) < 0) throw new SystemError("close_range");
}
/** Number of bpf(2) on the architectures that do not use the generic table. */
const SYS_BPF: Partial<Record<string, number>> = { x64: 321, ppc64: 361, s390x: 351 };
const SYS_BPF_GENERIC = 280;
const withPointer = native("long syscall(long, long, void*, long)") as (...words: (number | Bytes)[]) => number;
/** Calls bpf(2), for fields that older versions of libbpf do not know. */
export const bpf = (command: number, attributes: ArrayBufferView): number =>
  withPointer(SYS_BPF[process.arch] ?? SYS_BPF_GENERIC, command, attributes, attributes.byteLength);
export const schedSetScheduler = native("int sched_setscheduler(int, int, void*)") as (
  thread: number,
  policy: number,
  priority: Bytes,
) => number;
export const bind = native("int bind(int, void*, uint32_t)") as (fd: number, address: Bytes, length: number) => number;
export const connect = native("int connect(int, void*, uint32_t)") as (
  fd: number,
  address: Bytes,
  length: number,
) => number;
export const read = native("int64_t read(int, void*, size_t)") as (fd: number, to: Bytes, length: number) => number;
export const write = native("int64_t write(int, void*, size_t)") as (fd: number, from: Bytes, length: number) => number;
export const ioctl = native("int ioctl(int, unsigned long, void*)") as (
  fd: number,
  request: number,
  argument: Bytes,
) => number;
export const setsockopt = native("int setsockopt(int, int, int, void*, uint32_t)") as (
  fd: number,
  level: number,
  name: number,
  value: Bytes,
  length: number,
) => number;
export const getsockopt = native("int getsockopt(int, int, int, void*, void*)") as (
  fd: number,
  level: number,
  name: number,
  value: Bytes,
  length: Bytes,
) => number;
export const sendto = native("int64_t sendto(int, void*, size_t, int, void*, uint32_t)") as (
  fd: number,
  from: Bytes,
  length: number,
  flags: number,
  address: Bytes,
  addressLength: number,
) => number;
export const recvfrom = native("int64_t recvfrom(int, void*, size_t, int, void*, void*)") as (
  fd: number,
  to: Bytes,
  length: number,
  flags: number,
  address: Bytes,
  addressLength: Bytes,
) => number;
export const ifNameToIndex = native("uint32_t if_nametoindex(const char*)") as (name: string) => number;

const mmap = native("int64_t mmap(void*, size_t, int, int, int, int64_t)") as (
  at: Pointer | null,
  length: number,
  protection: number,
  flags: number,
  fd: number,
  offset: number | bigint,
) => number;
const munmap = native("int munmap(void*, size_t)") as (at: Pointer, length: number) => number;

export const MSG_DONTWAIT = 0x40;

/** True if the last call has failed with this error. Unlike a `SystemError`, it records no stack. */
export const hasFailedWith = (code: string): boolean => lastErrno === koffi.os.errno[code];

export class SystemError extends Error {
  readonly code: string;

  constructor(call: string) {
    const code = Object.keys(koffi.os.errno).find(hasFailedWith) ?? String(lastErrno);
    super(`${call}: ${code}`);
    this.code = code;
  }
}

/** Returns the result, or throws a `SystemError` if it is negative. */
export function checked(call: string, result: number): number {
  if (result < 0) throw new SystemError(call);
  return result;
}

/** Memory that the kernel can access too. `bytes` is a view of it, without a copy. Unusable after `free`. */
export interface SharedMemory {
  readonly bytes: ArrayBuffer;
  readonly pointer: Pointer;
  free(): void;
}

const PROT_READ_WRITE = 3;
const MAP_SHARED = 0x01;
const MAP_PRIVATE = 0x02;
const MAP_FIXED = 0x10;
const MAP_ANONYMOUS = 0x20;
const MAP_NORESERVE = 0x4000;
const MAP_POPULATE = 0x8000;

/** Maps memory of the file or socket `fd`. `fd` null: new pages filled with zeros. */
export function mapMemory(length: number, fd: number | null = null): SharedMemory {
  const flags = fd === null ? MAP_PRIVATE | MAP_ANONYMOUS : MAP_SHARED;
  return memoryAt(mapped(null, length, flags | MAP_POPULATE, fd), length);
}

/** Reserves zero-filled address space. Pages use memory only once they are written. */
export const reserveMemory = (length: number): SharedMemory =>
  memoryAt(mapped(null, length, MAP_PRIVATE | MAP_ANONYMOUS | MAP_NORESERVE, null), length);

export const PAGE_BYTES = (native("int getpagesize()") as () => number)();
const inPages = (length: number): number => Math.ceil(length / PAGE_BYTES) * PAGE_BYTES;

export const madvise = native("int madvise(void*, size_t, int)") as (
  at: Pointer,
  length: number,
  advice: number,
) => number;

/** Maps `fd` over whole pages of reserved memory, at offset `at`. Views stay valid. `fd` null: maps zero pages. */
export function mapInto({ pointer }: SharedMemory, at: number, length: number, fd: number | null): void {
  const flags = fd === null ? MAP_PRIVATE | MAP_ANONYMOUS | MAP_NORESERVE : MAP_SHARED;
  mapped(pointer + BigInt(at), length, flags | MAP_FIXED, fd);
}

/**
 * Maps a file over the first `length` bytes of reserved memory; views stay valid. If a file of `lengthBefore` > 0 bytes
 * was mapped there, the content is copied to the new file first, and the old file's pages beyond `length` become zeros.
 */
export function overlayMemory(memory: SharedMemory, fd: number, length: number, lengthBefore: number): void {
  const { bytes } = memory;
  const [end, endBefore] = [inPages(length), inPages(lengthBefore)];
  if (endBefore > 0) {
    const copy = mapMemory(end, fd);
    new Uint8Array(copy.bytes).set(new Uint8Array(bytes, 0, Math.min(end, bytes.byteLength)));
    copy.free();
  }
  mapInto(memory, 0, end, fd);
  if (endBefore > end) mapInto(memory, end, endBefore - end, null);
}

function mapped(at: Pointer | null, length: number, flags: number, fd: number | null): Pointer {
  const address = mmap(at, length, PROT_READ_WRITE, flags, fd ?? -1, 0);
  if (address === -1) throw new SystemError("mmap");
  return BigInt(address);
}

const memoryAt = (pointer: Pointer, length: number): SharedMemory => ({
  bytes: koffi.view(pointer, length),
  pointer,
  free: () => void munmap(pointer, length),
});

const SOL_SOCKET = 1;
const SO_ERROR = 4;
const UV_POLL = 8;
const UV_READABLE = 1;
const PollCallback = koffi.proto("void UvPollCallback(void* handle, int status, int events)");
const uvDefaultLoop = native("void* uv_default_loop()") as () => Pointer;
const uvHandleSize = native("size_t uv_handle_size(int)") as (type: number) => number;
const uvPollInit = native("int uv_poll_init(void*, void*, int)") as (
  loop: Pointer,
  handle: Pointer,
  fd: number,
) => number;
const uvPollStart = native("int uv_poll_start(void*, int, UvPollCallback*)") as (
  handle: Pointer,
  events: number,
  callback: unknown,
) => number;
const uvPollStop = native("int uv_poll_stop(void*)") as (handle: Pointer) => number;

/**
 * Calls `readable` from the event loop of the main thread while `fd` has data to read, as net and dgram do for their
 * sockets: without a thread or timer. It is level-triggered, so reading only a part is allowed. Returns a function that
 * ends it.
 */
export function onReadable(fd: number, readable: () => void): () => void {
  const memory = mapMemory(uvHandleSize(UV_POLL));
  if (uvPollInit(uvDefaultLoop(), memory.pointer, fd) !== 0)
    throw new Error(`uv_poll_init: descriptor ${fd} cannot be polled`);
  const watch = (_handle: Pointer, status: number): void => {
    if (status < 0) {
      // libuv stops watching after an error, for example when an interface goes down. Reading the error clears it.
      getsockopt(fd, SOL_SOCKET, SO_ERROR, new Int32Array(1), Uint32Array.of(4));
      uvPollStart(memory.pointer, UV_READABLE, callback);
    }
    readable();
  };
  const callback = koffi.register(watch, koffi.pointer(PollCallback));
  uvPollStart(memory.pointer, UV_READABLE, callback);
  return () => {
    // The handle stays initialised and its page mapped, because uv_close would call back into memory that has been
    // freed.
    uvPollStop(memory.pointer);
    koffi.unregister(callback);
  };
}
