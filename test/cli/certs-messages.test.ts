/** Section "Certificates" of docs/reference/messages.md: errors of `ananta certs`. */
import { execFileSync } from "node:child_process";
import { copyFileSync, mkdirSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterAll, beforeAll } from "vitest";
import { provokeAll } from "../manager/messages/document.js";
import { certs } from "./run-certs.js";

const root = mkdtempSync(join(tmpdir(), "ananta-certs-"));
afterAll(() => rmSync(root, { recursive: true }));

/** A CA in "ca", one whose key belongs to another in "mixed", and one that names no trust domain in "foreign". */
beforeAll(async () => {
  await certs(`create-ca --ca ${root}/ca --trust-domain dc1.example`);
  await certs(`create-ca --ca ${root}/mixed`);
  copyFileSync(join(root, "ca/ca.key"), join(root, "mixed/ca.key"));
  mkdirSync(join(root, "nothing"));
  writeFileSync(join(root, "empty.crt"), "");
  writeFileSync(join(root, "broken.crt"), "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n");
  mkdirSync(join(root, "foreign"));
  const key = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-keyout", `${root}/foreign/ca.key`];
  const certificate = ["-out", `${root}/foreign/ca.crt`, "-subj", "/CN=foreign"];
  execFileSync("openssl", ["req", "-x509", ...key, ...certificate], { stdio: "pipe" });
});

/** Command line; FOLDER is that of the files above, OWN the id of its CA. */
const provocations: Readonly<Record<string, string>> = {
  '"router/r1" is not an identity (no such role); write for example host/rack1-07 or tenant/shop/anna':
    "create router/r1 --ca FOLDER/ca",
  '"host/a:b" is not an identity (its names may have letters, digits, . _ -); write for example host/rack1-07 or tenant/shop/anna':
    "create host/a:b --ca FOLDER/ca",
  '"manager/one": a Manager\'s identity has its node id, such as manager/1': "create manager/one --ca FOLDER/ca",
  '--days: "0" is not a whole number from 1 to 36500': "create host/h1 --days 0 --ca FOLDER/ca",
  '--host: "a/b" is neither a DNS name nor an address': "create host/h1 --host a/b --ca FOLDER/ca",
  '--trust-domain: "DC1" may have lower-case letters, digits, ".", "_" and "-" only':
    "create-ca --trust-domain DC1 --ca FOLDER/new",
  "--out: ca has the key of the CA; use another folder": "create host/h1 --ca FOLDER/ca --out FOLDER/ca",
  "ca/ca.crt exists; --rotate adds a new CA and keeps the present one": "create-ca --ca FOLDER/ca",
  'new/ca.crt does not exist; "ananta certs create-ca" makes a CA, and --ca names its folder':
    "create host/h1 --ca FOLDER/new",
  "mixed/ca.key is not the key of a CA in ca.crt": "create host/h1 --ca FOLDER/mixed",
  "the CA in ca is for dc1.example, not other": "create host/h1 --trust-domain other --ca FOLDER/ca",
  "the CA in foreign names no trust domain; add --trust-domain": "create host/h1 --ca FOLDER/foreign",
  'ca/ca.crt has no CA 12345678; "ananta certs show" lists them': "remove-ca 12345678 --ca FOLDER/ca",
  'this CA signs the certificates; "create-ca --rotate" replaces it': "remove-ca OWN --ca FOLDER/ca",
  "nothing/h1 does not exist": "show FOLDER/nothing/h1",
  "no certificates in nothing": "show FOLDER/nothing",
  "empty.crt contains no certificate": "show FOLDER/empty.crt",
  "broken.crt contains a damaged certificate": "show FOLDER/broken.crt",
};

provokeAll("Certificates", provocations, async (words) => {
  const { out } = await certs(`show ${root}/ca`);
  const [, own = ""] = / ca ([0-9a-f]{8}) /.exec(out) ?? [];
  const { err } = await certs(words.replaceAll("FOLDER", root).replace("OWN", own));
  return err.split("\n").map((line) =>
    line
      .replace(/^error: /, "")
      .replaceAll(`${root}/`, "")
      .replace(/ \([A-Z_]+\)$/, ""),
  );
});
