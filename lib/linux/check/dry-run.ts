/** Dry run of startup steps for `--check`. Each step is undone at once, and reports the error that a start would. */
import { accessSync, constants, existsSync, statSync } from "node:fs";
import { dirname, resolve } from "node:path";
import { messageOf } from "../../core/errors.js";
import { checkListenAddress } from "../../runtime/node/address.js";
import { OpsServer } from "../../runtime/ops-http.js";
import { type Finding, obstacle, ok } from "./finding.js";

/** `load` loads the maps and programs of a start, and closes them. */
export async function programsFinding(load: () => Promise<void>): Promise<Finding> {
  try {
    await load();
    return ok("programs", "the kernel accepts the eBPF programs");
  } catch (caught) {
    return obstacle("programs", messageOf(caught));
  }
}

/** The HTTP server for metrics and health. */
export interface Listener {
  /** "host:port"; null: there is none. */
  readonly opsAddress: string | null;
  readonly mayListenBeyondLoopback: boolean;
}

/** Tries to listen on `opsAddress`, unless `isRunning`: the running process of this role then has the port. */
export async function listenerFindings(
  { opsAddress, mayListenBeyondLoopback: insecure }: Listener,
  isRunning: boolean,
): Promise<readonly Finding[]> {
  if (opsAddress === null) return [];
  try {
    checkListenAddress(opsAddress, insecure);
    if (isRunning) return [ok("opsAddress", `${opsAddress} is left to the running process`)];
    const server = new OpsServer({ metrics: () => Promise.resolve(""), ready: () => [] });
    await server.listen(opsAddress, { insecure });
    await server.stop();
    return [ok("opsAddress", `${opsAddress} is free`)];
  } catch (caught) {
    return [obstacle("opsAddress", messageOf(caught))];
  }
}

/** Checks that the folder is writable. Creates nothing: a root-owned folder would lock out the systemd unit's user. */
export function dataFolderFinding(folder: string): Finding {
  let existing = resolve(folder);
  while (!existsSync(existing)) existing = dirname(existing);
  const refuse = (reason: string): Finding =>
    obstacle("dataFolder", `${existing} ${reason}; choose another dataFolder`);
  if (!statSync(existing).isDirectory()) return refuse("is not a folder");
  try {
    accessSync(existing, constants.W_OK | constants.X_OK);
    return ok("dataFolder", `${folder} can be written`);
  } catch (caught) {
    return refuse(`cannot be written (${(caught as NodeJS.ErrnoException).code ?? ""})`);
  }
}
