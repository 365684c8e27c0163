/** A virtual machine in qemu with software emulation, whose NICs lead to tap devices of the router. */
import { existsSync, mkdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { CommandError, Program, sleep } from "../site/commands.js";
import { inFolder } from "../site/plan.js";
import type { Kernel } from "./debian-kernel.js";
import { makeInitrd, type OwnSystem, USR_LOCAL } from "./guest-files.js";

/** A virtio-net NIC. It has the name of its tap device. */
export interface Nic {
  readonly name: string;
  readonly queues: number;
}

/** Time limit in s of each step. Emulation on a busy machine is a hundred times slower than the machine itself. */
export const PATIENCE_SECONDS = 300;
const LOOK_MS = 50;

const KERNEL_WORDS = [
  ...["quiet", "panic=-1", "net.ifnames=0"],
  ...["no_timer_check", "cryptomgr.notests", "mitigations=off"], // these take long, or fail under emulation
  // On a busy machine Linux gives up the TSC and patches its scheduler's clock. qemu may then run a stale breakpoint.
  "tsc=nowatchdog",
  "norandmaps", // qemu then translates the code of a program once, and not for each process
  ...["systemd.unit=commands.service", "systemd.condition-needs-update=0"],
];

const folder = (tag: string, path: string, options: string): string =>
  `-virtfs local,mount_tag=${tag},path=${path},security_model=none,multidevs=remap,${options}`;

/** Words of qemu for the machine and its programs. The second serial line takes the commands. */
const machineWords = (consoleLog: string, { parameters = "" }: Kernel, arm64?: OwnSystem): readonly string[] =>
  arm64 === undefined
    ? [
        `qemu-system-x86_64 -smp 2 -serial file:${consoleLog} -serial stdio`,
        `-append "console=ttyS0 ${KERNEL_WORDS.join(" ")} ${parameters}"`,
        folder("usr", "/usr", "id=usr,readonly=on"),
        folder("usr/local", USR_LOCAL, "id=local,readonly=on"),
      ]
    : [
        "qemu-system-aarch64 -machine virt -cpu neoverse-n1 -smp 1",
        // Its clock counts 1 ns for each instruction. On the real clock, heartbeats would take all of the processor.
        "-icount shift=0",
        `-serial file:${consoleLog} -chardev stdio,id=commands -device pci-serial,chardev=commands`,
        `-append "console=ttyAMA0 ${KERNEL_WORDS.join(" ")}"`,
        `-drive file=${arm64.disk},format=raw,if=virtio,cache=unsafe`,
      ];

export class Guest {
  /** This machine's side of the guest's /share. */
  readonly share: string;
  readonly #qemu: Program;
  #hasEnded = false;
  #commandCount = 0;

  /**
   * Resolves when the guest takes commands. The tap devices are then in the router's namespace, and down. Without
   * `arm64` it has the processor and the programs of this machine.
   */
  static async boot(kernel: Kernel, nics: readonly Nic[], megabytes = 3_072, arm64?: OwnSystem): Promise<Guest> {
    const guest = new Guest(kernel, await makeInitrd(kernel, arm64), nics, megabytes, arm64);
    await guest.#answer(/^ready$/m, "the start of the guest");
    const names = nics.map(({ name }, index) => `ip link set eth${index} name ${name}`);
    // The guest has no udev, whose default rules open the device to every user.
    await guest.run(["/etc/modprobe --all virtio_net tun", "chmod 666 /dev/net/tun", ...names].join("\n"));
    return guest;
  }

  private constructor(kernel: Kernel, initrd: string, nics: readonly Nic[], megabytes: number, arm64?: OwnSystem) {
    this.share = inFolder(kernel.release);
    rmSync(this.share, { recursive: true, force: true });
    mkdirSync(this.share, { recursive: true });
    const words = [
      ...machineWords(join(this.share, "console.log"), kernel, arm64),
      `-accel tcg -m ${megabytes} -nodefaults -display none -no-reboot -device virtio-rng-pci`,
      `-kernel ${kernel.image} -initrd ${initrd}`,
      folder("kernel", kernel.folder, "id=kernel,readonly=on"),
      folder("share", this.share, "id=share"),
      ...nics.map(nicArguments),
    ];
    this.#qemu = new Program("router", words.join(" "), { stays: true });
    void this.#qemu.ended().then(() => (this.#hasEnded = true));
  }

  /** Runs a shell script in the guest, and resolves with its output. Rejects if it fails. */
  async run(script: string, seconds = PATIENCE_SECONDS): Promise<string> {
    const n = ++this.#commandCount;
    writeFileSync(join(this.share, `${n}.sh`), script);
    this.#qemu.write(`${n}\n`);
    const shown = `in the guest: ${script.trim()}`;
    const [, code] = await this.#answer(new RegExp(`^${n} (\\d+)\n`, "m"), shown, seconds);
    const output = this.read(`${n}.out`);
    if (code !== "0") throw new CommandError(shown, output, `exit code ${code ?? ""}`);
    return output;
  }

  /** As `run`, in a network namespace of the guest. */
  on(namespace: string, script: string): Promise<string> {
    return this.run(`ip netns exec ${namespace} bash -e <<'END'\n${script}\nEND`);
  }

  /** Returns the text of a file in /share; "": there is none. */
  read(name: string): string {
    const path = join(this.share, name);
    return existsSync(path) ? readFileSync(path, "utf8") : "";
  }

  async #answer(pattern: RegExp, what: string, seconds = PATIENCE_SECONDS): Promise<RegExpExecArray> {
    const endMs = performance.now() + seconds * 1_000;
    for (;;) {
      const found = pattern.exec(this.#qemu.output);
      if (found !== null) return found;
      const signal = this.#qemu.endingSignal;
      const reason = signal === null ? "qemu has ended" : `qemu has ended with ${signal}`;
      if (this.#hasEnded) throw new CommandError(what, this.#qemu.output + this.read("console.log"), reason);
      if (performance.now() > endMs)
        throw new CommandError(what, this.read("console.log"), `took more than ${seconds} s`);
      await sleep(LOOK_MS);
    }
  }
}

function nicArguments({ name, queues }: Nic): string {
  const tap = `-netdev tap,id=${name},ifname=${name},script=no,downscript=no,queues=${queues}`;
  // Each queue has an interrupt for each direction, and the NIC has two more.
  const several = queues === 1 ? "" : `,mq=on,vectors=${2 * queues + 2}`;
  return `${tap} -device virtio-net-pci,netdev=${name},romfile=${several}`;
}
