/**
 * Loads the parts that call the kernel only when they are needed. With `io.kind: fabric` the product therefore runs on
 * every system.
 */
import { AnantaError } from "../core/errors.js";
import type * as serverProcess from "./server-process.js";

export type ServerProcess = typeof serverProcess;

/**
 * Rejects with FAILED_PRECONDITION if the system is not Linux, or if koffi, an optional dependency, is not installed.
 */
export async function loadServerProcess(): Promise<ServerProcess> {
  if (process.platform !== "linux")
    throw new AnantaError(
      "FAILED_PRECONDITION",
      `network interfaces are used on Linux only; this is ${process.platform}`,
    );
  try {
    return await import("./server-process.js");
  } catch (caught) {
    if (!(caught instanceof Error && caught.message.includes("koffi"))) throw caught;
    throw new AnantaError(
      "FAILED_PRECONDITION",
      "the package koffi is missing; run npm install --include=optional in Ananta's folder",
    );
  }
}
