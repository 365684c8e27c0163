/**
 * Takes back the SNAT ranges of deleted VIPs. Hosts no longer see these ranges and would never release them, so their
 * reserves would fill the MUXes' table.
 * (R1) A host uses its ranges until it has the VIP's removal in force, which is the second entry of the deletion. It
 * keeps them until it has acknowledged an index since which the address has had no VIP, however long that takes.
 * (R2) The command waits in the queue of activations, so it precedes that of any new VIP at the address.
 */
import type { HostId, IpAddress, LogIndex } from "../../lib/core/brands.js";
import type { CommandOf } from "../state/commands/commands.js";
import type { StateMachine } from "../state/state-machine.js";

/** Maximum number of VIPs in one command. Each may have 16,128 ranges. */
const VIPS_PER_COMMAND = 16;

interface Options {
  readonly state: Pick<StateMachine, "strandedRanges" | "appliedIndex" | "isWhole">;
  /** Returns the index that the host has in force, or 0 if it is unknown. */
  readonly hostIndex: (host: HostId) => LogIndex;
  /** Calls `answered` when the command is committed or refused. */
  readonly propose: (command: CommandOf<"reclaim-ranges">, answered: () => void) => void;
}

export class RangeReclaim {
  readonly #options: Options;
  /** Index since which each address with stranded ranges is known to have had no VIP. */
  readonly #vacantSince = new Map<IpAddress, LogIndex>();
  #isProposed = false;

  constructor(options: Options) {
    this.#options = options;
  }

  /** Resets the recorded indexes, because another leader may have created and deleted VIPs in the meantime. */
  startLeading(): void {
    this.#vacantSince.clear();
  }

  /** Proposes reclaims. The leader calls it periodically, and before every activation so that it misses no VIP. */
  check(): void {
    const { state, hostIndex, propose } = this.#options;
    const stranded = state.strandedRanges();
    for (const vip of this.#vacantSince.keys()) if (!stranded.has(vip)) this.#vacantSince.delete(vip);
    if (!state.isWhole) return; // a partly applied entry, beyond `appliedIndex`, may have deleted a VIP
    const vips = [...stranded].flatMap(([vip, owners]) => {
      const since = this.#vacantSince.getOrInsertComputed(vip, () => state.appliedIndex);
      const hosts = owners.filter((host) => hostIndex(host) >= since);
      return hosts.length === 0 ? [] : { vip, hosts };
    });
    if (vips.length === 0 || this.#isProposed) return;
    this.#isProposed = true;
    propose({ kind: "reclaim-ranges", vips: vips.slice(0, VIPS_PER_COMMAND) }, () => (this.#isProposed = false));
  }
}
