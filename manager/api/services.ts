/**
 * The API of a replica: the rows of all services (`tables/`), and the handlers that a server needs for them.
 *
 *     request --> state loaded --> rights of the role --> key not removed --> read --> own --> handle --> ownAnswer
 */
import { assertNever } from "../../lib/core/assert.js";
import { AnantaError } from "../../lib/core/errors.js";
import type { Identity } from "../../lib/core/identity.js";
import { bidi, type CallContext, type Handler, serverStream, unary } from "../../lib/runtime/env.js";
import { DEFAULT_DEADLINE_MS, handlerError } from "../../lib/rpc/serving.js";
import type { Guard } from "./access/guard.js";
import { budget } from "./commit.js";
import { operator } from "./methods.js";
import { CLUSTER_ROWS } from "./tables/cluster.js";
import { OPERATOR_ROWS } from "./tables/operator.js";
import { AGENT_ROWS, MUX_ROWS, REPLICA_ROWS } from "./tables/processes.js";
import { ENROLMENT_ROWS, SERVER_ROWS } from "./tables/servers.js";
import { SNAT_ROWS } from "./tables/snat.js";
import type { Api, Row } from "./tables/table.js";

export const ROWS: readonly Row[] = [
  OPERATOR_ROWS,
  CLUSTER_ROWS,
  SERVER_ROWS,
  ENROLMENT_ROWS,
  SNAT_ROWS,
  AGENT_ROWS,
  MUX_ROWS,
  REPLICA_ROWS,
].flat();

/** Returns a handler for each row. Each enforces the rights of its caller, whichever transport brings the call. */
export const handlers = (api: Api, guard: Guard): readonly Handler[] => ROWS.map((row) => handlerOf(row, api, guard));

/** Returns the handlers for callers without a certificate. */
export const unauthenticatedHandlers = (api: Api, guard: Guard): readonly Handler[] =>
  ENROLMENT_ROWS.map((row) => handlerOf(row, api, guard));

function handlerOf(row: Row, api: Api, guard: Guard): Handler {
  const { clock } = api.replica.env;
  const isStatus = row.method.path === operator.clusterStatus.path; // also served while catching up
  /** Checks that the caller's key is not removed. Managers are exempt: they have checked their own callers. */
  const confirming = (identity: Identity | null, deadlineMs: number): Promise<Api> | undefined =>
    identity === null || identity.role === "manager"
      ? undefined
      : guard.removed?.confirm(identity, deadlineMs, isStatus).then((replica) => ({ ...api, replica }));
  switch (row.kind) {
    case "unary":
      return unary(row.method, async (request, arrived) => {
        requireLoaded(api);
        const limit = guard.limit(row, arrived.identity);
        const sinceMs = clock.nowMs();
        const confirmation = confirming(arrived.identity, budget(arrived));
        const parts = confirmation === undefined ? api : await confirmation;
        const call = confirmation === undefined ? arrived : shortened(arrived, clock.nowMs() - sinceMs);
        const answer =
          limit === null
            ? () => row.handle(parts, request, call)
            : async () => limit.answer(await row.handle(parts, limit.request(request), call));
        return row.read === undefined ? answer() : row.read(parts.replica, call, answer, request);
      });
    case "server-stream":
      return serverStream(row.method, (request, opened) => {
        requireLoaded(api);
        const stream = guard.removed?.checking(opened) ?? opened;
        const allowed = guard.limit(row, stream.identity)?.request(request) ?? request;
        const confirmation = confirming(stream.identity, DEFAULT_DEADLINE_MS);
        if (confirmation === undefined) row.handle(api, allowed, stream);
        void confirmation
          ?.then((parts) => row.handle(parts, allowed, stream))
          .catch((caught: unknown) => stream.end(handlerError(caught, row.method.path, api.replica.env.log)));
      });
    case "bidi":
      // The leader refuses the hello of a removed server's MUX or host (`refuseRemoved`).
      return bidi(row.method, (stream) => {
        requireLoaded(api);
        row.handle(api, guard.stream(row, stream));
      });
    default:
      return assertNever(row);
  }
}

function shortened({ peer, identity, signal, deadlineMs }: CallContext, usedMs: number): CallContext {
  return { peer, identity, signal, deadlineMs: Math.max(0, deadlineMs - usedMs) };
}

function requireLoaded({ isLoaded }: Api): void {
  if (!isLoaded()) throw new AnantaError("UNAVAILABLE", "this replica is starting");
}
