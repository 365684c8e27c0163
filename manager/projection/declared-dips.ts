/**
 * Handles the lists of DIPs that a running agent sends on one stream. The agent always sends its whole list, and only
 * the differences from the replicated state enter the log. A list that changes nothing costs no entry.
 *
 *     list --differences--> change-dips --applied here--> no differences --> confirmation, with the refused DIPs
 *
 * One list is in progress at a time, and only the newest waits. After a failure nothing is sent: the agent repeats its
 * list until it has a confirmation without refusals.
 */
import type { HostId } from "../../lib/core/brands.js";
import { AnantaError } from "../../lib/core/errors.js";
import { LEVEL_OF } from "../../lib/core/feature-level.js";
import type { ananta } from "../../proto/gen/wire.js";
import type { ReplicaView } from "../replica-view.js";
import type { CommandOf } from "../state/commands/commands.js";
import type { DeclaredDip } from "../state/commands/dip-codec.js";
import { checkDips } from "./registration.js";

/** Time limit in ms for committing a change. */
const DEADLINE_MS = 5_000;
/** Maximum number of commands for one list. A further one is needed only if this replica was behind. */
const ATTEMPTS_MAX = 3;
/** Maximum number of refusals in a confirmation. They are only shown to operators, so a few suffice. */
const REFUSALS_MAX = 16;

interface Declaration {
  readonly host: { readonly hostId: HostId; readonly incarnation: number };
  readonly revision: number;
  readonly dips: readonly DeclaredDip[];
}

export class DeclaredDips {
  readonly #replica: Pick<ReplicaView, "state" | "submit" | "whenApplied">;
  readonly #confirm: (confirmation: ananta.v1.DipsConfirmed.$Properties) => void;
  #waiting: Declaration | null = null;
  #isRunning = false;

  constructor(replica: ReplicaView, confirm: (confirmation: ananta.v1.DipsConfirmed.$Properties) => void) {
    this.#replica = replica;
    this.#confirm = confirm;
  }

  /** Checks a list of DIPs and queues it, replacing any list that still waits. Throws INVALID_ARGUMENT. */
  receive(host: Declaration["host"], { revision, dips }: ananta.v1.DipList): void {
    const checked = checkDips(dips, LEVEL_OF.dipIdentity);
    if (new Set(checked.map(({ tenant, address }) => `${tenant}/${address}`)).size < checked.length)
      throw new AnantaError("INVALID_ARGUMENT", "dips: an address is listed twice; list each DIP once");
    if (!Number.isSafeInteger(revision) || revision < 1)
      throw new AnantaError("INVALID_ARGUMENT", `revision: ${revision} is not a count from 1`);
    this.#waiting = { host, revision, dips: checked };
    if (!this.#isRunning) void this.#run();
  }

  async #run(): Promise<void> {
    this.#isRunning = true;
    for (let next = this.#waiting; next !== null; next = this.#waiting) {
      this.#waiting = null;
      await this.#commit(next);
    }
    this.#isRunning = false;
  }

  async #commit(declaration: Declaration): Promise<void> {
    const replica = this.#replica;
    let command = this.#nextStep(declaration);
    for (let attempt = 0; command !== null && attempt < ATTEMPTS_MAX; attempt++) {
      const result = await replica.submit({ origin: null, command }, DEADLINE_MS);
      if (!result.ok && result.code !== "GENERATION_CONFLICT") return;
      try {
        await replica.whenApplied(result.index, DEADLINE_MS);
      } catch {
        return; // this replica is behind, and the agent will retry at its other replica
      }
      command = this.#nextStep(declaration);
    }
  }

  /** Returns the command that commits the list. If none is needed, it confirms the list, unless that is outdated. */
  #nextStep({ host: { hostId, incarnation }, revision, dips: wanted }: Declaration): CommandOf<"change-dips"> | null {
    const { state } = this.#replica;
    const host = state.host(hostId);
    if (host?.incarnation !== incarnation || !state.has("dipIdentity")) return null;
    const { name, bootId, declared } = host;
    const baseRevision = declared?.revision ?? 0;
    if (baseRevision > revision) return null;
    const { removed, dips, refusals } = state.dipChanges(hostId, wanted);
    if (declared?.revision !== revision || removed.length + dips.length > 0)
      return { kind: "change-dips", name, bootId, baseRevision, revision, removed, dips };
    this.#confirm({ ...declared, clusterEpoch: state.clusterEpoch, refusals: refusals.slice(0, REFUSALS_MAX) });
    return null;
  }
}
