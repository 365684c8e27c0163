/** Fetches the current build of a Debian kernel, without installing it. Unpacked kernels are kept for later runs. */
import { existsSync, mkdirSync, mkdtempSync, readdirSync, renameSync, rmSync } from "node:fs";
import { homedir } from "node:os";
import { join } from "node:path";
import { shell } from "../site/commands.js";

/** The packages of Debian 12 that depend on the current build of each series. */
const META_PACKAGES = { "6.1": "linux-image-amd64", "6.12": "linux-image-6.12-amd64" } as const;
export type Series = keyof typeof META_PACKAGES;
export const SERIES = Object.keys(META_PACKAGES) as readonly Series[];

export interface Kernel {
  /** As `uname -r` prints it. */
  readonly release: string;
  /** Path of the file that qemu boots. */
  readonly image: string;
  /** Folder with lib/modules, for `modprobe --dirname`. */
  readonly folder: string;
  /** Further words of its command line, on x86-64. */
  readonly parameters?: string;
}

export const CACHE = join(process.env["XDG_CACHE_HOME"] ?? join(homedir(), ".cache"), "ananta", "kernels");
export const FETCH_SECONDS = 600;

export async function debianKernel(series: Series): Promise<Kernel> {
  mkdirSync(CACHE, { recursive: true });
  try {
    return await fetched(series);
  } catch {
    await shell("apt-get update -q", FETCH_SECONDS); // the lists are missing, or name a build that has been withdrawn
    return fetched(series);
  }
}

async function fetched(series: Series): Promise<Kernel> {
  const release = await releaseOf(META_PACKAGES[series]);
  if (release?.startsWith(`${series}.`) !== true)
    throw new Error(`apt knows no Linux ${series} as ${META_PACKAGES[series]}; it needs the sources of Debian 12`);
  const kernel = await unpackedKernel(release, CACHE);
  for (const other of readdirSync(CACHE))
    if (other.startsWith(`${series}.`) && other !== release) rmSync(join(CACHE, other), { recursive: true });
  return kernel;
}

/** Returns the release on which a package depends. `apt`: options that choose other sources than this machine's. */
export const releaseOf = async (metaPackage: string, apt = ""): Promise<string | undefined> =>
  /Depends: linux-image-(\S+)/.exec(await shell(`LC_ALL=C apt-cache ${apt} depends ${metaPackage}`))?.[1];

/** Fetches the kernel into a folder below `parent`, unless it is there. */
export async function unpackedKernel(release: string, parent: string, apt = ""): Promise<Kernel> {
  const folder = join(parent, release);
  if (!existsSync(folder)) await unpack(release, folder, apt);
  return { release, image: join(folder, "boot", `vmlinuz-${release}`), folder };
}

/** The folder appears when it is complete. */
async function unpack(release: string, folder: string, apt: string): Promise<void> {
  const work = mkdtempSync(join(CACHE, "unpacking-"));
  const unused = ["sound", "drivers/gpu", "drivers/media", "drivers/net/ethernet", "drivers/net/wireless"];
  try {
    await shell(
      `cd ${work}
       apt-get ${apt} download -q linux-image-${release}
       mkdir kernel
       set -o pipefail
       dpkg-deb --fsys-tarfile *.deb | tar -x -C kernel ${unused.map((path) => `--exclude=kernel/${path}`).join(" ")}
       [ -e kernel/lib ] || mv kernel/usr/lib kernel/lib
       /sbin/depmod --basedir kernel ${release}`,
      FETCH_SECONDS,
    );
    if (!existsSync(folder)) renameSync(join(work, "kernel"), folder);
  } finally {
    rmSync(work, { recursive: true, force: true });
  }
}
