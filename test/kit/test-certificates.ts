/** Certificates for tests: one CA, and folders as the setting `certificates` names them. */
import { join } from "node:path";
import { CERTIFICATE_FILES } from "../../lib/tls/settings.js";
import { writePrivate } from "../../cli/certs/files.js";
import { issueCa, issueCertificate, type Issued } from "../../lib/tls/issue.js";
import { parseIdentity } from "../../lib/core/identity.js";

/** Valid at any time at which a test may run: from 2000 to 2099. */
const ALWAYS = { nowMs: 946_684_800_000, days: 36_500 };
/** Valid on one day: 2001-01-01 or 2090-01-01. */
export const PAST = { nowMs: 978_307_200_000, days: 1 };
export const FUTURE = { nowMs: 3_786_912_000_000, days: 1 };

export class TestCa {
  readonly ca: Issued;
  readonly #folder: string;

  private constructor(folder: string, ca: Issued) {
    this.#folder = folder;
    this.ca = ca;
  }

  /** `folder` must exist while the certificates are used. */
  static async create(folder: string, trustDomain = "site-a"): Promise<TestCa> {
    return new TestCa(folder, await issueCa(trustDomain, ALWAYS));
  }

  /**
   * Writes the three files for a SPIFFE ID, and returns their folder. `trusts` are the CAs in its ca.crt, by
   * default this one.
   */
  async issue(
    uri: string,
    { name = uri.replaceAll(/[:/]+/g, "-"), lifetime = ALWAYS, trusts = [this.ca], hosts = [] }: IssueOptions = {},
  ): Promise<string> {
    const folder = join(this.#folder, name);
    const { certificate, key } = await issueCertificate(this.ca, parseIdentity(uri)!, { ...lifetime, hosts });
    const bundle = trusts.map((ca) => ca.certificate).join("");
    await writePrivate(join(folder, CERTIFICATE_FILES.caBundle), bundle, { replace: true });
    await writePrivate(join(folder, CERTIFICATE_FILES.key), key, { replace: true });
    await writePrivate(join(folder, CERTIFICATE_FILES.certificate), certificate, { replace: true });
    return folder;
  }
}

export interface IssueOptions {
  /** Name of the folder. */
  readonly name?: string;
  readonly lifetime?: typeof ALWAYS;
  readonly trusts?: readonly Issued[];
  /** DNS names and addresses of a server. */
  readonly hosts?: readonly string[];
}
