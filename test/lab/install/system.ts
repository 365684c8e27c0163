/**
 * A Debian server with systemd as process 1, in systemd-nspawn. Its disk is an overlay of the image. It has a network
 * namespace and a cgroup of its own. /sys and /proc/sys are read-only but for its network, and it can neither set the
 * clock nor load modules.
 */
import { spawn } from "node:child_process";
import { closeSync, copyFileSync, existsSync, mkdirSync, openSync, readFileSync, writeFileSync } from "node:fs";
import { basename, dirname, join } from "node:path";
import { until } from "../../kit/until.js";
import { CommandError, on, shell } from "../site/commands.js";
import { removeNamespaces } from "../site/namespaces.js";
import { makeServer, plugIn } from "../site/network.js";
import { inFolder, SITE } from "../site/plan.js";
import { lastLines, logFile } from "../site/processes.js";
import { IMAGE } from "./debian-image.js";
import { CGROUPS } from "./requirements.js";

const COMMAND_SECONDS = 180;

const NSPAWN_OPTIONS = [
  "--boot --quiet --console=read-only --register=no --keep-unit --settings=no",
  "--link-journal=no --resolv-conf=off --timezone=off --private-network",
  // A MUX and a Host Agent need these beside the defaults.
  "--capability=CAP_BPF,CAP_PERFMON,CAP_IPC_LOCK --system-call-filter='bpf @pkey'",
  "--bind=/run/systemd/nspawn/tun:/dev/net/tun",
].join(" ");

/** systemd would mount this file system of the kernel, which all systems share, for writing. */
const BOOT_OPTIONS = "systemd.mask=sys-fs-fuse-connections.mount";

const quoted = (text: string): string => `'${text.replaceAll("'", String.raw`'\''`)}'`;

export interface Ending {
  readonly code: number;
  /** Both stdout and stderr. */
  readonly output: string;
}

/** Runs `program` with a script as its last argument. */
export async function endingOf(program: string, script: string): Promise<Ending> {
  const text = await shell(`${program} ${quoted(script)} 2>&1 && echo :0 || echo :$?`, COMMAND_SECONDS);
  const at = text.lastIndexOf(":");
  return { code: Number(text.slice(at + 1)), output: text.slice(0, at) };
}

export class System {
  readonly name: string;
  readonly address: string;
  /** Path of a script that opens a shell on the system, or runs its arguments there. */
  readonly entrance: string;
  readonly #mac: string;
  readonly #folder: string;
  readonly #cgroup: string;

  constructor(name: string, number: number) {
    this.name = name;
    this.address = `10.0.0.${number}`;
    this.entrance = inFolder(`on-${name}`);
    this.#mac = `02:00:00:00:00:${number}`;
    this.#folder = inFolder(name);
    this.#cgroup = `${CGROUPS ?? ""}/${SITE}-${name}`;
  }

