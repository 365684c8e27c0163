/** Metrics of certificates and connections, the same in all processes. Without TLS most have no samples. */
import type { Clock } from "../runtime/env.js";
import { type Metric, samplesBy } from "../runtime/metrics.js";
import { connectionLimit } from "../runtime/node/connection-limit.js";
import type { TlsOptions } from "./certificate-store.js";

export interface TlsState {
  readonly clock: Clock;
  /** Null: plain text only. */
  readonly tls: TlsOptions | null;
}

export const tlsMetrics = ({ clock, tls }: TlsState): readonly Metric[] => [
  {
    name: "ananta_certificate_expiry_seconds",
    help: "Time until the certificate of this process, or a CA that it depends on, expires; below 0 afterwards.",
    read: () => (tls === null ? [] : [{ value: (tls.store.current.expiresAtMs - clock.wallMs()) / 1_000 }]),
  },
];

/** Metrics of processes that accept connections. */
export const serverTlsMetrics = (state: TlsState): readonly Metric[] => [
  ...tlsMetrics(state),
  {
    name: "ananta_evicted_connections_total",
    help: "Connections that were closed at the limit of connections, by kind: `stranger` (unauthenticated), `caller`.",
    labels: ["kind"],
    read: () =>
      samplesBy("kind", { stranger: connectionLimit.closed.unauthenticated, caller: connectionLimit.closed.callers }),
  },
  {
    name: "ananta_accepted_connections",
    help: "Open gRPC connections to this process by encryption: tls, none. Set tls to required when all are tls.",
    labels: ["encryption"],
    read: () => {
      if (state.tls === null) return [];
      const { encrypted, plain } = state.tls.accepted;
      return samplesBy("encryption", { tls: encrypted, none: plain });
    },
  },
];
