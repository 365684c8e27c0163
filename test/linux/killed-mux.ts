/** A MUX that the test kills. Before, it starts a process that outlives it, and prints that process's id. */
import { spawn } from "node:child_process";
import { MuxOnCable } from "./mux-on-cable.js";

new MuxOnCable([], {}, process.env["HOOKS"] === "classic" ? "classic" : undefined);
const heir = spawn("sleep", ["600"], { detached: true, stdio: "ignore" });
process.stdout.write(`${heir.pid}\n`);
