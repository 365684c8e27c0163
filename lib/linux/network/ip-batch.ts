import { spawnSync } from "node:child_process";

/** Runs commands of the program `ip`, and goes on after those that fail. */
export function ipBatch(commands: readonly string[]): void {
  spawnSync("ip", ["-force", "-batch", "-"], { input: commands.join("\n"), stdio: ["pipe", "ignore", "ignore"] });
}
