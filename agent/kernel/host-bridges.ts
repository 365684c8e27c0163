/** Programs at the ports of bridges with backends (`host-bridge.bpf.c`). */
import { BRIDGE_BPF } from "../../lib/dataplane/kernel-layouts.js";
import { macOf } from "../../lib/linux/network/neighbour.js";
import type { Link } from "../../lib/linux/network/netlink-messages.js";
import { programFile } from "../../lib/linux/bpf/bpf.js";
import { type ProgramFamily, removeFamily } from "./host-hooks.js";
import { type Attachment, type LocalRules, ReplyPathPrograms } from "./host-reply-paths.js";
import type { HookKind } from "../../lib/linux/bpf/tc-hook.js";

export const BRIDGE_OBJECT = programFile("bpf/host-bridge.bpf.o", import.meta.url);
const FAMILY: ProgramFamily = { handle: 0xa17c, directions: { ananta_port: "ingress", ananta_noting: "egress" } };
const BRIDGE = BRIDGE_BPF.structs.bridge;

export interface ServedBridge {
  readonly link: Link;
  /** True if the bridge also leads to the router. */
  readonly isUplink: boolean;
  /** Interface indexes of its ports. */
  readonly ports: readonly number[];
}

export class HostBridges {
  readonly #programs: ReplyPathPrograms;
  /** Stored descriptions of bridges, as text, by the index of the port. */
  #stored = new Map<number, string>();

  /** `maps`: descriptors of `SHARED_MAPS`. */
  constructor(maps: ReadonlyMap<string, number>, hooks: HookKind) {
    this.#programs = new ReplyPathPrograms({
      file: BRIDGE_OBJECT,
      family: FAMILY,
      hooks,
      maps,
      keptMaps: ["holders"],
      ruleMaps: ["bridges"],
    });
  }

  /** See `ReplyPathPrograms.fit`. */
  fit(flows: number): void {
    this.#programs.fit(flows);
  }

  /** See `ReplyPathPrograms.setRules`. */
  setRules(rules: LocalRules): void {
    this.#programs.setRules(rules);
  }

  /** Keeps the programs at exactly these bridges, see `ReplyPathPrograms.keep`. */
  keep(bridges: readonly ServedBridge[]): boolean {
    const map = this.#programs.object.map("bridges");
    const stored = new Map<number, string>();
    for (const bridge of bridges) {
      const value = describe(bridge);
      for (const port of bridge.ports) {
        stored.set(port, value.join());
        if (this.#stored.get(port) !== value.join()) map.set(Uint32Array.of(port), value);
      }
    }
    for (const port of this.#stored.keys()) if (!stored.has(port)) map.delete(Uint32Array.of(port));
    this.#stored = stored;
    return this.#programs.keep([
      ...bridges.map(({ link }): Attachment => [link.index, "ananta_noting"]),
      ...[...stored.keys()].map((port): Attachment => [port, "ananta_port"]),
    ]);
  }

  /** Releases this process's descriptors. The programs stay attached. */
  close(): void {
    this.#programs.close();
  }
}

function describe({ link, isUplink }: ServedBridge): Uint8Array {
  const value = new Uint8Array(BRIDGE.sizeof);
  new DataView(value.buffer).setUint32(BRIDGE.interface, link.index, true);
  value.set(macOf(link.mac), BRIDGE.mac);
  value[BRIDGE.is_uplink] = isUplink ? 1 : 0;
  return value;
}

/** Removes the programs from all bridges and ports. Returns the names of these interfaces. */
export const removeBridgePrograms = (): readonly string[] => removeFamily(FAMILY, () => true);
