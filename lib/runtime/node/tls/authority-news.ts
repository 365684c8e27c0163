/** Signs of a rotation of the CA, from any connection of this process to the renewal of its certificates. */
import { EventEmitter } from "node:events";

export const authorityNews = new EventEmitter<{
  /** A peer has a certificate of an unknown CA. Any stranger can cause this. */
  unknown: [];
  /** A trusted Manager has sent the certificate of the site's CA, as PEM. */
  announced: [certificate: string];
}>();
