/** The files of a bare Debian server with nginx. They are fetched once, and kept for later runs. */
import { createHash } from "node:crypto";
import { existsSync, mkdirSync, mkdtempSync, readdirSync, renameSync } from "node:fs";
import { homedir } from "node:os";
import { join } from "node:path";
import { shell } from "../site/commands.js";

const SUITE = "bookworm";
/** Packages beside Debian's essential ones. Checks use faketime for a wrong clock. */
const PACKAGES = ["systemd-sysv", "iproute2", "libatomic1", "nginx-light", "curl", "faketime"];

const NGINX_SITE = `server {
  listen 80;
  access_log off;
  keepalive_requests 1000000;
  return 200 "$hostname\\n";
}`;

/** Runs in the folder of the new image. Each system gets its own identity at its first start. */
const PREPARATION = `
echo '${NGINX_SITE}' >etc/nginx/sites-available/default
sed -i 's/^worker_processes .*/worker_processes 1;/' etc/nginx/nginx.conf
systemctl --quiet --root . enable systemd-networkd
systemctl --quiet --root . mask apt-daily.timer apt-daily-upgrade.timer
: >etc/machine-id
: >etc/resolv.conf
rm -f var/cache/apt/archives/*.deb`;

const CACHE = join(process.env["XDG_CACHE_HOME"] ?? join(homedir(), ".cache"), "ananta", "systems");
const RECIPE = createHash("sha256").update(`${PACKAGES.join()}${PREPARATION}`).digest("hex").slice(0, 8);
const FETCH_SECONDS = 900;

export const IMAGE = join(CACHE, `${SUITE}-${RECIPE}`);

/** Returns the Debian mirror of this machine; "" leaves the choice to debootstrap. */
async function mirror(): Promise<string> {
  const sources = await shell("apt-get update --print-uris 2>/dev/null || true");
  return new RegExp(`^'(https?://\\S+)/dists/${SUITE}/InRelease'`, "m").exec(sources)?.[1] ?? "";
}

/** The folder `IMAGE` appears when it is complete. */
export async function fetchImage(say: (line: string) => void): Promise<void> {
  if (existsSync(IMAGE)) return;
  say(`fetching Debian into ${IMAGE}`);
  mkdirSync(CACHE, { recursive: true });
  const work = mkdtempSync(join(CACHE, "fetching-"));
  try {
    // The mounts of debootstrap end with its namespace, also if it is killed.
    await shell(
      `chmod 755 ${work}
       unshare --mount debootstrap --variant=minbase --include=${PACKAGES.join()} ${SUITE} ${work} ${await mirror()}
       cd ${work}
       ${PREPARATION}`,
      FETCH_SECONDS,
    );
    if (!existsSync(IMAGE)) renameSync(work, IMAGE);
  } finally {
    await shell(`rm -rf --one-file-system ${work}`);
  }
}

/** Returns the files that install further packages on a system. */
export async function fetchPackages(...names: readonly string[]): Promise<readonly string[]> {
  const folder = `${IMAGE}+${names.join("+")}`;
  if (!existsSync(folder)) {
    const work = mkdtempSync(join(CACHE, "fetching-"));
    const options = `-o Dir=${IMAGE} -o Dir::State::lists=${work}/lists -o Dir::Cache=${work} -o Debug::NoLocking=1`;
    await shell(
      `mkdir -p ${work}/{lists,archives}/partial
       apt-get ${options} update
       apt-get ${options} -o Dir::State::status=${IMAGE}/var/lib/dpkg/status -yd --no-install-recommends install ${names.join(" ")}
       mv ${work}/archives ${folder}`,
      FETCH_SECONDS,
    ).finally(() => shell(`rm -rf ${work}`));
  }
  return readdirSync(folder).flatMap((name) => (name.endsWith(".deb") ? join(folder, name) : []));
}
