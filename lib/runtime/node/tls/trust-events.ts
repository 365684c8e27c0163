/** Signs that the trust between this process and its site has changed, from any of its connections. */
import { EventEmitter } from "node:events";

export const trustEvents = new EventEmitter<{
  /** A peer has a certificate of an unknown CA. Any stranger can cause this. */
  unknown: [];
  /** A Manager has refused the certificate of this process. */
  refused: [];
  /** A trusted Manager has sent the certificate of the site's CA, as PEM. */
  announced: [certificate: string];
}>();
