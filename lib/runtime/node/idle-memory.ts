/**
 * Returns memory to the system when the process has become idle. V8 and malloc keep the memory that the start or a
 * burst needed, which is a third of a small server process.
 */
import { Session } from "node:inspector";
import { getHeapStatistics } from "node:v8";
import { IDLE_TICKER_MS, TICKER_MS, untilNext } from "../periodic.js";
import { nodeClock } from "./clock.js";

/** Interval in ms of the idle checks. Each runs shortly after a tick, when heartbeats have been sent and answered. */
const LOOK_MS = 6 * IDLE_TICKER_MS;
/** Share of a core below which the process is idle. */
const IDLE_SHARE = 0.05;
/** Change of the RSS in bytes that makes a release due. A fall counts too: shrinking tables can hide new garbage. */
const CHANGE_BYTES = 8 * 2 ** 20;
/** Largest heap that is collected: a collection pauses the process for about 1 ms of CPU time per live MB. */
const HEAP_BYTES_MAX = 64 * 2 ** 20;

export interface IdleMemoryOptions {
  /** Gives the free memory of the C library back to the system. */
  readonly trim?: () => void;
  /** Size in bytes of the largest heap that is collected, garbage included. Default: 64 MiB. */
  readonly heapBytesMax?: number;
  /** False while peers would mistake a GC pause for a failure. Under load a pause can exceed an election timeout. */
  readonly mayPause?: () => boolean;
}

export function releaseMemoryWhenIdle(options: IdleMemoryOptions = {}): void {
  const { trim, heapBytesMax = HEAP_BYTES_MAX, mayPause = () => true } = options;
  let usage = process.cpuUsage();
  let releasedAtBytes = 0; // 0: a release is due
  const schedule = (): void => void setTimeout(look, untilNext(nodeClock, LOOK_MS) + TICKER_MS / 2).unref();
  const look = (): void => {
    schedule();
    const { user, system } = process.cpuUsage(usage);
    usage = process.cpuUsage();
    if (Math.abs(process.memoryUsage.rss() - releasedAtBytes) >= CHANGE_BYTES) releasedAtBytes = 0;
    if ((user + system) / 1_000 > IDLE_SHARE * LOOK_MS || releasedAtBytes !== 0) return;
    if (getHeapStatistics().used_heap_size > heapBytesMax || !mayPause()) return;
    // Only this call also shrinks the young generation. The session is within the process, and opens no port.
    const session = new Session();
    session.connect();
    session.post("HeapProfiler.collectGarbage", () => {
      setImmediate(() => session.disconnect());
      trim?.();
      releasedAtBytes = process.memoryUsage.rss();
    });
  };
  schedule();
}
