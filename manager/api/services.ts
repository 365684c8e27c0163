/**
 * The API of a replica: the rows of all services (`tables/`), and the handlers that a server needs for them.
 *
 *     request --> rights of the role --> read --> own --> handle --> ownAnswer --> response
 */
import { assertNever } from "../../lib/core/assert.js";
import { bidi, serverStream, unary, type Handler } from "../../lib/runtime/env.js";
import type { Guard } from "./access/guard.js";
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
export const strangerHandlers = (api: Api, guard: Guard): readonly Handler[] =>
  ENROLMENT_ROWS.map((row) => handlerOf(row, api, guard));

function handlerOf(row: Row, api: Api, guard: Guard): Handler {
  switch (row.kind) {
    case "unary":
      return unary(row.method, async (request, call) => {
        const limit = guard.limit(row, call.identity);
        const answer =
          limit === null
            ? () => row.handle(api, request, call)
            : async () => limit.answer(await row.handle(api, limit.request(request), call));
        return row.read === undefined ? answer() : row.read(api.replica, call, answer, request);
      });
    case "server-stream":
      return serverStream(row.method, (request, stream) => {
        row.handle(api, guard.limit(row, stream.identity)?.request(request) ?? request, stream);
      });
    case "bidi":
      return bidi(row.method, (stream) => row.handle(api, guard.stream(row, stream)));
    default:
      return assertNever(row);
  }
}
