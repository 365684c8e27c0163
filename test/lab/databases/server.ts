/**
 * A machine on the switch: a network namespace with a host name and a disk of its own. Its programs see that disk as
 * /srv, /etc/ananta and /var/lib/ananta, and leave nothing on this machine.
 */
import { chmodSync, mkdirSync, writeFileSync } from "node:fs";
import { join, resolve } from "node:path";
import { on, shell } from "../site/commands.js";
import { removeNamespaces } from "../site/namespaces.js";
import { makeServer, plugIn } from "../site/network.js";
import { inFolder, SITE } from "../site/plan.js";
import { forgetProcesses, startProcess, stopProcess } from "../site/processes.js";

export class Server {
  readonly name: string;
  readonly address: string;
  readonly mac: string;
  readonly #entrance: string;
  /** Commands of the programs that start at each boot, by their names. */
  readonly #units = new Map<string, string>();

  constructor(name: string, number: number) {
    this.name = name;
    this.address = `10.0.0.${number}`;
    this.mac = `02:00:00:00:00:${String(number).padStart(2, "0")}`;
    this.#entrance = inFolder(`on-${name}`);
  }

  get units(): ReadonlyMap<string, string> {
    return this.#units;
  }

  /** Boots with an empty disk. */
  async create(): Promise<void> {
    for (const folder of ["etc/ananta", "var/lib/ananta"]) mkdirSync(this.pathOf(folder), { recursive: true });
    chmodSync(this.pathOf(""), 0o777); // for the user postgres
    writeFileSync(this.#entrance, this.#entranceScript(), { mode: 0o755 });
    this.#units.clear();
    await this.boot();
  }

  async boot(): Promise<void> {
    await makeServer(this.name);
    await plugIn({ server: "switch", nic: this.name }, { server: this.name, nic: "eth0" });
    await on(
      this.name,
      `ip link set eth0 address ${this.mac}; ip address add ${this.address}/24 dev eth0
       sysctl -qw net.ipv4.ip_nonlocal_bind=1`, // HAProxy binds an address that keepalived may not have yet
    );
    for (const [unit, command] of this.#units) this.start(unit, command);
  }

  /** As a loss of power: no packet leaves the server any more, and no process ends in order. */
  async switchOff(): Promise<void> {
    await on("switch", `ip link set ${this.name} down`);
    await shell(`ip netns pids ${SITE}-${this.name} | xargs -r kill -KILL || true`); // some end by themselves
    forgetProcesses(`${this.name}-`);
    await on("switch", `ip link del ${this.name}`);
    await removeNamespaces([`${SITE}-${this.name}`]);
  }

  /** Returns the name of a program among all processes of the lab, and of its log. */
  processOf(unit: string): string {
    return `${this.name}-${unit}`;
  }

  /** Starts one command without pipes, now and at each boot. */
  start(unit: string, command: string): void {
    this.#units.set(unit, command);
    startProcess(this.processOf(unit), this.name, [this.#entrance, `exec ${command}`]);
  }

  async stop(unit: string, signal: NodeJS.Signals = "SIGTERM"): Promise<void> {
    this.#units.delete(unit);
    await stopProcess(this.processOf(unit), signal);
  }

  /** Runs a shell script as root, and resolves with its output. */
  run(script: string): Promise<string> {
    return on(this.name, `exec ${this.#entrance} '${script.replaceAll("'", String.raw`'\''`)}'`);
  }

  /** Returns the path by which this machine reaches a file in /srv. */
  pathOf(file: string): string {
    return join(inFolder(this.name), file);
  }

  write(file: string, text: string): void {
    writeFileSync(this.pathOf(file), text);
    chmodSync(this.pathOf(file), 0o644); // whatever the umask is
  }

  /** The overlays only supply the folders to mount on. An empty /run hides the systemd of this machine. */
  #entranceScript(): string {
    return `#!/bin/sh
exec unshare --mount --ipc --uts sh -ec '
  cd "${this.pathOf("")}"
  hostname ${this.name}
  for folder in etc var/lib; do
    mount -nt overlay overlay -o ro,lowerdir=$folder:/$folder /$folder
    mount -nc --bind $folder/ananta /$folder/ananta
  done
  for folder in /run /dev/shm; do mount -nt tmpfs tmpfs $folder; done
  mount -nc --bind . /srv
  cd /srv
  PATH="${resolve("node_modules", ".bin")}:$PATH:/usr/sbin" exec sh -ec "$0"' "$1"
`;
  }
}
