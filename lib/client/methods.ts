/**
 * All methods of the public API, with the types of requests and responses. Names are those of `proto/ananta/v1`, in
 * camel case.
 */
import { ananta } from "../../proto/gen/wire.js";
import { callsOf } from "../rpc/method.js";

/** Objects (VIPs, pools, tenants, security groups), MUXes, hosts and flows. */
export const operator = callsOf(ananta.v1.OperatorService, ananta.v1);
/** The replicas themselves: members, leadership, feature level, snapshots. */
export const cluster = callsOf(ananta.v1.ClusterService, ananta.v1);
/** SNAT port ranges: their owners, and requests for more. */
export const snat = callsOf(ananta.v1.SnatService, ananta.v1);
/** Servers of a site that `ananta init` has created, and their join tokens. */
export const servers = callsOf(ananta.v1.ServerService, ananta.v1);
/** Calls with which a server joins, leaves and renews its certificates. They need no client certificate. */
export const enrolment = callsOf(ananta.v1.EnrolmentService, ananta.v1);
