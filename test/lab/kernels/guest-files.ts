/**
 * The files of a guest. It has no disk: its root is in memory, and these folders of this machine are mounted by 9p.
 *
 *     /usr          this machine's, read-only: systemd, ip, nginx, libbpf
 *     /usr/local    Node.js and Ananta, placed as `npm install -g` does
 *     /kernel       the kernel's modules, which it loads when it needs them
 *     /share        scripts, settings and logs; the only one that the guest can write
 *
 * The guest with another processor cannot run this machine's programs. Its root is a disk, with the last two folders.
 */
import { mkdirSync, rmSync, writeFileSync } from "node:fs";
import { basename, join } from "node:path";
import { shell } from "../site/commands.js";
import { inFolder } from "../site/plan.js";
import type { Kernel } from "./debian-kernel.js";
import { BUSYBOX } from "./requirements.js";

export const USR_LOCAL = inFolder("usr-local");
/** Folder of the package, as the guest sees it. */
export const PACKAGE = "/usr/local/lib/node_modules/ananta";

/** Copies the build, so that a user without rights can read it, and another build does not disturb the guests. */
export async function installAnanta(): Promise<void> {
  const folder = PACKAGE.replace("/usr/local", USR_LOCAL);
  await shell(
    `mkdir -p ${folder} ${USR_LOCAL}/bin
     cp ${process.execPath} ${USR_LOCAL}/bin/node
     packages=$(npm ls --omit=dev --all --parseable | tail -n +2 | xargs realpath --no-symlinks --relative-to=.)
     cp -r --parents package.json dist proto $packages ${folder}
     for role in manager mux agent; do
       chmod +x ${folder}/dist/$role/main.js
       ln -s ${PACKAGE}/dist/$role/main.js ${USR_LOCAL}/bin/ananta-$role
     done
     chmod -R a+rX ${USR_LOCAL}`,
    300,
  );
}

/** The files of a guest that runs a system of its own. */
export interface OwnSystem {
  /** Path of an ext4 image. */
  readonly disk: string;
  /** Path of a static busybox for its processor. */
  readonly busybox: string;
}

/** The first process. It builds the root, and hands over to systemd. */
const init = (hasDisk: boolean): string => `#!/busybox sh
set -e
for module in $(/busybox cat /modules); do /busybox insmod /$module; done
/busybox mkdir /new
/busybox mount -t devtmpfs dev /dev
/busybox mount ${hasDisk ? "-t ext4 /dev/vda" : "-t tmpfs -o mode=755 root"} /new
cd /new
/busybox mkdir -p usr kernel share dev proc sys run tmp root var/lib/nginx var/log
/busybox ln -sfn usr/bin usr/sbin usr/lib usr/lib64 .
/busybox ln -sfn ../run var/run
/busybox cp -r /etc .
options=trans=virtio,version=9p2000.L,msize=512000
for folder in ${hasDisk ? "" : "usr usr/local"} kernel; do
  /busybox mount -t 9p -o $options,cache=loose,ro $folder $folder
done
/busybox mount -t 9p -o $options share share
exec /busybox switch_root /new /lib/systemd/systemd
`;

/** Runs /share/N.sh for each number N that comes on the second serial line, and answers with N and the exit code. */
const COMMANDS = `echo /etc/modprobe >/proc/sys/kernel/modprobe
line=/dev/ttyS1
[ "$HOSTTYPE" = x86_64 ] || line=/dev/ttyS0 # there the console is a ttyAMA
exec 3<>$line
stty raw -echo <&3
echo ready >&3
while read -r n <&3; do
  { bash -e /share/$n.sh </dev/null >/share/$n.out 2>&1 3>&-; echo "$n $?" >&3; } &
done
`;

const ETC: Readonly<Record<string, string>> = {
  passwd: "root:x:0:0::/root:/bin/bash\nnobody:x:65534:65534::/:/bin/false\n",
  group: "root:x:0:\nnogroup:x:65534:\n",
  "machine-id": `${"1".repeat(32)}\n`,
  "resolv.conf": "",
  modprobe: '#!/bin/sh\nexec /sbin/modprobe --dirname /kernel "$@"\n',
  commands: COMMANDS,
  "systemd/system/commands.service": "[Unit]\nDefaultDependencies=no\n[Service]\nExecStart=/bin/bash /etc/commands\n",
};

const fileOf = (module: string): string => basename(module, ".xz");

/** Returns the path of a new first file system for this kernel. */
export async function makeInitrd({ folder, release }: Kernel, own?: OwnSystem): Promise<string> {
  const root = inFolder("initrd");
  rmSync(root, { recursive: true, force: true });
  mkdirSync(join(root, "etc/systemd/system"), { recursive: true });
  const wanted = `virtio_pci 9pnet_virtio 9p ${own ? "virtio_blk crc32c_generic ext4" : ""}`;
  const needs = await shell(
    `/sbin/modprobe --dirname ${folder} --set-version ${release} --show-depends --all ${wanted}`,
  );
  const modules = [...new Set([...needs.matchAll(/^insmod (\S+)/gm)].map(([, path = ""]) => path))];
  for (const path of modules) await shell(`xz --decompress --stdout --force ${path} >${join(root, fileOf(path))}`);
  writeFileSync(join(root, "modules"), modules.map(fileOf).join("\n"));
  writeFileSync(join(root, "init"), init(own !== undefined));
  for (const [name, text] of Object.entries(ETC)) writeFileSync(join(root, "etc", name), text);
  await shell(
    `cd ${root}; mkdir dev; cp ${own?.busybox ?? BUSYBOX} busybox; chmod -R a+rX .; chmod +x init etc/modprobe
     find . | cpio --quiet --create --format newc >${root}.cpio`,
  );
  return `${root}.cpio`;
}
