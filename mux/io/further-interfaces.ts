/**
 * The programs of a MUX at other interfaces than `io.interface`. They share its tables, and run at the tc hook, because
 * their tunnel packets leave by another interface. Only interfaces with VIPs or BGP routers get them.
 */
import type { BpfObject } from "../../lib/linux/bpf/bpf.js";
import type { Link } from "../../lib/linux/network/netlink-messages.js";
import type { NetworkView } from "../../lib/linux/network/network-view.js";
import { linkProblem } from "../../lib/linux/network/path.js";
import type { Log } from "../../lib/runtime/env.js";
import { Attachment, type AttachmentOptions } from "./attachment.js";
import type { IoPlan } from "./io-plan.js";

const PLAN: IoPlan = { mode: "tc", reason: "it is not io.interface" };
/** Time in ms for which an interface keeps the programs after its last VIP, since neighbours may still send here. */
const LINGER_MS = 10_000;

export class FurtherInterfaces {
  wanted: readonly string[] = [];
  /** Reason why each interface in `wanted` cannot be used, by name. */
  problems: ReadonlyMap<string, string> = new Map();
  readonly #log: Log;
  readonly #parts: Pick<AttachmentOptions, "hooks" | "program">;
  readonly #open = new Map<string, { readonly attachment: Attachment; wantedAtMs: number }>();

  constructor(log: Log, parts: Pick<AttachmentOptions, "hooks" | "program">) {
    this.#log = log;
    this.#parts = parts;
  }

  /** Compares what is attached with what should be. */
  look(view: NetworkView, nowMs: number): void {
    for (const [name, open] of this.#open) {
      const link = view.linkNamed(name);
      if (this.wanted.includes(name)) open.wantedAtMs = nowMs;
      if (link !== null && nowMs - open.wantedAtMs < LINGER_MS && open.attachment.outdated(link, PLAN) === null)
        continue;
      open.attachment.close();
      this.#open.delete(name);
    }
    const problems = new Map<string, string>();
    for (const name of this.wanted) {
      const link = view.linkNamed(name);
      const problem =
        link === null ? `there is no interface ${name}` : (this.#attach(link, nowMs) ?? linkProblem(link));
      if (problem === null) continue;
      if (problem !== this.problems.get(name))
        this.#log.warn("an interface cannot be used", { interface: name, problem });
      problems.set(name, problem);
    }
    this.problems = problems;
  }

  /** Names of the interfaces that have the programs. */
  get attached(): readonly string[] {
    return [...this.#open.keys()];
  }

  /** See `Attachment.use`. */
  use(object: BpfObject): void {
    for (const { attachment } of this.#open.values()) attachment.use(object);
  }

  close(): void {
    for (const { attachment } of this.#open.values()) attachment.close();
    this.#open.clear();
  }

  /** Attaches the programs unless the interface has them. Returns null, or the reason why the kernel refuses. */
  #attach(link: Link, nowMs: number): string | null {
    if (this.#open.has(link.name)) return null;
    try {
      const attachment = new Attachment({ ...this.#parts, link, plan: PLAN, hook: "tc" });
      this.#open.set(link.name, { attachment, wantedAtMs: nowMs });
      this.#log.info("attached to the interface", { interface: link.name, mode: PLAN.mode });
      return null;
    } catch (caught) {
      return caught instanceof Error ? caught.message : String(caught);
    }
  }
}
