/** `ananta certs` on real files: what it writes, what it refuses, and what `show` finds wrong. */
import { X509Certificate, createPrivateKey } from "node:crypto";
import { mkdtempSync, readFileSync, readdirSync, renameSync, rmSync, statSync, copyFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterAll, beforeEach, describe, expect, test } from "vitest";
import { certs } from "./run-certs.js";

const root = mkdtempSync(join(tmpdir(), "ananta-certs-"));
afterAll(() => rmSync(root, { recursive: true }));

let folder = "";
const certificate = (path: string) => new X509Certificate(readFileSync(join(folder, path)));

beforeEach(async () => {
  folder = mkdtempSync(join(root, "site-"));
  expect(await certs(`create-ca --ca ${folder}/ca --trust-domain dc1.example`)).toMatchObject({ code: 0 });
});

const create = (identity: string, rest = "") =>
  certs(`create ${identity} --ca ${folder}/ca --out ${folder}/${identity} ${rest}`);

describe("ananta certs", () => {
  test("creates a certificate with the identity, signed by the CA", async () => {
    const made = await create("tenant/shop/anna", "--host 10.0.0.7 --host desk.example --days 30");
    expect(made.out).toMatch(/: spiffe:\/\/dc1\.example\/tenant\/shop\/anna, valid until \d{4}-\d\d-\d\d\n$/);
    const node = certificate("tenant/shop/anna/node.crt");
    const ca = certificate("ca/ca.crt");
    expect(node.subjectAltName).toBe(
      "URI:spiffe://dc1.example/tenant/shop/anna, IP Address:10.0.0.7, DNS:desk.example",
    );
    expect([ca.ca, node.ca, node.checkIssued(ca), node.verify(ca.publicKey)]).toEqual([true, false, true, true]);
    expect(node.checkPrivateKey(createPrivateKey(readFileSync(join(folder, "tenant/shop/anna/node.key"))))).toBe(true);
    // oxlint-disable-next-line no-restricted-globals -- times of the certificate
    expect(Date.parse(node.validTo) - Date.parse(node.validFrom)).toBe(30 * 86_400_000 + 3_600_000);
  });

  test("writes files for their owner only, and no key of the CA to a server's folder", async () => {
    await create("host/h1");
    expect(readdirSync(join(folder, "host/h1")).sort()).toEqual(["ca.crt", "node.crt", "node.key"]);
    for (const path of ["host/h1/ca.crt", "host/h1/node.crt", "host/h1/node.key", "ca/ca.crt", "ca/ca.key"])
      expect(statSync(join(folder, path)).mode & 0o777, path).toBe(0o600);
    const key = readFileSync(join(folder, "ca/ca.key"), "utf8");
    for (const name of readdirSync(join(folder, "host/h1")))
      expect(readFileSync(join(folder, "host/h1", name), "utf8")).not.toContain(key.split("\n")[1]);
    expect(await certs(`create host/h2 --ca ${folder}/ca --out ${folder}/ca/`)).toMatchObject({ code: 2 });
  });

  test("replaces files only when it is told to", async () => {
    await create("mux/m1", "--host m1.example");
    const before = certificate("mux/m1/node.crt").serialNumber;
    const again = await create("mux/m1");
    expect(again.code).toBe(1);
    expect(again.err).toContain("ca.crt exists; --overwrite replaces it");
    expect(certificate("mux/m1/node.crt").serialNumber).toBe(before);
    expect((await create("mux/m1", "--overwrite")).code).toBe(0);
    expect(certificate("mux/m1/node.crt").serialNumber).not.toBe(before);
    expect(certificate("mux/m1/node.crt").subjectAltName).toContain("DNS:m1.example");
    expect((await certs(`create-ca --ca ${folder}/ca`)).err).toContain("--rotate adds a new CA");
  });

  test("trusts both CAs during a rotation, until the earlier one is removed", async () => {
    await create("host/old");
    const first = certificate("ca/ca.crt").serialNumber.slice(0, 8).toLowerCase();
    expect((await certs(`create-ca --rotate --ca ${folder}/ca`)).code).toBe(0);
    await create("host/new");
    copyFileSync(join(folder, "ca/ca.crt"), join(folder, "host/old/ca.crt"));
    expect((await certs(`show ${folder}/host`)).code).toBe(0);

    const second = certificate("ca/ca.crt").serialNumber.slice(0, 8).toLowerCase();
    expect((await certs(`remove-ca ${second} --ca ${folder}/ca`)).err).toContain("this CA signs the certificates");
    expect((await certs(`remove-ca 00000000 --ca ${folder}/ca`)).err).toContain("has no CA 00000000");
    expect((await certs(`remove-ca ${first} --ca ${folder}/ca`)).code).toBe(0);
    expect(readdirSync(join(folder, "ca")).sort()).toEqual(["ca.crt", "ca.key"]);
    for (const name of ["old", "new"]) copyFileSync(join(folder, "ca/ca.crt"), join(folder, `host/${name}/ca.crt`));
    const shown = await certs(`show ${folder}/host -o json`);
    expect(shown.code).toBe(3);
    const { items } = JSON.parse(shown.out) as { items: { identity: string; problem: string }[] };
    expect(items.filter(({ problem }) => problem !== "")).toMatchObject([
      { identity: "host/old", problem: "not signed by a CA in ca.crt" },
    ]);
  });

  test("shows a certificate that a rotation has missed, by the folder of the CA", async () => {
    await create("host/old");
    const first = certificate("ca/ca.crt").serialNumber.slice(0, 8);
    await certs(`create-ca --rotate --ca ${folder}/ca`);
    await create("host/new");
    await certs(`create-ca --ca ${folder}/other`);
    await certs(`create host/foreign --ca ${folder}/other --out ${folder}/host/foreign`);
    const remarks = async () => {
      const { code, out } = await certs(`show ${folder}/host ${folder}/ca -o json`);
      const { items } = JSON.parse(out) as { items: { identity: string; problem: string; warning: string }[] };
      return [
        code,
        ...items.flatMap((one) => (one.problem || one.warning ? [one.identity, one.problem || one.warning] : [])),
      ];
    };
    expect(await remarks()).toEqual([0, "host/old", "signed by an earlier CA"]);
    await certs(`remove-ca ${first} --ca ${folder}/ca`);
    expect(await remarks()).toEqual([3, "host/old", `not signed by a CA in ${folder}/ca/ca.crt`]);
  });

  test("shows the certificates of a folder with keys in *.pem files", async () => {
    await create("host/h1");
    for (const [from, to] of [
      ["node.crt", "cert.pem"],
      ["node.key", "privkey.pem"],
    ] as const)
      renameSync(join(folder, "host/h1", from), join(folder, "host/h1", to));
    const { code, out, err } = await certs(`show ${folder}/host/h1`);
    expect([code, err]).toEqual([0, ""]);
    expect(out).toContain("host/h1/cert.pem");
    expect(out).not.toContain("privkey.pem");
  });

  test("shows certificates that expire, and keys of others", async () => {
    await create("host/h1", "--days 20");
    await create("host/h2");
    expect((await certs(`show ${folder}/host/h1`)).out).toMatch(/host\/h1 +\d{4}-\d\d-\d\d +\d+ +expires soon\n$/);
    copyFileSync(join(folder, "host/h2/node.key"), join(folder, "host/h1/node.key"));
    expect(await certs(`show ${folder}/host/h1/node.crt`)).toMatchObject({
      code: 3,
      out: expect.stringContaining("the key beside it is another one's") as string,
    });
  });
});
