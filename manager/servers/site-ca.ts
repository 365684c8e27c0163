/** Certificate authority of a site that `ananta init` has founded. Every Manager has its key (decision 100). */
import type { Identity } from "../../lib/core/identity.js";
import type { ServerRole } from "../../lib/core/join-token.js";
import type { KeyProof } from "../../lib/tls/key-proof.js";
import type { Rotation, Server } from "../state/servers/server-table.js";

type Subject = Pick<Server, "name" | "roles" | "nodeId" | "publicKey"> & { readonly address: string };

export interface SiteCa {
  /** Hash of the CA, as in join tokens. */
  readonly pin: string;
  readonly generation: number;
  /** Certificate and private key of the CA, as PEM. */
  readonly certificate: string;
  readonly key: string;
  /** Lifetime in seconds of the certificates that the CA issues. */
  readonly certificateSeconds: number;
  /** Largest difference in ms between two clocks at which a new certificate is valid by both. */
  readonly clockToleranceMs: number;
  /** Options of `ananta init`, passed on to every server that joins. The Managers do not read them. */
  readonly setup: string;
  /** Server of this Manager. */
  readonly own: Subject;
  /** Raft addresses of the Managers at the time of this server's join. */
  readonly joinedWith: readonly string[];
  /** Returns the cluster epoch of another Manager, even if that Manager rejects this server's certificates. */
  readonly epochAt?: (apiAddress: string, deadlineMs: number) => Promise<number>;
  /** Returns a certificate for each identity of the server. */
  issue(server: Subject): Promise<readonly { readonly role: ServerRole; readonly pem: string }[]>;
  /** Returns one certificate. */
  sign(identity: Omit<Identity, "trustDomain">, publicKey: string, lifeSeconds: number): Promise<string>;
  /** Creates the next CA, encrypts its key for each of `publicKeys`, and signs its pin with the current CA. */
  makeSuccessor(
    publicKeys: readonly string[],
  ): Promise<Pick<Rotation, "generation" | "certificate" | "sealedKeys"> & { pin: string; proof: KeyProof }>;
  /** Makes this Manager use and trust only the CA whose encrypted key is `sealed`, unless it has a newer CA. */
  switchTo(sealed: string): Promise<void>;
}
