/** Process-wide events by which any connection reports that the site's CA, or its trust in this process, changed. */
import { EventEmitter } from "node:events";

export const trustEvents = new EventEmitter<{
  /** A peer presented a certificate from an unknown CA. Any unauthenticated peer can cause this event. */
  unknown: [];
  /** A Manager has refused the certificate of this process. */
  refused: [];
  /** A trusted Manager has sent the certificate of the site's CA, as PEM. */
  announced: [certificate: string];
}>();
