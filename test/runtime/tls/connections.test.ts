/** Connections over TLS on loopback: who is accepted, and what the others are told. */
import { mkdtempSync, readFileSync, rmSync } from "node:fs";
import { type ClientHttp2Session, type ClientHttp2Stream, connect as connectHttp2, constants } from "node:http2";
import { connect as connectTls } from "node:tls";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterAll, afterEach, describe, expect, test } from "vitest";
import { AnantaError } from "../../../lib/core/errors.js";
import { type Identity, identityUri } from "../../../lib/core/identity.js";
import { type Channel, type Method, type Server, bidi, unary } from "../../../lib/runtime/env.js";
import { type NodeEnv, createNodeEnv, nodeClock } from "../../../lib/runtime/node/env.js";
import { remoteWallMs } from "../../../lib/rpc/remote-clock.js";
import type { TlsMode } from "../../../lib/tls/settings.js";
import { textCodec } from "../../kit/network-contract.js";
import { FUTURE, PAST, TestCa } from "../../kit/test-certificates.js";
import { DEADLINE_MS, eventually } from "../../kit/until.js";

type Text = ReturnType<typeof textCodec.decode>;
const method = (name: string, kind: Method<Text, Text>["kind"]): Method<Text, Text> => ({
  path: `/test.v1.Identity/${name}`,
  kind,
  request: textCodec,
  response: textCodec,
});
const WHO = method("Who", "unary");
const GREET = method("Greet", "bidi");

const folder = mkdtempSync(join(tmpdir(), "ananta-tls-"));
afterAll(() => rmSync(folder, { recursive: true }));
const site = await TestCa.create(folder);
const otherCa = await TestCa.create(join(folder, "stranger"));
const manager = await site.issue("spiffe://site-a/manager/1");
const host = await site.issue("spiffe://site-a/host/rack1-07");

const open: { stop(): unknown }[] = [];
afterEach(async () => {
  for (const one of open.splice(0).reverse()) await one.stop();
});

function environment(tls: TlsMode, certificates: string): NodeEnv {
  const env = createNodeEnv({ logLevel: "silent", tls: { tls, certificates } });
  open.push({ stop: () => env.tls?.store.stop() });
  return env;
}

async function serve(tls: TlsMode, certificates = manager, called: (by: string) => void = () => {}): Promise<Server> {
  const who = ({ identity }: { readonly identity: Identity | null }): Text => {
    const text = identity === null ? "plain text" : identityUri(identity);
    called(text);
    return { text };
  };
  const server = await environment(tls, certificates).network.serve("127.0.0.1:0", [
    unary(WHO, async (_request, call) => who(call)),
    bidi(GREET, (stream) => {
      stream.send(who(stream));
      stream.end();
    }),
  ]);
  open.push({ stop: () => server.stop(0) });
  return server;
}

function connect(server: Server, tls: TlsMode, certificates = host): Channel {
  const channel = environment(tls, certificates).network.connect(server.address);
  open.push({ stop: () => channel.close() });
  return channel;
}

const ask = (channel: Channel): Promise<string> =>
  channel.call(WHO, { text: "" }, { deadlineMs: DEADLINE_MS }).then(({ text }) => text);

/** Message of the refusal that the caller sees. */
async function refusal(channel: Channel): Promise<string> {
  const caught = await ask(channel).then(
    (text) => new Error(`accepted: ${text}`),
    (error: unknown) => error,
  );
  expect(caught).toBeInstanceOf(AnantaError);
  expect(caught).toMatchObject({ code: "UNAUTHENTICATED", outcomeUnknown: false });
  return (caught as AnantaError).message;
}

