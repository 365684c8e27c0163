/**
 * Certificates of the embedded site, created at its first start: a CA, one folder named after each process, and one
 * for `operator`.
 */
import { existsSync } from "node:fs";
import { join } from "node:path";
import { CA_CERTIFICATES, createCa, readCa } from "../../cli/certs/ca.js";
import { issueCertificate } from "../../lib/tls/issue.js";
import { writeServerFolder } from "../../cli/certs/server-folder.js";
import type { Identity, Role } from "../../lib/core/identity.js";
import { CERTIFICATE_FILES } from "../../lib/tls/settings.js";
import type { SitePlan } from "../site.js";

const TRUST_DOMAIN = "embedded";
/** Validity of the certificates in days. The site is for trials, and nobody renews them. */
const DAYS = 3_650;

/** Processes that get certificates. */
export interface SiteProcesses {
  readonly managers: readonly Pick<SitePlan["managers"][number], "name" | "nodeId">[];
  readonly muxes: readonly { readonly name: string }[];
  readonly hosts: readonly { readonly name: string }[];
}

/** Creates what is missing in `folder`. `nowMs` is the wall-clock time in ms since 1970. */
export async function createSiteCertificates(folder: string, site: SiteProcesses, nowMs: number): Promise<void> {
  const lifetime = { nowMs, days: DAYS };
  const caFolder = join(folder, "authority");
  if (!existsSync(join(caFolder, CA_CERTIFICATES))) await createCa(caFolder, TRUST_DOMAIN, lifetime);
  const { signing, bundle } = await readCa(caFolder);
  await Promise.all(
    identitiesOf(site).map(async ({ process, identity }) => {
      if (existsSync(join(folder, process, CERTIFICATE_FILES.certificate))) return; // the last file that is written
      const issued = await issueCertificate(signing, identity, lifetime);
      await writeServerFolder(join(folder, process), { ...issued, caBundle: bundle }, { replace: true });
    }),
  );
}

interface ProcessIdentity {
  /** Name of the process, and of its folder. */
  readonly process: string;
  readonly identity: Identity;
}

function identitiesOf({ managers, muxes, hosts }: SiteProcesses): readonly ProcessIdentity[] {
  const as = (role: Role, process: string, name = process): ProcessIdentity => ({
    process,
    identity: { trustDomain: TRUST_DOMAIN, role, tenant: null, name },
  });
  return [
    ...managers.map(({ name, nodeId }) => as("manager", name, String(nodeId))),
    ...muxes.map(({ name }) => as("mux", name)),
    ...hosts.map(({ name }) => as("host", name)),
    as("operator", "operator"),
  ];
}