  get isOn(): boolean {
    return existsSync(this.#cgroup);
  }

  /** Replaces the system by a new one that has nothing but the image, and boots it. */
  async renew(): Promise<void> {
    await this.switchOff();
    await shell(`rm -rf ${this.#folder}; mkdir -p ${this.#folder}/{changes,work,root}`);
    const network = `[Match]\nName=eth0\n[Network]\nAddress=${this.address}/24\nIPv6AcceptRA=no\n`;
    const settings = {
      "etc/dpkg/dpkg.cfg.d/lab": "force-unsafe-io\n", // the page cache outlives a loss of power here
      "etc/hostname": `${this.name}\n`,
      "etc/systemd/network/eth0.network": network,
    };
    for (const [path, text] of Object.entries(settings)) {
      const file = join(this.#folder, "changes", path);
      mkdirSync(dirname(file), { recursive: true });
      writeFileSync(file, text);
    }
    writeFileSync(this.entrance, this.#entranceScript(), { mode: 0o755 });
    await this.boot();
  }

  /** Resolves when nginx runs. The units of Ananta may still be starting. */
  async boot(): Promise<void> {
    await makeServer(this.name);
    await plugIn({ server: "switch", nic: this.name }, { server: this.name, nic: "eth0" });
    await on(this.name, `ip link set eth0 down; ip link set eth0 address ${this.#mac}`);
    mkdirSync(this.#cgroup);
    mkdirSync(dirname(logFile(this.name)), { recursive: true });
    const log = openSync(logFile(this.name), "a");
    spawn("unshare", ["--mount", "sh", "-ec", this.#bootScript()], {
      detached: true,
      stdio: ["ignore", log, log],
    }).unref();
    closeSync(log);
    try {
      await until(`the boot of ${this.name}`, () => this.run("systemctl is-active nginx"));
    } catch (caught) {
      throw new Error(`the console of ${this.name}:\n${lastLines(this.name, 10)}`, { cause: caught });
    }
  }

  /** As a loss of power: no packet leaves the system any more, and no process ends in order. Written files stay. */
  async switchOff(): Promise<void> {
    await shell(`ip -n ${SITE}-switch link del ${this.name} 2>/dev/null || true`);
    if (this.isOn) {
      writeFileSync(`${this.#cgroup}/cgroup.kill`, "1");
      const events = `${this.#cgroup}/cgroup.events`;
      await until(`the end of ${this.name}`, () => readFileSync(events, "utf8").includes("populated 0"));
      await shell(`find ${this.#cgroup} -depth -type d -delete`);
    }
    await removeNamespaces([`${SITE}-${this.name}`]);
  }

  /** Runs a shell script as root, and resolves with its ending, also if it has failed. */
  attempt(script: string): Promise<Ending> {
    return endingOf(this.entrance, script);
  }

  /** Runs a shell script as root, and resolves with its output. */
  async run(script: string): Promise<string> {
    const { code, output } = await this.attempt(script);
    if (code !== 0) throw new CommandError(`${this.name}$ ${script}`, output, `exit code ${code}`);
    return output;
  }

  /** Copies a file of this machine to the home folder of root, and returns its path for commands. */
  receive(file: string): string {
    copyFileSync(file, this.pathOf(basename(file)));
    return `./${basename(file)}`;
  }

  /** Returns the path by which this machine reaches a file in the home folder of root. */
  pathOf(name: string): string {
    const [pid] = readFileSync(this.#processesOfInit, "utf8").split("\n");
    return `/proc/${Number(pid)}/root/root/${name}`;
  }

  /** Returns the journal of all boots, also of a system that is off. */
  journal(): Promise<string> {
    return shell(`journalctl -q --directory ${this.#folder}/changes/var/log/journal -o short-precise || true`);
  }

  get #processesOfInit(): string {
    return `${this.#cgroup}/payload/init.scope/cgroup.procs`;
  }

  /** Runs in a mount namespace of its own, where cgroup v2 is the only hierarchy, whatever this machine has. */
  #bootScript(): string {
    return `echo $$ >${this.#cgroup}/cgroup.procs
      mount --bind ${CGROUPS ?? ""} /sys/fs/cgroup
      mkdir -p /run/systemd/nspawn
      mount -t tmpfs tmpfs /run/systemd/nspawn
      mknod -m 666 /run/systemd/nspawn/tun c 10 200 # with the mode that udev gives it on a server
      cd ${this.#folder}
      mount -t overlay overlay -o lowerdir=${IMAGE},upperdir=changes,workdir=work root
      export SYSTEMD_NSPAWN_UNIFIED_HIERARCHY=1
      exec systemd-nspawn ${NSPAWN_OPTIONS} --directory=root --machine=${SITE}-${this.name} --hostname=${this.name} \
        --network-namespace-path=/run/netns/${SITE}-${this.name} ${BOOT_OPTIONS}`;
  }

  #entranceScript(): string {
    return `#!/bin/sh
read -r init 2>/dev/null <${this.#processesOfInit} || { echo "${this.name} is off" >&2; exit 255; }
[ $# -eq 0 ] || set -- -ec "$*"
exec nsenter --target "$init" --all setpriv --bounding-set=-sys_time,-sys_module,-sys_rawio \\
  env -i --chdir=/root HOME=/root TERM="$TERM" PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin bash --norc "$@"
`;
  }
}
