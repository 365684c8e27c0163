/**
 * Port between the agent and this server's own network stack, for a server that is itself a backend behind VIPs
 * or has routed backends (`local.bpf.c`).
 *
 *     start     receives the server's packets that the programs redirect to the agent
 *     send      delivers packets to the server, as if they came from the uplink
 */
import type { IpAddress } from "../../../lib/core/brands.js";
import { LOCAL_BPF } from "../../../lib/dataplane/kernel-layouts.js";
import type { PacketBatch } from "../../../lib/dataplane/packet-batch.js";
import { structOf } from "../../../lib/dataplane/struct-layout.js";
import { programFile } from "../../../lib/linux/bpf/bpf.js";
import { type ProgramFamily, removeFamily } from "../host-hooks.js";
import { ipv6Flag } from "../host-programs.js";
import { type LocalRules, ReplyPathPrograms } from "../host-reply-paths.js";
import { type HookKind, hookKind, TcHook } from "../../../lib/linux/bpf/tc-hook.js";
import type { HostNetwork } from "../../../lib/linux/network/host-network.js";
import { InterfaceSetup, removeRoutesTo, withRoutesTo } from "../network/own-addresses.js";
import { type TakePackets, TapDevice } from "../../../lib/linux/ports/tap-device.js";
import type { Port, PortLosses, Segmentation } from "../../../lib/linux/ports/port.js";

export const LOCAL_OBJECT = programFile("../bpf/local.bpf.o", import.meta.url);
const TAP = "ananta-local";
const ARRIVING = "ananta_arriving";
/** Programs at each NIC. */
const FAMILY: ProgramFamily = { handle: 0xa17b, directions: { ananta_leaving: "egress", ananta_calling: "ingress" } };

export interface LocalPortOptions {
  /** Descriptors of `SHARED_MAPS`, by name. */
  readonly maps: ReadonlyMap<string, number>;
  /** Addresses that only the agent and this server use, the same as in `host-reply-paths.h`. */
  readonly reserved: readonly IpAddress[];
  readonly network: HostNetwork;
  readonly hooks?: HookKind;
}

export class LocalPort implements Port {
  readonly #options: Required<LocalPortOptions>;
  readonly #tap: TapDevice;
  readonly #setup: InterfaceSetup;
  #programs: ReplyPathPrograms | null = null;
  /** Index of the interface for which the programs were loaded. */
  #uplink = 0;
  #rules: LocalRules | null = null;

  /** Throws if another process serves this server. */
  constructor(options: LocalPortOptions) {
    this.#options = { hooks: hookKind(), ...options };
    this.#setup = new InterfaceSetup(options.network);
    this.#tap = new TapDevice(TAP);
  }

  /** Indexes of the NICs that have the programs of this process. */
  get nics(): readonly number[] {
    return this.#programs?.attached ?? [];
  }

  /** See `ReplyPathPrograms.fit`. */
  fit(flows: number): void {
    this.#programs?.fit(flows);
  }

  /** See `ReplyPathPrograms.setRules`. */
  setRules(rules: LocalRules): void {
    this.#rules = rules;
    this.#programs?.setRules(rules);
  }

  /**
   * Keeps the programs at the uplink, and at the other `nics` by which the server's packets may leave. Returns true if
   * other software had removed or preceded one. May be called again after it has thrown. `reserved`: the addresses
   * whose packets must reach the programs.
   */
  keep(uplink: number, nics: readonly number[], reserved = this.#options.reserved): boolean {
    const programs = this.#programs !== null && uplink === this.#uplink ? this.#programs : this.#load(uplink);
    this.#setup.restore(uplink, withRoutesTo(reserved));
    const names = Object.keys(FAMILY.directions);
    return programs.keep(
      [...new Set([uplink, ...nics])].flatMap((index) => names.map((name) => [index, name] as const)),
    );
  }

  start(take: TakePackets): void {
    this.#tap.start(take);
  }

  send(batch: PacketBatch, index: number, how: Segmentation): void {
    this.#tap.send(batch, index, how);
  }

  get tap(): Pick<TapDevice, "restore" | "staysDown"> {
    return this.#tap;
  }

  takeLost(losses: PortLosses): void {
    this.#tap.takeLost(losses);
  }

  close(): void {
    this.#tap.close();
    this.#programs?.close();
  }

  /** Loads programs for a new uplink. They take over the connection tables of the former programs. */
  #load(uplink: number): ReplyPathPrograms {
    const { maps, hooks } = this.#options;
    const before = this.#programs ?? undefined;
    const constants = structOf(LOCAL_BPF.constants, { uplink, tap: this.#tap.index, ipv6_flag: ipv6Flag() });
    const programs = new ReplyPathPrograms({ file: LOCAL_OBJECT, family: FAMILY, hooks, constants, maps, before });
    try {
      new TcHook(this.#tap.index, "ingress", hooks).attach(programs.object.program(ARRIVING), ARRIVING);
    } catch (caught) {
      programs.close();
      throw caught;
    }
    before?.close();
    this.#programs = programs;
    this.#uplink = uplink;
    if (this.#rules !== null) programs.setRules(this.#rules);
    return programs;
  }
}

/**
 * Removes everything that a `LocalPort` ever left in this network namespace, because no server address is a DIP any
 * more. Returns the names of the affected interfaces.
 */
export function removeLocalPrograms(reserved: readonly IpAddress[]): readonly string[] {
  const names = removeFamily(FAMILY, () => true);
  for (const name of names) removeRoutesTo(name, reserved);
  return names;
}
