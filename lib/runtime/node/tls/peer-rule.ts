/**
 * A further condition for the peers of all TLS connections of this process, in both directions. Unlike the files of
 * TLS, it also applies to connections that are open. The pods of the chart revoke certificates with it.
 */
import type { X509Certificate } from "node:crypto";
import type { Socket } from "node:net";

/** Returns the reason for a refusal, or null. */
export type PeerRule = (certificate: X509Certificate) => string | null;

let rule: PeerRule | null = null;
const admitted = new Map<Socket, X509Certificate>();

/** Ends the connections that an earlier rule has admitted, and that this one refuses. */
export function setPeerRule(next: PeerRule): void {
  rule = next;
  for (const [socket, certificate] of admitted) if (next(certificate) !== null) socket.destroy();
}

/** Returns the reason for a refusal, or null. */
export function applyPeerRule(socket: Socket, certificate: X509Certificate): string | null {
  if (rule === null) return null;
  const problem = rule(certificate);
  if (problem !== null) return problem;
  admitted.set(socket, certificate);
  socket.once("close", () => admitted.delete(socket));
  return null;
}
