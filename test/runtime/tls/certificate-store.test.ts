/** Files of certificates: what is refused, what is only warned about, and what changes while they are in use. */
import { chmodSync, copyFileSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { X509Certificate } from "node:crypto";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterAll, beforeEach, describe, expect, test } from "vitest";
import type { Clock, Log } from "../../../lib/runtime/env.js";
import { nodeClock } from "../../../lib/runtime/node/env.js";
import { CertificateStore } from "../../../lib/tls/certificate-store.js";
import { checkCertificate } from "../../../lib/tls/peer-check.js";
import { certificatePaths } from "../../../lib/tls/settings.js";
import { PAST, TestCa } from "../../kit/test-certificates.js";

const root = mkdtempSync(join(tmpdir(), "ananta-store-"));
afterAll(() => rmSync(root, { recursive: true }));
const site = await TestCa.create(root);
const otherCa = await TestCa.create(root);

/** 2026-12-23T12:00:00Z */
const NOW_MS = 1_798_027_200_000;
const clock: Clock = { ...nodeClock, wallMs: () => NOW_MS };

let lines: string[] = [];
const note =
  (level: string): Log["info"] =>
  (event, fields) =>
    void lines.push(`${level}: ${event} ${String(fields?.["problem"] ?? "")}`.trim());
const log: Log = {
  debug: note("debug"),
  info: note("info"),
  warn: note("warn"),
  error: note("error"),
  with: () => log,
};

let folder = "";
let count = 0;
beforeEach(async () => {
  folder = await site.issue("spiffe://site-a/host/h1", { name: `case-${++count}` });
  lines = [];
});

const path = (name: string): string => join(folder, name);
const read = (): CertificateStore =>
  new CertificateStore(certificatePaths({ tls: "both", certificates: folder })!, clock, log);
const half = (name: string): void => {
  const text = readFileSync(path(name), "utf8");
  writeFileSync(path(name), text.slice(0, text.length / 2));
};

test("certificates that fit are used without a warning", () => {
  expect(read().current.identity).toMatchObject({ role: "host", name: "h1", trustDomain: "site-a" });
  expect(lines).toEqual([]);
});

test.each(["utf8", "utf16le"] as const)(
  "files with the byte order mark of an editor on Windows are read (%s)",
  (encoding) => {
    for (const name of ["node.crt", "node.key", "ca.crt"])
      writeFileSync(path(name), `\ufeff${readFileSync(path(name), "utf8").replaceAll("\n", "\r\n")}`, encoding);
    const { contextOptions } = read().current;
    expect(contextOptions.ca, "OpenSSL leaves out an authority that does not begin a line").toMatch(/^-----BEGIN/);
    expect(lines).toEqual([]);
  },
);

describe("a process does not start", () => {
  test.each(["node.crt", "node.key", "ca.crt"])("with a half-written %s", (name) => {
    half(name);
    expect(read).toThrow(`${path(name)} is damaged or only half written; write it again`);
  });

  test("with the key of another certificate", async () => {
    copyFileSync(join(await site.issue("spiffe://site-a/host/h2"), "node.key"), path("node.key"));
    expect(read).toThrow(`the key in ${path("node.key")} does not belong to the certificate in ${path("node.crt")}`);
  });

  test("without a file, which it names", () => {
    rmSync(path("node.key"));
    expect(read).toThrow(`${path("node.key")} does not exist; ananta certs makes it`);
  });

  test("with tls and no certificates, and names the settings", () => {
    expect(() => certificatePaths({ tls: "required" })).toThrow(/name their folder in the setting certificates/);
  });
});

describe("a warning is given", () => {
  test("for a key that every user can read, with the remedy", () => {
    chmodSync(path("node.key"), 0o644);
    expect(read().warnings).toEqual([expect.stringContaining(`chmod 600 ${path("node.key")}`)]);
    expect(lines).toHaveLength(1);
  });

  test("for a CA that peers will not know", async () => {
    folder = await site.issue("spiffe://site-a/host/h1", { trusts: [otherCa.ca] });
    expect(read().warnings).toEqual([expect.stringContaining(`is not in ${path("ca.crt")}`)]);
  });

  test("for an expired certificate", async () => {
    folder = await site.issue("spiffe://site-a/host/h1", { lifetime: PAST });
    expect(read().warnings).toEqual([expect.stringMatching(/^the certificate of host\/h1 expired at 2001-01-02T/)]);
  });
});

describe("while a process runs", () => {
  test("new files are used, also with another CA", async () => {
    const store = read();
    const { expiresAtMs } = store.current;
    await otherCa.issue("spiffe://site-a/host/h1", { name: `case-${count}`, trusts: [otherCa.ca, site.ca] });
    await store.refresh();
    expect(store.current.identity.name).toBe("h1");
    expect(store.current.expiresAtMs).toBe(expiresAtMs);
    expect(lines).toEqual(["info: certificates were read again"]);
    await store.refresh();
    expect(lines).toHaveLength(1);
  });

  test("files that do not fit change nothing until they do, and are reported once", async () => {
    const store = read();
    const before = store.current;
    const next = await site.issue("spiffe://site-a/host/h1", { name: `next-${count}` });
    copyFileSync(join(next, "node.crt"), path("node.crt"));
    await store.refresh();
    await store.refresh();
    expect(store.current).toBe(before);
    expect(lines).toEqual([
      `warn: new certificates cannot be used; the old ones stay the key in ${path("node.key")} does not belong to the certificate in ${path("node.crt")}; replace both`,
    ]);
    copyFileSync(join(next, "node.key"), path("node.key"));
    await store.refresh();
    expect(store.current).not.toBe(before);
  });
});

test("a clock that is a day behind is named, with the time that is missing", async () => {
  const made = await site.issue("spiffe://site-a/manager/1", {
    name: `case-${count}`,
    lifetime: { nowMs: NOW_MS + 86_400_000, days: 1 },
  });
  const { current } = read();
  const certificate = new X509Certificate(readFileSync(join(made, "node.crt")));
  const checker = { certificates: current, name: "this machine", nowMs: NOW_MS };
  expect(checkCertificate(certificate, "CERT_NOT_YET_VALID", checker)).toEqual({
    kind: "refused",
    problem:
      "the certificate of manager/1 is not valid before 2026-12-24T11:00Z, in 23.0 hours, by the clock of this machine " +
      "(2026-12-23T12:00Z): set that clock right",
  });
});
