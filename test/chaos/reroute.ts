/**
 * Preloaded into every child of a chaos run. It redirects connections to a Manager to the proxy in between.
 * Configuration, membership and addresses in the log stay unchanged, and the product does not notice it. Where a small
 * file system cannot be mounted, it also pretends that a disk is full while a flag file exists: that of the process's
 * data, or that of all logs.
 */
import fs, { existsSync, readFileSync, type StatsFs } from "node:fs";
import fsPromises from "node:fs/promises";
import { syncBuiltinESMExports } from "node:module";
import { Socket } from "node:net";
import { basename } from "node:path";
import { getHeapCodeStatistics, setFlagsFromString } from "node:v8";
import { runInNewContext } from "node:vm";
import { installDelays } from "./slow-calls.js";
import type { Memory } from "./soak/growth.js";
import { installClockSteps } from "./stepped-clock.js";

/** For each child by name: the proxy's port by the Manager's port. */
export type Routes = Readonly<Record<string, Readonly<Record<string, number>>>>;

/** Name of the flag file of the disk with all logs. */
export const LOG_DISK = "log";

/** Interval in ms of the measurements of the heap. Each stops the process for a garbage collection. */
const HEAP_MS = 60_000;

interface Target {
  host?: string;
  port?: number | string;
}
type Connect = (this: Socket, ...args: unknown[]) => Socket;

const file = process.env["ANANTA_CHAOS_ROUTES"];
const config = process.argv[process.argv.indexOf("--config") + 1] ?? "";
if (file !== undefined && process.argv.includes("--config")) {
  const routes = (JSON.parse(readFileSync(file, "utf8")) as Routes)[basename(config, ".json")] ?? {};
  const connect = Socket.prototype.connect as Connect;
  const routed: Connect = function (this: Socket, ...args) {
    // `net.connect` passes its arguments as one array of [options, callback].
    const list: unknown[] = Array.isArray(args[0]) ? args[0] : args;
    const target = list[0] as Target | null;
    const port = typeof target === "object" ? routes[String(target?.port)] : undefined;
    // Joined servers have addresses of their own on loopback, and the proxies have one.
    const host = target?.host?.startsWith("127.") === true ? "127.0.0.1" : target?.host;
    if (port !== undefined) list[0] = { ...target, host, port };
    return connect.apply(this, args);
  };
  Socket.prototype.connect = routed;
}

const full = process.env["ANANTA_CHAOS_FULL"];
if (full !== undefined) {
  const isDataFull = (): boolean => existsSync(`${full}/${basename(config, ".json")}`);
  const statfs = fsPromises.statfs as (path: string) => Promise<StatsFs>;
  const shim = async (path: string): Promise<StatsFs> => {
    const found = await statfs(path);
    return isDataFull() ? Object.assign(found, { bavail: 0, bfree: 0 }) : found;
  };
  fsPromises.statfs = shim as typeof fsPromises.statfs;
  refuseLogLines(`${full}/${LOG_DISK}`);
  syncBuiltinESMExports();
  const mode = process.env["ANANTA_CHAOS_MODE"];
  if (mode === "slow" || mode === "all") await installDelays(full);
  if (mode === "all") installClockSteps(`${full}/${basename(config, ".json")}.clock`);
  if (mode === "soak") reportMemory(`${full}/${basename(config, ".json")}.memory`);
}

function reportMemory(path: string): void {
  setFlagsFromString("--expose-gc");
  const collect = runInNewContext("gc") as () => void;
  const report = (): void => {
    collect();
    collect(); // the first one frees dead buffers in the background, and the second one waits for that
    const { heapUsed, external, rss } = process.memoryUsage();
    const code = getHeapCodeStatistics();
    const codeBytes = code.code_and_metadata_size + code.bytecode_and_metadata_size;
    const memory: Memory = { heapBytes: heapUsed + external - codeBytes, codeBytes, residentBytes: rss };
    fs.writeFileSync(`${path}.new`, JSON.stringify(memory));
    fs.renameSync(`${path}.new`, path);
  };
  report();
  setInterval(report, HEAP_MS).unref();
}

/** Lets writes to stdout and stderr fail while the flag file exists. */
function refuseLogLines(flag: string): void {
  const isRefused = (fd: number): boolean => fd <= 2 && existsSync(flag);
  const noSpace = (): Error => Object.assign(new Error("ENOSPC: no space left on device, write"), { code: "ENOSPC" });
  type Write = (fd: number, ...others: unknown[]) => void;
  type WriteSync = (fd: number, ...others: unknown[]) => number;
  const [write, writeSync] = [fs.write as Write, fs.writeSync as WriteSync];
  fs.write = ((fd: number, ...others: unknown[]): void => {
    if (isRefused(fd)) setImmediate(others.at(-1) as (error: Error) => void, noSpace());
    else write(fd, ...others);
  }) as typeof fs.write;
  fs.writeSync = (fd: number, ...others: unknown[]): number => {
    if (isRefused(fd)) throw noSpace();
    return writeSync(fd, ...others);
  };
}
