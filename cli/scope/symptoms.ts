/** Maps symptoms to the layer that causes them. The load balancer forwards packets and never reads payload. */

export type Layer = "DNS" | "L4" | "TLS" | "HTTP";

export interface Symptom {
  readonly layer: Layer;
  /** False: the load balancer cannot cause this symptom. */
  readonly isPossiblyOurs: boolean;
  readonly text: string;
  readonly next: string;
}

const behind = (layer: Layer, text: string, next: string): Symptom => ({ layer, isPossiblyOurs: false, text, next });
const ours = (text: string, next: string): Symptom => ({ layer: "L4", isPossiblyOurs: true, text, next });

const SCOPE_TCP = "`ananta scope tcp VIP PORT` from the client that sees it";

const NAMED: Readonly<Record<string, Symptom>> = {
  "connection-refused": ours("a reset answers the SYN: nothing listens on the backend's port", SCOPE_TCP),
  "connection-reset": ours(
    "one end, or a timer between them, has reset an open connection",
    "the time without data before the reset: the same time in many connections points to a timer",
  ),
  timeout: ours("packets or their answers are lost, or the backend does not answer", SCOPE_TCP),
  "tls-certificate": behind(
    "TLS",
    "the load balancer has no certificates and passes TLS unchanged",
    "the certificate of the service: `openssl s_client -connect VIP:PORT`",
  ),
  "tls-handshake": behind(
    "TLS",
    "the load balancer passes TLS unchanged",
    "protocol versions and ciphers of the service and the client",
  ),
  "dns-nxdomain": behind(
    "DNS",
    "the name has no address",
    "the DNS zone: `dig NAME`, then test the VIP by its address",
  ),
  "dns-timeout": behind("DNS", "no name server answers", "`dig @SERVER NAME`, then test the VIP by its address"),
  "no-x-forwarded-for": behind(
    "HTTP",
    "the load balancer adds no header: the service sees the client's own address as the source of the connection",
    "the address of the connection in the service, or a proxy behind the VIP that adds the header",
  ),
};

const HTTP_NEXT: Readonly<Record<string, string>> = {
  "502": "a reverse proxy behind the VIP and the service that it forwards to",
  "503": "the service, or a reverse proxy behind the VIP that has no healthy service of its own",
  "504": "a reverse proxy behind the VIP that waits for a slow service",
};

export const SYMPTOMS: readonly string[] = ["http-STATUS", ...Object.keys(NAMED)];

/** Returns null for an unknown symptom. */
export function symptom(name: string): Symptom | null {
  const [, status] = /^http-([1-5][0-9]{2})$/.exec(name) ?? [];
  if (status === undefined) return Object.hasOwn(NAMED, name) ? (NAMED[name] ?? null) : null;
  return behind(
    "HTTP",
    `HTTP ${status} is not made by the L4 load balancer, which never reads or writes HTTP`,
    `behind the backend: ${HTTP_NEXT[status] ?? "the log of the service for this request"}`,
  );
}