describe("identity of the caller", () => {
  test.each([
    ["both", "both", "spiffe://site-a/host/rack1-07"],
    ["required", "required", "spiffe://site-a/host/rack1-07"],
    ["required", "both", "spiffe://site-a/host/rack1-07"],
    ["both", "required", "spiffe://site-a/host/rack1-07"],
    ["both", "off", "plain text"],
    ["off", "both", "plain text"],
  ] as const)(
    "at a server with tls: %s, for a client with tls: %s, is %s",
    async (serverMode, clientMode, identity) => {
      const channel = connect(await serve(serverMode), clientMode);
      expect(await ask(channel)).toBe(identity);
      const greeting = await new Promise<string>((resolve, reject) => {
        channel.open(GREET).listen({ message: ({ text }) => resolve(text), closed: reject });
      });
      expect(greeting).toBe(identity);
    },
  );
});

describe("a caller cannot pass for another one", () => {
  const forged = { "ananta-caller": "spiffe://site-a/operator/anna" };

  /** Sends one request with the headers, without our client library, and ends it as `end` says. */
  function send(session: ClientHttp2Session, end: (stream: ClientHttp2Stream) => void): Promise<void> {
    const headers = { ":method": "POST", ":path": WHO.path, "content-type": "application/grpc", te: "trailers" };
    const stream = session.request({ ...headers, ...forged });
    stream.on("error", () => undefined).resume();
    const closed = new Promise<void>((resolve) => stream.once("close", () => resolve()));
    stream.end(Buffer.alloc(5)); // an empty message
    end(stream);
    return closed;
  }

  const overTls = (server: Server): ClientHttp2Session =>
    connectHttp2(`https://${server.address}`, {
      key: readFileSync(join(host, "node.key")),
      cert: readFileSync(join(host, "node.crt")),
      ca: readFileSync(join(host, "ca.crt")),
      checkServerIdentity: () => undefined,
    });

  test("by metadata, or by a call that it cancels at once", async () => {
    const seen: string[] = [];
    const server = await serve("both", manager, (identity) => void seen.push(identity));
    const plain = connectHttp2(`http://${server.address}`);
    await send(plain, () => undefined);
    plain.close();
    expect(seen.splice(0)).toEqual(["plain text"]);
    for (let round = 0; round < 5; round++) {
      const session = overTls(server).on("error", () => undefined);
      await new Promise((resolve) => session.once("connect", resolve));
      const closed = [
        send(session, () => undefined),
        send(session, (stream) => stream.close(constants.NGHTTP2_CANCEL)),
        send(session, () => session.destroy()),
      ];
      await Promise.all(closed);
    }
    const last = overTls(server);
    await send(last, () => undefined);
    last.close();
    expect(new Set(seen)).toEqual(new Set(["spiffe://site-a/host/rack1-07"]));
  });
});

test("every connection shows its certificate again: none continues an earlier session", async () => {
  const { port } = new URL(`https://${(await serve("required")).address}`);
  const files = { key: "node.key", cert: "node.crt", ca: "ca.crt" };
  const read = Object.fromEntries(Object.entries(files).map(([name, file]) => [name, readFileSync(join(host, file))]));
  const options = { port: Number(port), host: "127.0.0.1", ALPNProtocols: ["h2"], ...read };
  const connectOnce = (session?: Buffer): Promise<{ readonly reused: boolean; readonly session: Buffer | undefined }> =>
    new Promise((resolve, reject) => {
      const socket = connectTls({ ...options, ...(session && { session }), checkServerIdentity: () => undefined });
      socket.on("error", reject);
      // The server's first HTTP/2 frame comes after anything with which the session could be continued.
      socket.once("data", () => {
        resolve({ reused: socket.isSessionReused(), session: socket.getSession() });
        socket.destroy();
      });
    });
  const first = await connectOnce();
  expect(await connectOnce(first.session)).toMatchObject({ reused: false });
});

test.each(["off", "both", "required"] as const)("a server check reads the clock with tls: %s", async (mode) => {
  const server = await serve(mode);
  const before = nodeClock.wallMs() - 1_000; // the answer has whole seconds
  expect(await remoteWallMs(server.address, 10_000)).toBeGreaterThan(before);
});

