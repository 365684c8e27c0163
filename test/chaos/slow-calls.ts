/** Delays the calls of a child to disks and name servers while a flag file exists. `reroute.ts` installs it. */
import dns from "node:dns";
import { existsSync } from "node:fs";
import { open } from "node:fs/promises";
import { isIP } from "node:net";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";

/** Delay in ms of each kind of call. The flag file has the name of the kind. */
export const DELAYS_MS = { syncs: 300, lookUps: 3_000 };

type Call = (this: unknown, ...args: unknown[]) => Promise<unknown>;

export async function installDelays(flags: string): Promise<void> {
  const delay = (kind: keyof typeof DELAYS_MS, owner: object, method: string, isMeant = (_: unknown[]) => true) => {
    const methods = owner as Record<string, Call>;
    const call = methods[method]!; // all are named below
    methods[method] = async function (...args) {
      if (isMeant(args) && existsSync(join(flags, kind))) await sleep(DELAYS_MS[kind]);
      return call.apply(this, args);
    };
  };
  const { Level } = await import("level");
  const isSynced = (args: unknown[]): boolean => (args.at(-1) as { readonly sync?: boolean }).sync === true;
  for (const method of ["_batch", "_put", "_del"]) delay("syncs", Level.prototype, method, isSynced);
  const file = await open(process.execPath); // the class of open files is not exported
  for (const method of ["sync", "datasync"]) delay("syncs", Object.getPrototypeOf(file) as object, method);
  await file.close();
  // gRPC uses the function with a promise, and listeners the one with a callback.
  for (const owner of [dns.promises, dns]) delay("lookUps", owner, "lookup", ([name]) => isIP(String(name)) === 0);
}
