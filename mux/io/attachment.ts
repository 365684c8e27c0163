/**
 * The programs and sockets of a MUX at one interface. Opening is one step, which undoes itself if it fails. An
 * interface that changes is closed and opened again, with the same tables.
 *
 *     card -> XDP program -> AF_XDP sockets            packets of queues with a socket that fit a frame
 *                 '-> packet socket, tc program        all others, and those from this server itself
 */
import { attachTake, attachTc, type Attached } from "../kernel/mux-attach.js";
import type { MuxHook } from "../kernel/mux-hook.js";
import type { MuxProgram } from "../kernel/mux-program.js";
import type { BpfLink, BpfObject } from "../../lib/linux/bpf/bpf.js";
import type { HookKind } from "../../lib/linux/bpf/tc-hook.js";
import type { Link } from "../../lib/linux/network/netlink-messages.js";
import { SystemError } from "../../lib/linux/system.js";
import { EthernetPort, receiveQueues } from "../kernel/ports/ethernet-port.js";
import { type FrameMemory, longestPacket } from "../kernel/ports/frame-memory.js";
import type { MuxPort } from "../kernel/ports/mux-port.js";
import { TcPort } from "../kernel/ports/tc-port.js";
import type { IoPlan } from "./io-plan.js";

export interface AttachmentOptions {
  readonly link: Link;
  readonly plan: IoPlan;
  readonly hook: MuxHook;
  readonly hooks: HookKind;
  readonly program: MuxProgram;
  /** Memory for AF_XDP sockets; null: none are opened. */
  readonly frames: FrameMemory | null;
}

export class Attachment {
  /** Index of the interface. */
  readonly link: number;
  readonly plan: IoPlan;
  /** Differs from that of the plan if the driver has refused native XDP. */
  readonly mode: IoPlan["mode"];
  readonly tc: TcPort;
  readonly xdp: EthernetPort | null = null;
  readonly ports: readonly MuxPort[];
  readonly #programs: Attached[] = [];
  #take: BpfLink | null = null;
  #failure: string | null = null;
  readonly #undo: (() => void)[] = [];

  /** Throws FAILED_PRECONDITION, with a remedy, or a `SystemError`. */
  constructor(options: AttachmentOptions) {
    const { link, plan, hooks, program, frames } = options;
    const { object } = program;
    this.link = link.index;
    this.plan = plan;
    try {
      // The socket comes first: from then on the tc program drops what only this process handles.
      this.tc = new TcPort(link.index, object.program("hears_mux"));
      this.#undo.push(() => this.tc.close());
      for (const side of ["ingress", "egress"] as const) {
        const attached = attachTc(program, side, link, hooks);
        this.#programs.push(attached);
        this.#undo.push(attached.detach);
      }
      this.mode = this.#attachXdp(options);
      // The sockets come last, because some drivers add queues for an XDP program.
      if (this.mode !== "tc" && plan.usesSockets && frames !== null) {
        program.socketPacketBytes = longestPacket(frames.frameBytes);
        const xdp = new EthernetPort({ interface: link.name, frames, sockets: object.map("sockets") });
        this.#undo.push(() => xdp.close());
        this.xdp = xdp;
      }
    } catch (caught) {
      this.close();
      throw caught;
    }
    this.ports = this.xdp === null ? [this.tc] : [this.tc, this.xdp];
  }

  /** Returns why the interface must be opened again; null: it need not. */
  outdated(link: Link, plan: IoPlan): string | null {
    if (link.index !== this.link) return "it has been made again";
    if (this.#failure !== null) return this.#failure;
    if (plan.mode !== this.plan.mode || plan.usesSockets !== this.plan.usesSockets) return "it needs another hook";
    if (this.xdp !== null && receiveQueues(link.name) !== this.xdp.queues) return "its number of queues has changed";
    return this.#programs.every(({ isThere }) => isThere()) ? null : "other software has removed a tc filter";
  }

  /** Names of the programs that read the tables. */
  get balancers(): readonly string[] {
    return [...(this.#take === null ? [] : ["take"]), "ananta_mux", "hears_mux"];
  }

  /** Replaces these by the programs of another object. If that fails, as when the interface is gone, it is outdated. */
  use(object: BpfObject): void {
    try {
      this.#take?.replace(object.program("take"));
      this.#programs[0]!.replace(object.program("ananta_mux")); // the ingress
      this.tc.filter = object.program("hears_mux");
    } catch (caught) {
      if (!(caught instanceof SystemError)) throw caught;
      this.#failure = `its programs cannot be replaced: ${caught.message}`;
    }
  }

  close(): void {
    for (const undo of this.#undo.splice(0).reverse()) undo();
  }

  #attachXdp({ link, plan, hook, program }: AttachmentOptions): IoPlan["mode"] {
    if (plan.mode === "tc") return "tc";
    for (const mode of hook === "xdp" ? ([plan.mode, "generic"] as const) : [plan.mode]) {
      this.#take = attachTake(program.object, link.name, mode);
      if (this.#take === null) continue;
      this.#undo.push(this.#take.detach);
      return mode;
    }
    return "tc";
  }
}
