/** Parts of a replica that the handlers of its API use. */
import type { CallContext, Method } from "../../lib/runtime/env.js";
import type { RequestsOf, ServedCallsOf } from "../../lib/rpc/method.js";
import type { ananta } from "../../proto/gen/wire.js";
import type { ReplicaDns } from "../dns/replica-dns.js";
import type { AgentStreams } from "../projection/agent-streams.js";
import type { MuxStreams } from "../projection/mux-streams.js";
import type { ReplicaView } from "../replica-view.js";
import type { KeyWatch } from "../servers/key-watch.js";
import type { SiteCa } from "../servers/site-ca.js";
import { TenantShares } from "./access/tenant-shares.js";
import { Tickets } from "./tickets.js";

export interface Parts extends ApiState {
  readonly replica: ReplicaView;
  readonly muxStreams: MuxStreams;
  readonly agentStreams: AgentStreams;
  /** Null: no DNS server is configured. */
  readonly dns: Pick<ReplicaDns, "config" | "sources"> | null;
  /** Undefined: `ananta init` has not founded this site. */
  readonly ca: SiteCa | undefined;
  readonly keyWatch?: KeyWatch | undefined;
}

/** State that handlers keep between calls. It is not replicated. */
interface ApiState {
  /** Monotonic time in ms. */
  readonly startedAtMs: number;
  readonly tickets: Tickets;
  readonly tenantShares: TenantShares;
  /** Tenant of each search for flows in progress; "": all tenants. */
  readonly flowSearches: string[];
  /** Tenant of each traffic query in progress; "": all tenants. */
  readonly trafficReads: string[];
  /** Pairs of a capture and a reader for which this replica has written an audit record. */
  readonly captureReaders: Set<string>;
}

export const createApiState = (replica: ReplicaView): ApiState => ({
  startedAtMs: replica.env.clock.nowMs(),
  tickets: new Tickets(replica),
  tenantShares: new TenantShares(replica.state, replica.env.clock),
  flowSearches: [],
  trafficReads: [],
  captureReaders: new Set(),
});

type Calls<Service> = ServedCallsOf<Service, typeof ananta.v1>;

/** Types of the handlers of a service's unary methods, by the name of the method. */
type Handlers<Service> = {
  readonly [Name in keyof Calls<Service>]: Calls<Service>[Name] extends Method<unknown, infer Response>
    ? (parts: Parts, request: RequestsOf<Service, typeof ananta.v1>[Name], call: CallContext) => Promise<Response>
    : never;
};

export type ClusterHandlers = Handlers<ananta.v1.ClusterService>;
export type EnrolmentHandlers = Handlers<ananta.v1.EnrolmentService>;
export type OperatorHandlers = Handlers<ananta.v1.OperatorService>;
export type ReplicaHandlers = Handlers<ananta.v1.ReplicaService>;
export type ServerHandlers = Handlers<ananta.v1.ServerService>;
export type SnatHandlers = Handlers<ananta.v1.SnatService>;
