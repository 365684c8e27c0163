/** Certificates that `ananta certs` did not make: each is accepted, or refused with a reason. */
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { connect } from "node:http2";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterAll, expect, onTestFinished, test } from "vitest";
import { inspect } from "../../cli/certs/inspect.js";
import { unary } from "../../lib/runtime/env.js";
import { createNodeEnv } from "../../lib/runtime/node/env.js";
import { textCodec } from "../kit/network-contract.js";
import { type OddCertificate, type OddOptions, oddCertificate } from "./odd-certificates.js";

const ECHO = { path: "/test.v1.Odd/Echo", kind: "unary", request: textCodec, response: textCodec } as const;
const ANNA = ["spiffe://site-a/operator/anna"];

const folder = mkdtempSync(join(tmpdir(), "ananta-odd-"));
afterAll(() => rmSync(folder, { recursive: true }));
const root = await oddCertificate({ subject: "CN=root", isCa: true });

let folderCount = 0;
function folderOf(own: OddCertificate, trusted: OddCertificate): string {
  const path = join(folder, String(++folderCount));
  mkdirSync(path);
  const files = { "node.crt": own.cert, "node.key": own.key, "ca.crt": trusted.cert };
  for (const [name, text] of Object.entries(files)) writeFileSync(join(path, name), text, { mode: 0o600 });
  return path;
}

/** Starts a Manager's server with a certificate of `ca`, which is also the only one that it trusts. */
async function serve(ca = root): Promise<string> {
  const own = await oddCertificate({ uris: ["spiffe://site-a/manager/1"], issuer: ca });
  const env = createNodeEnv({ logLevel: "silent", tls: { tls: "required", certificates: folderOf(own, ca) } });
  const server = await env.network.serve("127.0.0.1:0", [unary(ECHO, async (request) => request)]);
  onTestFinished(async () => {
    await server.stop(0);
    env.tls?.store.stop();
  });
  return server.address;
}

/** Resolves with "accepted", or with the reason for the refusal. */
function answerTo({ cert, key }: OddCertificate, address: string): Promise<string> {
  return new Promise((resolve, reject) => {
    const session = connect(`https://${address}`, { cert, key, rejectUnauthorized: false }).on("error", reject);
    const stream = session.request({ ":method": "POST", ":path": ECHO.path, "content-type": "application/grpc" });
    stream.on("error", reject).end(Buffer.alloc(5));
    stream.on("response", ({ "grpc-message": message }) => {
      resolve(message === undefined ? "accepted" : decodeURI(String(message)));
      session.destroy();
    });
  });
}

test.each<[string, OddOptions, string]>([
  ["without subject and issuer", {}, 'the certificate of (no name) is from the CA "(no name)"'],
  ["of the site's authority without any name", { issuer: root }, "the certificate of (no name) has no SPIFFE ID"],
  ["with a very long name", { subject: `CN=${"x".repeat(5_000)}` }, `of ${"x".repeat(64)} is from`],
  ["with a name of other scripts", { subject: "O=Büro \u{1f600}" }, "is from the CA"],
  [
    "of an authority",
    { issuer: root, uris: ANNA, isCa: true, usages: ["keyCertSign", "digitalSignature"] },
    "may sign others",
  ],
  [
    "that is only marked as an authority",
    { issuer: root, uris: ANNA, isCa: true, usages: ["digitalSignature"] },
    "may sign others",
  ],
  [
    "that may sign revocation lists",
    { issuer: root, uris: ANNA, usages: ["cRLSign", "digitalSignature"] },
    "may sign others",
  ],
  ["with two identities", { issuer: root, uris: [...ANNA, "spiffe://site-a/mux/1"] }, "has no SPIFFE ID"],
])("a certificate %s is refused, and the server goes on", async (_what, options, reason) => {
  const address = await serve();
  expect(await answerTo(await oddCertificate(options), address)).toContain(reason);
  expect(await answerTo(await oddCertificate({ issuer: root, uris: ANNA }), address)).toBe("accepted");
});

test("`certs show` reads a certificate without a subject", async () => {
  const path = join(folderOf(await oddCertificate({ issuer: root, uris: ANNA }), root), "node.crt");
  expect(await inspect(path, 1_800_000_000_000)).toMatchObject([
    { identity: "operator/anna", subject: "", problem: "" },
  ]);
});

test("an intermediate in ca.crt is trusted without its root, and the root's other intermediates are not", async () => {
  const [own, other] = await Promise.all(
    ["CN=own", "CN=other"].map((subject) => oddCertificate({ subject, issuer: root, isCa: true })),
  );
  const address = await serve(own);
  const answerFor = async (issuer: OddCertificate, options: OddOptions = {}): Promise<string> => {
    const leaf = await oddCertificate({ issuer, uris: ANNA, ...options });
    return answerTo({ ...leaf, cert: leaf.cert + issuer.cert }, address);
  };
  expect(await answerFor(own!)).toBe("accepted");
  expect(await answerFor(other!)).toContain("does not know");
  expect(await answerFor(root)).toContain("does not know");
  expect(await answerFor(own!, { validMs: [1e12, 1.1e12] })).toContain("expired");
});

test("`certs show` warns of a certificate for an hour only in its last quarter", async () => {
  const own = await oddCertificate({ issuer: root, uris: ANNA, validMs: [1.8e12, 1.8e12 + 3_600_000] });
  const path = join(folderOf(own, root), "node.crt");
  const warnings = [30, 50].map(async (minutes) => (await inspect(path, 1.8e12 + minutes * 60_000))[0]?.warning);
  expect(await Promise.all(warnings)).toEqual(["", "expires soon"]);
});
