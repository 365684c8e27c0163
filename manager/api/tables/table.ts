/**
 * A table has one row for each method of a gRPC service: who may call it, what "own" means for it, and its handler.
 * Its type follows from the generated service, so these do not compile: a missing row, a row without rights, the right
 * "own" without its check, and a handler for other messages.
 */
import type { CallContext, MessageStream, Method, ServedStream } from "../../../lib/runtime/env.js";
import { type RequestsOf, servedCallsOf, type ServedCallsOf } from "../../../lib/rpc/method.js";
import { ananta } from "../../../proto/gen/wire.js";
import type { ReplicaView } from "../../replica-view.js";
import { type Access, type AnyAccess, methodName } from "../access/rights.js";
import type { ClusterStatusOptions } from "../cluster-status.js";
import type { ReplicaService } from "../link/replica-service.js";
import type { Parts } from "../parts.js";
import type { Watches } from "../watch.js";

/** First argument of every handler. */
export interface Api extends Parts, ClusterStatusOptions {
  readonly watches: Watches;
  readonly followers: ReplicaService;
  /** True once the state has all entries that this replica had stored as committed. No call is served before. */
  readonly isLoaded: () => boolean;
}

export interface Unary<Request, Response> {
  /**
   * Delays `answer`, which runs the `own` check and the handler, until the state is new enough (`read-state.ts`). It
   * may call `answer` again on a newer state. Default: the handler is called at once.
   */
  readonly read?: (
    replica: ReplicaView,
    call: CallContext,
    answer: () => Promise<unknown>,
    request: Request,
  ) => Promise<unknown>;
  readonly handle: (api: Api, request: Request, call: CallContext) => Promise<Response>;
}

export interface ServerStream<Request, Response> {
  readonly ownAnswer?: never;
  readonly handle: (api: Api, request: Request, stream: MessageStream<Response, never>) => void;
}

export interface Bidi<Request, Response> {
  readonly ownAnswer?: never;
  readonly handle: (api: Api, stream: ServedStream<Response, Request>) => void;
}

type RowOf<Generated, Request, Call> =
  Call extends Method<unknown, infer Response>
    ? Access<Request, Response> &
        (Generated extends { readonly requestStream: true }
          ? Bidi<Request, Response>
          : Generated extends { readonly responseStream: true }
            ? ServerStream<Request, Response>
            : Unary<Request, Response>)
    : never;

type Calls<Service> = ServedCallsOf<Service, typeof ananta.v1>;
type Requests<Service> = RequestsOf<Service, typeof ananta.v1>;
export type Table<Service> = {
  readonly [Name in keyof Calls<Service>]: RowOf<Service[Name], Requests<Service>[Name], Calls<Service>[Name]>;
};

/** A row with its method, without the types of its messages. */
export type Row = AnyAccess & { readonly method: Method<unknown, unknown> } & (
    | ({ readonly kind: "unary" } & Unary<unknown, unknown>)
    | ({ readonly kind: "server-stream" } & Pick<ServerStream<unknown, unknown>, "handle">)
    | ({ readonly kind: "bidi" } & Pick<Bidi<unknown, unknown>, "handle">)
  );

/** Returns the rows in the order of the table. Only here the types of messages are erased. */
export function rowsOf<Service extends object>(
  service: { readonly prototype: Service },
  table: NoInfer<Table<Service>>,
): readonly Row[] {
  const methods = servedCallsOf(service, ananta.v1) as Readonly<Record<string, Method<unknown, unknown>>>;
  return Object.entries(table as Readonly<Record<string, object>>).map(([key, row]) => {
    const method = methods[key]!; // the table has the keys of the service
    return { ...row, name: methodName(method.path), kind: method.kind, method } as Row;
  });
}
