/**
 * Returns memory to the system when the process has become idle. V8 and the C library keep what a start or a burst has
 * needed, which is a third of a small server process.
 */
import { Session } from "node:inspector";
import { getHeapStatistics } from "node:v8";

const LOOK_MS = 5_000;
/** Share of a core below which the process is idle. */
const IDLE_SHARE = 0.05;
/** Growth in bytes since the last release that is worth another one. */
const GROWTH_BYTES = 8 * 2 ** 20;
/** Size in bytes of the largest heap that is collected. The process pauses for about 1 ms per MB. */
const HEAP_BYTES_MAX = 64 * 2 ** 20;

/** `trim` returns the free memory of the C library. */
export function releaseMemoryWhenIdle(trim = (): void => undefined): void {
  let usage = process.cpuUsage();
  let releasedAtBytes = 0;
  setInterval(() => {
    const { user, system } = process.cpuUsage(usage);
    usage = process.cpuUsage();
    const bytes = process.memoryUsage.rss();
    releasedAtBytes = Math.min(releasedAtBytes, bytes);
    if ((user + system) / 1_000 > IDLE_SHARE * LOOK_MS || bytes - releasedAtBytes < GROWTH_BYTES) return;
    if (getHeapStatistics().used_heap_size > HEAP_BYTES_MAX) return;
    // Only this call also shrinks the young generation. The session is within the process, and opens no port.
    const session = new Session();
    session.connect();
    session.post("HeapProfiler.collectGarbage", () => {
      setImmediate(() => session.disconnect());
      trim();
      releasedAtBytes = process.memoryUsage.rss();
    });
  }, LOOK_MS).unref();
}
