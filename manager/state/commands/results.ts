/** Results of applied commands, and the changes of the projections. */
import type { DipId, HostId, IpAddress, LogIndex, MuxId, PoolId } from "../../../lib/core/brands.js";
import type { ErrorCode, ErrorFacts } from "../../../lib/core/errors.js";
import type { HostChange } from "../../../lib/dataplane/host-items.js";
import type { CommandRunFacts } from "../../../lib/dataplane/member-facts.js";
import type { MuxChange } from "../../../lib/dataplane/mux-items.js";
import type { RangeBlock } from "../snat/port-ranges.js";
import type { ObjectRef } from "../../../lib/objects/kinds.js";
import type { EndedOwnership } from "../snat/allocator.js";

export type CommandResult =
  | {
      readonly ok: true;
      readonly value: CommandValue;
      /**
       * Log entry that executed the command; for a stored answer that of the first execution. Answers wait until it is
       * in force.
       */
      readonly index: LogIndex;
    }
  | {
      readonly ok: false;
      readonly code: ErrorCode;
      readonly message: string;
      readonly facts: ErrorFacts;
      readonly index: LogIndex;
    };

export type CommandValue =
  | { readonly kind: "none" }
  | { readonly kind: "replica-started"; readonly incarnation: number }
  | { readonly kind: "objects-applied"; readonly objects: readonly ObjectOutcome[] }
  | { readonly kind: "objects-deleted"; readonly objects: readonly ObjectOutcome[] }
  | {
      readonly kind: "host-registered";
      readonly hostId: HostId;
      readonly incarnation: number;
      readonly dips: readonly { readonly tenant: string; readonly address: IpAddress; readonly dipId: DipId }[];
      /** Declared ranges that another DIP or none owns. The agent must stop using them at once. */
      readonly refusedRanges: readonly RangeBlock[];
    }
  | { readonly kind: "epoch-begun"; readonly clusterEpoch: number; readonly hosts: number }
  /** `ranges` is the number of ranges whose quarantine began. */
  | { readonly kind: "host-fenced"; readonly hostId: HostId; readonly ranges: number }
  /** `changed` is false when the host was already in the requested state. */
  | { readonly kind: "host-drained"; readonly hostId: HostId; readonly changed: boolean }
  | { readonly kind: "host-undrained"; readonly hostId: HostId; readonly changed: boolean }
  /** `dip` is the active member now, in this epoch. `changed` is false if it was active already. */
  | {
      readonly kind: "pool-switched";
      readonly poolId: PoolId;
      readonly dip: IpAddress;
      readonly epoch: number;
      readonly changed: boolean;
    }
  | { readonly kind: "runs-recorded"; readonly runs: readonly RecordedRun[] }
  | { readonly kind: "mux-joined"; readonly muxId: MuxId; readonly incarnation: number }
  /** `changed`: the command changed the state. `announcing`: number of live MUXes that are not drained. */
  | { readonly kind: "mux-drained" | "mux-undrained"; readonly changed: boolean; readonly announcing: number }
  /** `name` is that of the server or token that has changed. */
  | { readonly kind: "servers-changed"; readonly changed: boolean; readonly name: string }
  | { readonly kind: "snat-allocated"; readonly blocks: readonly RangeBlock[] }
  | { readonly kind: "snat-released"; readonly ranges: number };

export interface RecordedRun extends CommandRunFacts {
  readonly pool: ObjectRef;
  readonly host: string;
  readonly member: string;
}

export interface ObjectOutcome {
  readonly ref: ObjectRef;
  readonly change: "created" | "configured" | "unchanged" | "deleted";
  readonly generation: number;
  /** Address of a Vip whose request stated none. */
  readonly address?: IpAddress;
}

/** All results of one log entry. */
export interface AppliedBatch {
  readonly index: LogIndex;
  /** One result per command, in order. */
  readonly results: readonly CommandResult[];
  readonly muxChanges: readonly MuxChange[];
  readonly hostChanges: ReadonlyMap<HostId, readonly HostChange[]>;
  /** Ownerships of SNAT ranges that ended, in order. */
  readonly ended: readonly EndedOwnership[];
}
