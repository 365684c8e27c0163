/** [pure] Changes by operators, as the history of changes keeps them: who did what, when, to which object. */
import type { LogIndex } from "../../lib/core/brands.js";
import { runText } from "../../lib/dataplane/member-facts.js";
import type { Command, SubmittedCommand } from "../state/commands/commands.js";
import type { AppliedBatch, CommandResult, ObjectOutcome } from "../state/commands/results.js";
import { fieldChanges } from "../../lib/objects/differences.js";
import { objectKey } from "../../lib/objects/kinds.js";
import { memberName } from "../../lib/objects/member-names.js";
import type { ServerChange } from "../state/servers/server-changes.js";
import type { StateMachine } from "../state/state-machine.js";

export interface Change {
  readonly index: LogIndex;
  /** Number of the change within its log entry, from 0. */
  readonly position: number;
  /** Wall clock in ms of the leader that proposed the entry. */
  readonly atMs: number;
  /** Identity such as "operator/anna", address of a caller without one, "managers", or "": not recorded. */
  readonly actor: string;
  /** Past participle, such as "created". */
  readonly action: string;
  /** Kind of the object, or Host, Mux, Dip, Replica, Server, Token, Credential, CA, Key or Cluster. */
  readonly kind: string;
  /** "" for what belongs to no tenant. */
  readonly tenant: string;
  readonly name: string;
  /** Generation of the object after the change; for a deletion the last one; 0: it has none. */
  readonly generation: number;
  /** Reason that the caller gave, or "". */
  readonly reason: string;
  /** The first few changed fields; `moreFields` counts the others. Absent: the fields are not known. */
  readonly fields?: RecordedField[];
  readonly moreFields?: number;
}

interface RecordedField {
  readonly path: string;
  /** Values in JSON; "": the field is absent. */
  readonly before: string;
  readonly after: string;
}

/** Maximum length of the fields of one change in JSON, so that the largest page of changes fits into a message. */
const FIELD_CHARACTERS_MAX = 1_000;

/** Actor of changes that the Managers make of their own, such as a withdrawal for overload. */
export const MANAGERS = "managers";

/** Kinds of commands that the history records. The others are very frequent, and are not made by operators. */
const RECORDED: ReadonlySet<Command["kind"]> = new Set<Command["kind"]>([
  "apply-objects",
  "delete-objects",
  "withdraw-vip",
  "restore-vip",
  "fence-host",
  "remove-host",
  "remove-mux",
  "drain-host",
  "undrain-host",
  "drain-mux",
  "undrain-mux",
  "switch-pool",
  "report-runs",
  "raise-level",
  "change-servers",
  "record-action",
]);

/** History record for each kind of server change. Null: an internal step, such as the end of a removal. */
const SERVER_ACTIONS: Readonly<Record<ServerChange["kind"], Pick<Change, "action" | "kind"> | null>> = {
  "create-token": { action: "created", kind: "Token" },
  "revoke-token": { action: "revoked", kind: "Token" },
  join: { action: "joined", kind: "Server" },
  remove: { action: "removed", kind: "Server" },
  move: { action: "moved", kind: "Server" },
  "rotate-authority": { action: "rotated", kind: "CA" },
  "rotate-mux-key": { action: "rotated", kind: "Key" },
  "create-credential": { action: "created", kind: "Credential" },
  "revoke-credential": { action: "revoked", kind: "Credential" },
  "separate-keys": { action: "given role keys", kind: "Server" },
  "take-turn": null,
  "follow-authority": null,
  forget: null,
  "retire-manager": null,
};

type Done = Pick<Change, "action" | "kind" | "name"> & Partial<Change>;

/** The state after the entry. */
export type StateAfter = Pick<StateMachine, "object" | "objectVersion" | "fence">;

