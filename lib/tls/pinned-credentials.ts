/**
 * gRPC credentials for a server that has no valid certificate. They trust a Manager whose certificate is signed by the
 * pinned CA; the Manager sends the CA's certificate along. No request is sent before that check. Validity periods are
 * not checked, so that the Manager can tell a server that its clock is wrong.
 */
import { X509Certificate } from "node:crypto";
import type { Socket } from "node:net";
import { connect, type TLSSocket } from "node:tls";
import { pinOf } from "./key-proof.js";
import { connectionProblem } from "../rpc/grpc-status.js";
import { identityOf } from "./certificates.js";
import { type Connected, HandshakeCredentials } from "./handshake-credentials.js";
import { ENROLMENT_SERVER_NAME } from "./unauthenticated-server.js";

/** Pin that trusts any server. Only for calls that send no secret and whose answer is verified by its signatures. */
export const ANY_PIN = "any";

export class PinnedCredentials extends HandshakeCredentials {
  readonly #pin: string;

  constructor(pin: string) {
    super();
    this.#pin = pin;
  }

  protected async secure(address: string, socket: Socket): Promise<Connected> {
    const secured = await handshake(socket);
    if (secured !== null && (this.#pin === ANY_PIN || this.#isManager(secured)))
      return { socket: secured, secure: true };
    socket.destroy();
    throw connectionProblem(
      `${address} is not a Manager of the site that made the token; check the address, and copy the token again`,
    );
  }

  #isManager(socket: TLSSocket): boolean {
    try {
      const sent = socket.getPeerCertificate(true);
      const certificate = new X509Certificate(sent.raw);
      const { publicKey } = new X509Certificate(sent.issuerCertificate.raw);
      return (
        pinOf(publicKey) === this.#pin && certificate.verify(publicKey) && identityOf(certificate)?.role === "manager"
      );
    } catch {
      return false; // a certificate is missing, or damaged
    }
  }
}

/** Resolves with null if the server speaks something other than TLS 1.3. */
function handshake(socket: Socket): Promise<TLSSocket | null> {
  return new Promise((resolve, reject) => {
    const secured = connect({
      socket,
      servername: ENROLMENT_SERVER_NAME,
      ALPNProtocols: ["h2"],
      minVersion: "TLSv1.3",
      rejectUnauthorized: false, // `#isManager` checks the pin instead
    });
    secured.once("secureConnect", () => resolve(secured));
    secured.on("error", (error: NodeJS.ErrnoException) =>
      error.code?.startsWith("ERR_SSL_") === true ? resolve(null) : reject(error),
    );
  });
}
