/**
 * Makes V8 compile each function to baseline machine code at its first call. Import this file before all others.
 *
 * An idle Manager or MUX calls each function only some ten times a second. With V8's defaults it interprets most of
 * them for the first minutes, which takes two to three times as long. The flags are set here instead of on the command
 * line, so that they hold for every way to start a process.
 */
import { setFlagsFromString } from "node:v8";

setFlagsFromString("--no-lazy-feedback-allocation");
setFlagsFromString("--always-sparkplug");
// V8 would collect the whole heap up to three times after each start, for 0.2 s. `idle-memory.ts` does it once.
setFlagsFromString("--no-memory-reducer-for-small-heaps");