/** Changes in one applied entry. `commands` are those of the entry, in order. */
export function changesOf(
  { index, results }: Pick<AppliedBatch, "index" | "results">,
  commands: readonly SubmittedCommand[],
  wallMs: number,
  state: StateAfter,
): readonly Change[] {
  if (commands[0]?.command.kind === "bootstrap") return []; // no operator chose the initial feature level
  const changes: Change[] = [];
  const deleted = new Set<string>();
  const seen = new Set<CommandResult>();
  /** A deletion may be repeated until MUXes and hosts have removed the object. Only the first one is a change. */
  const isNew = ({ ref, change }: ObjectOutcome): boolean => {
    if (change !== "deleted") return change !== "unchanged";
    const key = objectKey(ref);
    if (deleted.has(key) || (state.object(ref)?.updatedIndex ?? index) < index) return false;
    deleted.add(key);
    return true;
  };
  commands.forEach((submitted, at) => {
    if (!RECORDED.has(submitted.command.kind)) return;
    const result = results[at];
    // A stored answer has the index of the entry that executed the command.
    if (result === undefined || !result.ok || result.index !== index) return;
    if (seen.has(result)) return; // copies of a request in one entry share their result
    seen.add(result);
    if (result.value.kind === "host-fenced" && (state.fence(result.value.hostId)?.index ?? index) < index) return;
    for (const done of doneBy(submitted, result, isNew, state)) {
      const common = { index, position: changes.length, atMs: wallMs, actor: submitted.actor ?? "" };
      changes.push({ ...common, tenant: "", generation: 0, reason: "", ...done });
    }
  });
  return changes;
}

function doneBy(
  { command, origin }: SubmittedCommand,
  { value }: CommandResult & { readonly ok: true },
  isNew: (outcome: ObjectOutcome) => boolean,
  state: StateAfter,
): readonly Done[] {
  if (value.kind === "objects-applied" || value.kind === "objects-deleted")
    return value.objects.filter(isNew).map((outcome) => {
      const { ref, change, generation } = outcome;
      return { action: change, ...ref, generation, ...(change === "configured" ? fieldsOf(outcome, state) : {}) };
    });
  if (value.kind === "runs-recorded")
    return value.runs.map(({ pool, host, member, ...run }) => ({
      action: `${run.reason === "" ? "" : "not "}${run.role === "active" ? "promoted" : "demoted"}`,
      ...pool,
      actor: `host/${host}`,
      reason: `${member}, epoch ${run.epoch}: ${runText(run)}`,
    }));
  if ("changed" in value && !value.changed) return [];
  switch (command.kind) {
    case "withdraw-vip": {
      const { tenant, name, reason, isOverload } = command;
      return [{ action: "withdrawn", kind: "Vip", tenant, name, reason, ...(isOverload ? { actor: MANAGERS } : {}) }];
    }
    case "restore-vip":
      return [{ action: "restored", kind: "Vip", tenant: command.tenant, name: command.name }];
    case "switch-pool": {
      const reason =
        value.kind === "pool-switched"
          ? `to ${memberName({ dip: value.dip, port: command.port })}, epoch ${value.epoch}`
          : "";
      const subject = { kind: "BackendPool", tenant: command.tenant, name: command.name };
      return [{ action: "switched", ...subject, reason, ...(origin === null ? { actor: MANAGERS } : {}) }];
    }
    case "fence-host":
      return [{ action: "fenced", kind: "Host", name: command.name, reason: command.reason }];
    case "remove-host":
      return [{ action: "removed", kind: "Host", name: command.name }];
    case "remove-mux":
      return [{ action: "removed", kind: "Mux", name: command.name }];
    case "drain-host":
      return [{ action: "drained", kind: "Host", name: command.name, reason: command.reason }];
    case "undrain-host":
      return [{ action: "undrained", kind: "Host", name: command.name }];
    case "drain-mux":
      return [{ action: "drained", kind: "Mux", name: command.name, reason: command.reason }];
    case "undrain-mux":
      return [{ action: "undrained", kind: "Mux", name: command.name }];
    case "raise-level":
      return [{ action: "raised", kind: "Cluster", name: `feature-level-${command.level}` }];
    case "change-servers": {
      const done = SERVER_ACTIONS[command.change.kind];
      return done === null || value.kind !== "servers-changed" ? [] : [{ ...done, name: value.name }];
    }
    case "record-action":
      return [{ action: command.action, ...command.subject }];
    default:
      return [];
  }
}

function fieldsOf({ ref, generation }: ObjectOutcome, state: StateAfter): Pick<Change, "fields" | "moreFields"> {
  const [old, now] = [state.objectVersion(ref, generation - 1), state.objectVersion(ref, generation)];
  if (old === null || now === null) return {};
  const all = fieldChanges(old, now);
  const fields: RecordedField[] = [];
  let characters = 0;
  for (const { path, before, after } of all) {
    const field = { path, before: jsonOf(before), after: jsonOf(after) };
    characters += JSON.stringify(field).length;
    if (characters > FIELD_CHARACTERS_MAX) break;
    fields.push(field);
  }
  return { fields, moreFields: all.length - fields.length };
}

const jsonOf = (value: unknown): string => (value === undefined ? "" : JSON.stringify(value));
