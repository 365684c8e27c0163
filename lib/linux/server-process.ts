/** Common tasks of MUX and Host Agent on a server's interfaces: examine the server, and claim it. */
import { AnantaError } from "../core/errors.js";
import type { Log } from "../runtime/env.js";
import { type IdleMemoryOptions, releaseMemoryWhenIdle } from "../runtime/node/idle-memory.js";
import { refuseUnfit } from "./check/refuse.js";
import { type Finding, obstacle } from "./check/finding.js";
import { type Listener, listenerFindings, programsFinding } from "./check/dry-run.js";
import type { Server } from "./check/server-facts.js";
import { checkOthers, thisServer } from "./check/server.js";
import { HostNetwork } from "./network/host-network.js";
import { claimServer, isRunning } from "./instance.js";
import { mapLargeBlocks, trimMemory } from "./malloc.js";
import type { Removal } from "./removal.js";
import { type Uplink, uplinkOf, type UplinkSettings } from "./network/uplink.js";

/** Throws FAILED_PRECONDITION if the interface does not exist or lacks something. */
export const readUplink = (settings: UplinkSettings): Uplink => uplinkOf(settings, HostNetwork.shared.view);

export interface ServerUse {
  readonly uplink: Uplink;
  readonly managers: readonly string[];
  /** Returns the findings about this server. */
  readonly judge: (server: Server) => readonly Finding[];
  /** Loads the maps and programs of a start, attaches none, and closes them. Throws as the start would. */
  readonly loadPrograms: (server: Server) => Promise<void>;
}

/** The parts of a server that a start would use. */
export interface PreparedStart extends Listener {
  readonly use: ServerUse;
}

/**
 * Does a dry run of a start and returns all findings, for `--check`. It runs every step that affects neither interfaces
 * nor a running process of this `role`. A FAILED_PRECONDITION that `prepare` throws becomes a finding too.
 */
export async function inspectServer(role: string, prepare: () => PreparedStart): Promise<readonly Finding[]> {
  try {
    const { use, ...listener } = prepare();
    const server = thisServer(use.uplink, await isRunning(role));
    const findings = use.judge(server);
    // Without libbpf or a capability, loading the programs would only repeat that error.
    const canLoad = !findings.some(({ name, level }) => level === "error" && NEEDED_TO_LOAD.has(name));
    return [
      ...findings,
      ...(canLoad ? [await programsFinding(() => use.loadPrograms(server))] : []),
      ...(await listenerFindings(listener, server.isRunning)),
      ...(await checkOthers(use.uplink, use.managers)),
    ];
  } catch (caught) {
    if (caught instanceof AnantaError && caught.code === "FAILED_PRECONDITION")
      return [obstacle("interface", caught.message)];
    throw caught;
  }
}

const NEEDED_TO_LOAD: ReadonlySet<string> = new Set(["libbpf", "capabilities"]);

export interface ServerPlace {
  readonly leave: () => void;
}

/**
 * Prepares a start. Rejects with FAILED_PRECONDITION if another process of this `role` runs here, or if packets would
 * be lost without any error.
 */
export async function occupyServer(role: string, { uplink, judge }: ServerUse, log: Log): Promise<ServerPlace> {
  const release = await claimServer(role);
  refuseUnfit(judge(thisServer(uplink, false)), log);
  return { leave: release };
}

/** Removes neighbour entries that the kernel keeps for a process that was killed. For `--remove`. */
export const neighbourRemoval: Removal = { part: "neighbours", remove: () => HostNetwork.shared.removeNeighbours() };

/** Rejects with FAILED_PRECONDITION while a process of this `role` runs. For `--remove`. */
export async function checkStopped(role: string): Promise<void> {
  (await claimServer(role))();
}

/** Tunes malloc, and releases unused memory when the process is idle. Call it before the tables are created. */
export function saveMemory(options: Pick<IdleMemoryOptions, "heapBytesMax"> = {}): void {
  mapLargeBlocks();
  releaseMemoryWhenIdle({ ...options, trim: trimMemory });
}
