/** Id of this boot of the server (random(4)). It cannot change while a process runs. */
import { readFileSync } from "node:fs";
import { orNull } from "../core/errors.js";

/** Returns null if the system has no boot id. */
export const serverBootId = (): string | null =>
  orNull(() => readFileSync("/proc/sys/kernel/random/boot_id", "utf8").trim());
