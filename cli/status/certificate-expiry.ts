/** Warnings about certificates of Managers, MUXes and hosts that expire soon. */
import { type HostRow, type MuxRow, type ReplicaRow, reportedHosts } from "./cluster-rows.js";

const DAY_MS = 86_400_000;
/** `ananta status` warns of a certificate that expires within this many days. */
const WARNING_DAYS = 14;
/**
 * The warning also requires that less than this fraction of the lifetime remains. Issuers of short-lived certificates
 * renew them before that: SPIRE with half left, cert-manager with a third.
 */
export const WARNING_PART = 1 / 4;
/** Maximum number of certificates that are named. */
const NAMED_MAX = 10;

interface CertificateTimes {
  readonly certificateExpiresAtMs: number;
  readonly certificateLifetimeMs: number;
}

/** Returns warnings about certificates that expire soon. `nowMs`: wall-clock time in ms since 1970. */
export function expiringCertificates(
  {
    replicas,
    muxes,
    hosts,
  }: {
    readonly replicas: readonly ReplicaRow[];
    readonly muxes: readonly MuxRow[];
    readonly hosts: readonly HostRow[];
  },
  nowMs: number,
): readonly string[] {
  // Only replicas that a host is connected to report its certificate.
  const reported = new Map(
    reportedHosts(replicas).map((host) => [`${host.name} ${host.certificateExpiresAtMs}`, host]),
  );
  const all: readonly (readonly [who: string, certificate: CertificateTimes | null | undefined])[] = [
    ...replicas.map(({ nodeId, answer }) => [`replica ${nodeId ?? "?"}`, answer] as const),
    ...muxes.map(({ mux }) => [`MUX ${mux.name}`, mux.counters] as const),
    ...hosts.map(({ host }) => {
      const name = host.name;
      return [`host ${name}`, reported.get(`${name} ${host.certificateExpiresAtMs}`)] as const;
    }),
  ];
  const soon = all.flatMap(([who, certificate]) => {
    const atMs = certificate?.certificateExpiresAtMs ?? 0;
    const lifetimeMs = certificate?.certificateLifetimeMs || Infinity; // older builds report none
    const isSoon = atMs !== 0 && atMs - nowMs < Math.min(WARNING_DAYS * DAY_MS, lifetimeMs * WARNING_PART);
    return isSoon ? [[who, atMs] as const] : [];
  });
  const named = soon
    .slice(0, NAMED_MAX)
    .map(([who, atMs]) => `the certificate of ${who} ${whenText(atMs - nowMs)}: renew it`);
  return soon.length > named.length ? [...named, `and ${soon.length - named.length} more certificates`] : named;
}

function whenText(leftMs: number): string {
  if (leftMs <= 0) return "has expired";
  const days = Math.floor(leftMs / DAY_MS);
  return days === 0 ? "expires within a day" : `expires in ${days} ${days === 1 ? "day" : "days"}`;
}
