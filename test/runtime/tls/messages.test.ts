/**
 * Section "About certificates" of docs/reference/messages.md: why files are not used, and why connections are refused.
 */
import { X509Certificate } from "node:crypto";
import { mkdtempSync, readFileSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterAll } from "vitest";
import { type CertificateTexts, parseCertificates } from "../../../lib/tls/certificates.js";
import { checkCertificate } from "../../../lib/tls/peer-check.js";
import { certificatePaths } from "../../../lib/tls/settings.js";
import { type IssueOptions, TestCa } from "../../kit/test-certificates.js";
import { provokeAll } from "../../manager/messages/document.js";

/** 2026-12-23T12:00Z */
const NOW_MS = 1_798_027_200_000;
const DAY_MS = 86_400_000;
const FOLDER = "/etc/ananta/certificates";
const PATHS = certificatePaths({ tls: "both", certificates: FOLDER })!;

const root = mkdtempSync(join(tmpdir(), "ananta-messages-"));
afterAll(() => rmSync(root, { recursive: true }));
const site = await TestCa.create(root);
const otherCa = await TestCa.create(root);

async function issue(uri: string, by = site, options: IssueOptions = {}): Promise<CertificateTexts> {
  const folder = await by.issue(uri, options);
  const read = (name: string): string => readFileSync(join(folder, name), "utf8");
  return { certificate: read("node.crt"), key: read("node.key"), caBundle: read("ca.crt") };
}

const own = await issue("spiffe://site-a/manager/1");
const other = await issue("spiffe://site-a/manager/2");
const certificates = parseCertificates(PATHS, own, NOW_MS);
const half = (text: string): string => text.slice(0, text.length / 2);

/** Message about files: the error or the first warning. */
function aboutFiles(texts: Partial<CertificateTexts>): string {
  try {
    return parseCertificates(PATHS, { ...own, ...texts }, NOW_MS).warnings[0] ?? "used without a warning";
  } catch (caught) {
    return (caught as Error).message;
  }
}

/** Message about the certificate of a peer. `code` is OpenSSL's result. */
async function aboutPeer(code: string | null, uri: string, by = site, options: IssueOptions = {}): Promise<string> {
  const { certificate } = await issue(uri, by, options);
  const checker = { certificates, name: "manager/1", nowMs: NOW_MS };
  const result = checkCertificate(new X509Certificate(certificate), code, checker);
  return result.kind === "refused" ? result.problem : "accepted";
}

const provocations: Readonly<Record<string, () => Promise<string> | string>> = {
  [`${FOLDER}/node.crt is damaged or only half written; write it again`]: () =>
    aboutFiles({ certificate: half(own.certificate) }),
  [`${FOLDER}/node.crt has no certificate in PEM format ("-----BEGIN CERTIFICATE-----")`]: () =>
    aboutFiles({ certificate: "" }),
  [`${FOLDER}/node.key has no private key in PEM format`]: () => aboutFiles({ key: own.certificate.slice(30) }),
  [`the key in ${FOLDER}/node.key is encrypted; store it without a passphrase`]: () =>
    aboutFiles({ key: "-----BEGIN ENCRYPTED PRIVATE KEY-----" }),
  [`the key in ${FOLDER}/node.key does not belong to the certificate in ${FOLDER}/node.crt; replace both`]: () =>
    aboutFiles({ key: other.key }),
  [`the certificate in ${FOLDER}/node.crt has no SPIFFE ID such as spiffe://SITE/manager/1 as its only URI name; make it with ananta certs, or request the URI name from your CA`]:
    () => aboutFiles({ certificate: site.ca.certificate, key: site.ca.key }),
  [`the CA of ${FOLDER}/node.crt is not in ${FOLDER}/ca.crt: processes with the same CAs refuse this one`]: () =>
    aboutFiles({ caBundle: otherCa.ca.certificate }),
  [`the certificate of host/h1 is from the CA "Ananta CA 5eff290a", which manager/1 does not know: add it to ${FOLDER}/ca.crt of manager/1, or use a certificate of this site`]:
    async () =>
      (await aboutPeer("UNABLE_TO_GET_ISSUER_CERT_LOCALLY", "spiffe://site-a/host/h1", otherCa)).replace(
        /CA [0-9a-f]{8}/,
        "CA 5eff290a",
      ),
  "the certificate of host/h1 expired at 2026-12-14T12:00Z, 9 days ago, by the clock of manager/1 (2026-12-23T12:00Z): renew the certificate, or set that clock right":
    () =>
      aboutPeer("CERT_HAS_EXPIRED", "spiffe://site-a/host/h1", site, {
        lifetime: { nowMs: NOW_MS - 10 * DAY_MS, days: 1 },
      }),
  "the certificate of host/h1 is not valid before 2026-12-24T11:00Z, in 23.0 hours, by the clock of manager/1 (2026-12-23T12:00Z): set that clock right":
    () =>
      aboutPeer("CERT_NOT_YET_VALID", "spiffe://site-a/host/h1", site, {
        lifetime: { nowMs: NOW_MS + DAY_MS, days: 1 },
      }),
  'host/h1 has a certificate of the site "dc2", and manager/1 one of "site-a": use addresses and certificates of one site':
    () => aboutPeer(null, "spiffe://dc2/host/h1"),
  "the certificate of host/h1 is not for this use: it needs clientAuth and serverAuth": () =>
    aboutPeer("INVALID_PURPOSE", "spiffe://site-a/host/h1"),
};

provokeAll("About certificates", provocations, async (provoke) => [await provoke()]);