describe("a server refuses", () => {
  test("a certificate of an unknown CA", async () => {
    const trusts = [site.ca, otherCa.ca];
    const foreign = await otherCa.issue("spiffe://site-a/host/rack1-07", { trusts });
    expect(await refusal(connect(await serve("required"), "required", foreign))).toMatch(
      /^manager\/1 refuses this program: the certificate of host\/rack1-07 is from the CA "Ananta CA \w+", which manager\/1 does not know: add it to .*\/ca\.crt of manager\/1, or use a certificate of this site$/,
    );
  });

  test("an expired certificate", async () => {
    const expired = await site.issue("spiffe://site-a/host/late", { lifetime: PAST });
    expect(await refusal(connect(await serve("both"), "required", expired))).toMatch(
      /^manager\/1 refuses this program: the certificate of host\/late expired at 2001-01-02T00:00Z, \d+ days ago, by the clock of manager\/1 \(.*\): renew the certificate, or set that clock right$/,
    );
  });

  test("a certificate that is not valid yet, as when its clock is behind", async () => {
    const early = await site.issue("spiffe://site-a/host/early", { lifetime: FUTURE });
    expect(await refusal(connect(await serve("required"), "required", early))).toMatch(
      /the certificate of host\/early is not valid before 2089-12-31T23:00Z, in \d+ days, by the clock of manager\/1/,
    );
  });

  test("plain text if it requires TLS, and names the settings", async () => {
    expect(await refusal(connect(await serve("required"), "off"))).toBe(
      "manager/1 accepts only TLS: give this program certificates, with the settings tls and certificates, or ananta --certificates FOLDER",
    );
  });
});

describe("a client refuses", () => {
  test("a server with a certificate of an unknown CA", async () => {
    const server = await serve("both", await otherCa.issue("spiffe://site-a/manager/1"));
    expect(await refusal(connect(server, "required"))).toMatch(
      /^127\.0\.0\.1:\d+ is not trusted: the certificate of manager\/1 is from the CA "Ananta CA \w+", which this machine does not know: add it to/,
    );
  });

  test("a server with an expired certificate", async () => {
    const server = await serve("both", await site.issue("spiffe://site-a/manager/2", { lifetime: PAST }));
    expect(await refusal(connect(server, "both"))).toMatch(
      /is not trusted: the certificate of manager\/2 expired at .*, by the clock of this machine/,
    );
  });

  test("a server of another site, even if both have the same CA", async () => {
    const other = await site.issue("spiffe://site-b/manager/7");
    expect(await refusal(connect(await serve("both", other), "required"))).toMatch(
      /is not trusted: manager\/7 has a certificate of the site "site-b", and this machine one of "site-a": use addresses and certificates of one site$/,
    );
  });

  test("a MUX in place of a Manager", async () => {
    const server = await serve("both", await site.issue("spiffe://site-a/mux/mux-1"));
    expect(await refusal(connect(server, "both"))).toMatch(
      /is not trusted: it has the certificate of mux\/mux-1, not of a Manager$/,
    );
  });

  test("plain text if it requires TLS, and says what to set", async () => {
    expect(await refusal(connect(await serve("off"), "required"))).toMatch(
      /^127\.0\.0\.1:\d+ does not speak TLS, which this program requires: set tls there, or tls: both here until it does$/,
    );
  });
});

test("only a server that requires TLS listens beyond loopback without a permission", async () => {
  await expect(environment("both", manager).network.serve("0.0.0.0:0", [])).rejects.toMatchObject({
    code: "FAILED_PRECONDITION",
  });
  const server = await environment("required", manager).network.serve("0.0.0.0:0", []);
  await server.stop(0);
});

test("a refused client is accepted after its certificate was replaced", async () => {
  const server = await serve("required");
  const own = await site.issue("spiffe://site-a/host/renewed", { lifetime: PAST });
  const env = environment("required", own);
  const channel = env.network.connect(server.address);
  open.push({ stop: () => channel.close() });
  expect(await refusal(channel)).toContain("expired");
  await site.issue("spiffe://site-a/host/renewed");
  await env.tls?.store.refresh();
  await eventually(async () => expect(await ask(channel).catch(() => "refused")).toBe("spiffe://site-a/host/renewed"));
});
