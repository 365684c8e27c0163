/**
 * The programs of a MUX at one interface. Opening is one step, which undoes itself if it fails. An interface that
 * changes is closed and opened again, with the same tables.
 */
import { attachXdpProgram, attachTc, type Attached } from "../kernel/mux-attach.js";
import type { MuxHook } from "../kernel/mux-hook.js";
import type { MuxProgram } from "../kernel/mux-program.js";
import type { BpfLink, BpfObject } from "../../lib/linux/bpf/bpf.js";
import type { HookKind } from "../../lib/linux/bpf/tc-hook.js";
import type { Link } from "../../lib/linux/network/netlink-messages.js";
import { SystemError } from "../../lib/linux/system.js";
import type { IoPlan } from "./io-plan.js";

export interface AttachmentOptions {
  readonly link: Link;
  readonly plan: IoPlan;
  readonly hook: MuxHook;
  readonly hooks: HookKind;
  readonly program: MuxProgram;
}

export class Attachment {
  /** Index of the interface. */
  readonly link: number;
  readonly plan: IoPlan;
  /** Differs from `plan.mode` if the driver has refused native XDP. */
  readonly mode: IoPlan["mode"];
  readonly #programs: Attached[] = [];
  #xdp: BpfLink | null = null;
  #failure: string | null = null;

  /** Throws FAILED_PRECONDITION, with a remedy, or a `SystemError`. */
  constructor(options: AttachmentOptions) {
    const { link, plan, hooks, program } = options;
    this.link = link.index;
    this.plan = plan;
    try {
      for (const side of ["ingress", "egress"] as const) this.#programs.push(attachTc(program, side, link, hooks));
      this.mode = this.#attachXdp(options);
    } catch (caught) {
      this.close();
      throw caught;
    }
  }

  /** Returns the reason why the programs must be attached again, or null if the attachment is still valid. */
  outdated(link: Link, plan: IoPlan): string | null {
    if (link.index !== this.link) return "it has been made again";
    if (this.#failure !== null) return this.#failure;
    if (plan.mode !== this.plan.mode) return "it needs another hook";
    return this.#programs.every(({ isThere }) => isThere()) ? null : "other software has displaced a tc program";
  }

  /** Names of the programs that read the tables. */
  get balancers(): readonly string[] {
    return [...(this.#xdp === null ? [] : ["take"]), "ananta_mux"];
  }

  /** Replaces the `balancers` by those of `object`. A failure, as when the interface is gone, shows in `outdated`. */
  use(object: BpfObject): void {
    try {
      this.#xdp?.replace(object.program("take"));
      this.#programs[0]!.replace(object.program("ananta_mux")); // the first program is the tc ingress one
    } catch (caught) {
      if (!(caught instanceof SystemError)) throw caught;
      this.#failure = `its eBPF programs cannot be replaced: ${caught.message}`;
    }
  }

  close(): void {
    this.#xdp?.detach();
    this.#xdp = null;
    for (const { detach } of this.#programs.splice(0).reverse()) detach();
  }

  #attachXdp({ link, plan, hook, program }: AttachmentOptions): IoPlan["mode"] {
    if (plan.mode === "tc") return "tc";
    for (const mode of hook === "xdp" ? ([plan.mode, "generic"] as const) : [plan.mode]) {
      this.#xdp = attachXdpProgram(program.object, link.name, mode);
      if (this.#xdp !== null) return mode;
    }
    return "tc";
  }
}
