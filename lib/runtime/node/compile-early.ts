/**
 * Lets V8 compile a function after a sixth of the work that it waits for by default. Import this file before all
 * others.
 *
 * An idle Manager or MUX calls each function only some hundred times a second. With V8's defaults it interprets most of
 * them for the first minutes, which takes two to three times as long. The flags are set here instead of on the command
 * line, so that they hold for every way to start a process.
 */
import { setFlagsFromString } from "node:v8";

setFlagsFromString("--no-lazy-feedback-allocation");
// Later versions have Maglev, a compiler that begins early anyway. They print an error for this flag.
if (process.versions.node.startsWith("20.")) setFlagsFromString("--interrupt-budget=10000");
