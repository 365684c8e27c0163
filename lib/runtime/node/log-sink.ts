/**
 * Writes log lines to a file descriptor without blocking the process. A full disk, a closed pipe or a disk that does
 * not answer loses log lines and has no other effect. Lines wait in a bounded buffer while one write is in progress.
 */
import { constants, fstatSync, openSync, write, writeSync } from "node:fs";

/** Maximum length of the waiting text, in characters. */
const WAITING_MAX = 1_048_576;

/** Pause in ms before writing to a full pipe again. */
const PIPE_FULL_MS = 20;

type Write = (fd: number, bytes: Uint8Array, done: (error: Error | null, written: number) => void) => void;

/**
 * Reopens a pipe with O_NONBLOCK, so that writes fail instead of blocking: a blocked write holds a thread, and the
 * process cannot exit. Setting the flag on `fd` itself would change it for all processes that share the pipe. Returns
 * `fd` for other kinds of files.
 */
export function withoutBlocking(fd: number): number {
  try {
    return fstatSync(fd).isFIFO() ? openSync(`/proc/self/fd/${fd}`, constants.O_WRONLY | constants.O_NONBLOCK) : fd;
  } catch {
    return fd; // not Linux, or the pipe of another user
  }
}

export class LogSink {
  readonly #fd: number;
  readonly #write: Write;
  #waiting: string[] = [];
  #waitingLength = 0;
  #isWriting = false;

  constructor(fd: number, writeBytes: Write = write) {
    this.#fd = fd;
    this.#write = writeBytes;
  }

  write(line: string): void {
    if (this.#waitingLength + line.length > WAITING_MAX) return;
    this.#waiting.push(line);
    this.#waitingLength += line.length;
    if (!this.#isWriting) this.#writeWaiting();
  }

  /** Writes the waiting lines when the process ends, unless a write is stuck. */
  flushSync(): void {
    const bytes = Buffer.from(this.#waiting.splice(0).join(""));
    if (this.#isWriting || bytes.length === 0) return;
    try {
      writeSync(this.#fd, bytes);
    } catch {
      // The process ends, so the error cannot be reported.
    }
  }

  #writeWaiting(): void {
    const lines = this.#waiting;
    this.#waiting = [];
    this.#waitingLength = 0;
    if (lines.length > 0) this.#writeBytes(Buffer.from(lines.join("")));
  }

  #writeBytes(bytes: Uint8Array): void {
    this.#isWriting = true;
    this.#write(this.#fd, bytes, (error, written) => {
      if (error === null && written < bytes.length) {
        this.#writeBytes(bytes.subarray(written));
        return;
      }
      if (error !== null && "code" in error && error.code === "EAGAIN") {
        // the pipe is full because its reader is slow
        setTimeout(() => this.#writeBytes(bytes), PIPE_FULL_MS).unref();
        return;
      }
      this.#isWriting = false;
      this.#writeWaiting();
    });
  }
}
