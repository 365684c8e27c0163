/** For each derived result of the host's tables, the kinds of items whose change invalidates it. */
import type { HostItem } from "../../../lib/dataplane/host-items.js";
import type { PlanStep } from "../../../lib/dataplane/projection-store.js";

/** Kinds of items that decide which backend gets a client's flow, and those that name the MUXes. */
export const SELECTION_KINDS: ReadonlySet<HostItem["kind"]> = new Set([
  "endpoint",
  "outbound",
  "internal",
  "rule",
  "table",
  "owner",
  "mux",
  "dip",
  "gate",
]);

/** Kinds of items that decide `hasInternalVip`. */
export const INTERNAL_VIP_KINDS: ReadonlySet<HostItem["kind"]> = new Set(["endpoint", "internal", "dip"]);

export const OUTBOUND_KINDS: ReadonlySet<HostItem["kind"]> = new Set([
  "outbound",
  "group",
  "endpoint",
  "internal",
  "dip",
]);

export const GATE_KINDS: ReadonlySet<HostItem["kind"]> = new Set(["endpoint", "gate"]);

export const touches = (steps: readonly PlanStep<HostItem>[], kinds: ReadonlySet<HostItem["kind"]>): boolean =>
  steps.some(({ before, after }) => kinds.has((after ?? before)?.kind ?? "range"));
