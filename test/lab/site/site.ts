/** Starts the site and waits until it serves, and removes it completely. */
import { existsSync, mkdirSync, rmSync } from "node:fs";
import { ananta, isReady, startAgent, startManager, startMux } from "./ananta.js";
import { makeBackend } from "./backends.js";
import { namespaces, removeNamespaces } from "./namespaces.js";
import { apply, siteObjects } from "./objects.js";
import { ALL_BACKENDS, CLIENT, FOLDER, hostsOf, inFolder, VIP, type Addresses, type Backend } from "./plan.js";
import { fallen, lastLines, untilOrFallen } from "./processes.js";
import { nextHops, startRouters } from "./router.js";
import { makeCertificate, startServices } from "./services.js";
import { writeSite } from "./site-file.js";
import { managerNumbers, muxNumbers, saveSize, type Size } from "./size.js";
import { wiring } from "./wiring.js";

/** The site without its Managers. */
export interface Site {
  readonly backends: readonly Backend[];
  /** Numbers of the hosts that have an agent. */
  readonly agents: readonly number[];
  readonly startMux: (n: number) => void;
  readonly startAgent: (n: number) => void;
  readonly manifests: readonly string[];
  /** One of the VIPs in the manifests. */
  readonly vip: Addresses;
}

const LAB: Site = {
  backends: ALL_BACKENDS,
  agents: hostsOf(ALL_BACKENDS),
  startMux,
  startAgent,
  manifests: siteObjects(),
  vip: VIP,
};

/** Throws if a site is up. */
export async function expectNone(): Promise<void> {
  if ((await namespaces()).length > 0 || existsSync(FOLDER))
    throw new Error("the lab is up already; npm run lab -- down takes it away");
}

export async function up(size: Size, site: Site = LAB): Promise<void> {
  await expectNone();
  mkdirSync(inFolder("logs"), { recursive: true });
  saveSize(size);
  await makeCertificate();
  await wiring().make(hostsOf(site.backends));
  for (const backend of site.backends) await makeBackend(backend);
  await writeSite();
  startRouters();
  for (const n of managerNumbers()) startManager(n);
  for (const backend of site.backends) startServices(backend);
  startServices({ name: "client", ...CLIENT });
  for (const n of muxNumbers()) site.startMux(n);
  for (const n of site.agents) site.startAgent(n);
  await explained(() => untilServing(size, site));
}

async function untilServing({ muxes }: Size, { agents, manifests, vip }: Site): Promise<void> {
  const servers = [...agents.map((n) => `host${n}`), ...muxNumbers().map((n) => `mux${n}`)];
  await untilOrFallen(`${servers.length} MUXes and hosts at the Managers`, async () => {
    const { length } = (await ananta("get muxes,hosts")).match(/\blive\b|replica \d/g) ?? [];
    return length >= servers.length;
  });
  await apply(manifests);
  await untilOrFallen(`${muxes} next hops at the routers`, async () => {
    const { ipv4, ipv6 } = await nextHops(vip);
    return ipv4 === muxes && ipv6 === muxes;
  });
  for (const server of servers) await untilOrFallen(`${server} to be ready`, () => isReady(server));
}

/** Adds the logs of the processes to an error, because they usually show the reason. */
async function explained(action: () => Promise<void>): Promise<void> {
  try {
    await action();
  } catch (caught) {
    const ended = fallen();
    const names = ended.length > 0 ? ended : ["manager1", "mux1", "host1"];
    const logs = names.map((name) => `--- ${name}${ended.length > 0 ? ", which has ended" : ""}\n${lastLines(name)}`);
    throw new Error([String(caught), ...logs].join("\n"), { cause: caught });
  }
}

/**
 * Ends all processes in the site's namespaces, and deletes the namespaces and all files. Works after a crash, and does
 * nothing if there is no site.
 */
export async function down(): Promise<void> {
  await removeNamespaces(await namespaces());
  rmSync(FOLDER, { recursive: true, force: true });
}

/** Removes the site if the run is interrupted. */
export function downIfInterrupted(): void {
  for (const signal of ["SIGINT", "SIGTERM", "SIGHUP"] as const)
    process.once(signal, () => void down().finally(() => process.exit(1)));
}
