/** Folder of a server or a person: `ca.crt`, `node.crt` and `node.key`. */
import { X509Certificate } from "node:crypto";
import { join } from "node:path";
import { AnantaError } from "../../lib/core/errors.js";
import { CA_CERTIFICATES, certificatesIn } from "./ca.js";
import { readIfPresent, writePrivate } from "./files.js";
import { hostsOf } from "./inspect.js";
import type { Issued } from "../../lib/tls/issue.js";

const CERTIFICATE = "node.crt";
const KEY = "node.key";

export interface ServerFiles extends Issued {
  /** All trusted CAs, as PEM. */
  readonly caBundle: string;
}

/** DNS names and addresses in the present certificate, which a renewed one keeps. */
export async function hostsIn(folder: string): Promise<readonly string[]> {
  const path = join(folder, CERTIFICATE);
  const text = await readIfPresent(path);
  return text === null ? [] : hostsOf(certificatesIn(text, path)[0]!); // at least one, or an error
}

/** Returns the end of the certificate's validity. Without `replace`, existing files are an error. */
export async function writeServerFolder(
  folder: string,
  { caBundle, certificate, key }: ServerFiles,
  { replace }: { readonly replace: boolean },
): Promise<string> {
  const files = [
    [CA_CERTIFICATES, caBundle],
    [KEY, key],
    [CERTIFICATE, certificate],
  ] as const;
  for (const [name] of replace ? [] : files) {
    const path = join(folder, name);
    if ((await readIfPresent(path)) !== null)
      throw new AnantaError("ALREADY_EXISTS", `${path} exists; --overwrite replaces it`, { path });
  }
  for (const [name, text] of files) await writePrivate(join(folder, name), text, { replace });
  return new X509Certificate(certificate).validTo;
}
