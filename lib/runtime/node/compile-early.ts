/**
 * Lets V8 compile each function to simple machine code when it is first called. Import this file before all others.
 *
 * An idle Manager or MUX calls each function only some ten times a second. With V8's defaults it interprets most of
 * them for the first minutes, which takes two to three times as long. The flags are set here instead of on the command
 * line, so that they hold for every way to start a process.
 */
import { setFlagsFromString } from "node:v8";

/** Age of the process in s until which V8's memory reducer has not run. It waits 8 s (`gc-memory-reducer-start-delay-ms`). */
const NO_COLLECTION_SECONDS = 7;

setFlagsFromString("--no-lazy-feedback-allocation");
setFlagsFromString("--always-sparkplug");
// V8 would collect the whole heap up to three times after each start, for 0.2 s. `idle-memory.ts` does it once.
setFlagsFromString("--no-memory-reducer-for-small-heaps");
// Later versions print an error for this flag. V8 ends the process with SIGTRAP if it is set between two of those
// collections, as can happen when a busy machine takes long to load the modules.
if (process.versions.node.startsWith("20.") && process.uptime() < NO_COLLECTION_SECONDS)
  setFlagsFromString("--memory-reducer-single-gc");
