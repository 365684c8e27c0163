import { mkdtempSync, readFileSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { expect, test } from "vitest";
import { createSiteCertificates } from "../../sandbox/launcher/site-certificates.js";
import { childPlans, planSite } from "../../sandbox/site.js";
import { parseCertificates } from "../../lib/tls/certificates.js";
import { certificatePaths, type TlsSettings } from "../../lib/tls/settings.js";

/** 2026-12-23T12:00Z */
const NOW_MS = 1_798_027_200_000;

test("each process of an embedded site gets certificates that fit its settings, once", async () => {
  const folder = mkdtempSync(join(tmpdir(), "ananta-embedded-"));
  try {
    const plan = planSite(7_400);
    await createSiteCertificates(folder, plan, NOW_MS);
    const site = { clusterId: "c", dataFolder: "/d", bootstrap: true, tls: { mode: "both", folder } } as const;
    const read = (): readonly string[] =>
      childPlans(plan, site).map(({ config }) => {
        const paths = certificatePaths(config as unknown as TlsSettings)!;
        const [certificate, key, caBundle] = [paths.certificate, paths.key, paths.caBundle].map((path) =>
          readFileSync(path, "utf8"),
        ) as [string, string, string];
        const { identity, warnings } = parseCertificates(paths, { certificate, key, caBundle }, NOW_MS);
        expect(warnings).toEqual([]);
        return `${identity.role}/${identity.name} ${certificate}`;
      });
    const first = read();
    expect(first.map((text) => text.split(" ")[0])).toEqual([
      ...[1, 2, 3, 4, 5].map((id) => `manager/${id}`),
      ...["mux/mux-1", "mux/mux-2", "host/host-1", "host/host-2", "host/host-3"],
    ]);
    await createSiteCertificates(folder, plan, NOW_MS);
    expect(read()).toEqual(first);
  } finally {
    rmSync(folder, { recursive: true });
  }
});
