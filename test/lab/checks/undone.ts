/** Changes of the lab's site that last until the end of the present check. */
import { writeFileSync } from "node:fs";
import { until } from "../../kit/until.js";
import { ananta, isReady, startMux, type MuxOptions } from "../site/ananta.js";
import { on } from "../site/commands.js";
import { apply, siteObjects } from "../site/objects.js";
import { inFolder } from "../site/plan.js";
import { signal, stopProcess } from "../site/processes.js";
import { startMuxDaemon, stopMuxDaemon } from "../site/router.js";
import { muxNumbers } from "../site/size.js";
import { defer } from "./check.js";

/** Manifests of the present check's own objects, by their lines with kind and name. */
const created = new Map<string, string>();

/** Applies objects that the site does not have. A check may apply them again, with other fields. */
export async function create(manifests: readonly string[]): Promise<void> {
  if (created.size === 0) defer(deleteCreated);
  for (const manifest of manifests) created.set(/^kind: .*\n.*/m.exec(manifest)?.[0] ?? manifest, manifest);
  await apply(manifests);
}

async function deleteCreated(): Promise<void> {
  const file = inFolder("delete.yaml");
  writeFileSync(file, [...created.values()].join("---"));
  created.clear();
  await ananta(`delete -f ${file} --ignore-not-found`);
}

/** Applies other fields to objects of the site. */
export async function changeObjects(manifests: readonly string[]): Promise<void> {
  defer(() => apply(siteObjects()));
  await apply(manifests);
}

/** Runs `script` on a server now, and `undo` at the end. */
export async function changeServer(server: string, script: string, undo: string): Promise<void> {
  await on(server, script);
  defer(() => on(server, undo));
}

/** Adds a table of nftables, such as "ip lab", with these chains. */
export const addTable = (server: string, table: string, chains: string): Promise<void> =>
  changeServer(server, `nft 'table ${table} { ${chains}\n}'`, `nft delete table ${table}`);

let captureCount = 0;

/** Starts `ananta capture` with these options, and returns its name. A name is taken for a day after its capture. */
export async function startCapture(options: string): Promise<string> {
  const name = `lab-${process.pid}-${++captureCount}`;
  await ananta(`capture start --name ${name} ${options}`);
  defer(() => ananta(`capture stop ${name}`));
  return name;
}

/** Sends a signal that ends or stops a MUX. */
export function loseMux(n: number, kind: NodeJS.Signals, options: MuxOptions = {}): void {
  signal(`mux${n}`, kind);
  defer(async () => {
    await stopProcess(`mux${n}`, "SIGKILL");
    startMux(n, options);
    await until(`mux${n} to be ready`, () => isReady(`mux${n}`));
  });
}

/** Restarts all MUXes at once. With `routes: kernel`, BIRD runs beside each. */
export async function restartMuxes(options: MuxOptions = {}): Promise<void> {
  await Promise.all(
    muxNumbers().map(async (n) => {
      await stopProcess(`mux${n}`);
      await stopMuxDaemon(n);
    }),
  );
  for (const n of muxNumbers()) {
    if (options.routes === "kernel") startMuxDaemon(n);
    startMux(n, options);
  }
  for (const n of muxNumbers()) await until(`mux${n} to be ready`, () => isReady(`mux${n}`));
}

/** Restarts all MUXes with other settings. */
export async function changeMuxes(options: MuxOptions): Promise<void> {
  defer(restartMuxes);
  await restartMuxes(options);
}
