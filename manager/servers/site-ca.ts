/** Certificate authority of a site that `ananta init` has founded. Every Manager has its key (decision 100). */
import type { Identity } from "../../lib/core/identity.js";
import type { ServerRole } from "../../lib/core/join-token.js";
import type { KeyProof } from "../../lib/runtime/key-proof.js";
import type { Rotation, Server } from "../state/servers/server-table.js";

type Subject = Pick<Server, "name" | "roles" | "nodeId" | "publicKey"> & { readonly address: string };

export interface SiteCa {
  /** Pin of the authority, as in tokens. */
  readonly pin: string;
  readonly generation: number;
  /** Certificate and private key of the authority, as PEM. */
  readonly certificate: string;
  readonly key: string;
  /** Life of the certificates that it issues. */
  readonly certificateSeconds: number;
  /** Largest difference in ms between two clocks at which a new certificate is valid by both. */
  readonly clockToleranceMs: number;
  /** Choices of `ananta init` that every server gets. The Managers do not read them. */
  readonly setup: string;
  /** Server of this Manager. */
  readonly own: Subject;
  /** Raft addresses of the Managers at the time of this server's join. */
  readonly joinedWith: readonly string[];
  /** Returns the epoch of another Manager's state, also if that refuses the certificates of this server. */
  readonly epochAt?: (apiAddress: string, deadlineMs: number) => Promise<number>;
  /** Returns a certificate for each identity of the server. */
  issue(server: Subject): Promise<readonly { readonly role: ServerRole; readonly pem: string }[]>;
  /** Returns one certificate. */
  sign(identity: Omit<Identity, "trustDomain">, publicKey: string, lifeSeconds: number): Promise<string>;
  /** Makes the next CA, with its key sealed for these servers, and the present one's signature of its pin. */
  makeSuccessor(
    publicKeys: readonly string[],
  ): Promise<Pick<Rotation, "generation" | "certificate" | "sealedKeys"> & { pin: string; proof: KeyProof }>;
  /** Resolves when this Manager signs with the sealed key and trusts only its CA, or has a newer one. */
  switchTo(sealed: string): Promise<void>;
}
