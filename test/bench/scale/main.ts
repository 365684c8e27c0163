/**
 * A Manager as in production, with a monitor of its event loop, which starts when all modules are loaded: this is over
 * before any client is served. ANANTA_STALL_FILE is the file for the measured blocks.
 */
import { runManager } from "../../../manager/run.js";
import { watchStalls } from "./stall-watch.js";

const file = process.env["ANANTA_STALL_FILE"];
if (file !== undefined) watchStalls(file);
await runManager();
