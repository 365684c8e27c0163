/**
 * An additional check of the peers of all this process's TLS connections, incoming and outgoing. Unlike a change of the
 * certificate files, it also applies to open connections. The Helm chart's pods use it to revoke certificates.
 */
import type { X509Certificate } from "node:crypto";
import type { Socket } from "node:net";

/** Returns the reason for a refusal, or null. */
export type PeerRule = (certificate: X509Certificate) => string | null;

let rule: PeerRule | null = null;
const admitted = new Map<Socket, X509Certificate>();

/** Sets the rule, and closes the connections that an earlier rule admitted and the new rule refuses. */
export function setPeerRule(next: PeerRule): void {
  rule = next;
  for (const [socket, certificate] of admitted) if (next(certificate) !== null) socket.destroy();
}

/** Returns why the rule refuses a new connection, or null. An admitted one is checked again when the rule changes. */
export function applyPeerRule(socket: Socket, certificate: X509Certificate): string | null {
  if (rule === null) return null;
  const problem = rule(certificate);
  if (problem !== null) return problem;
  admitted.set(socket, certificate);
  socket.once("close", () => admitted.delete(socket));
  return null;
}
