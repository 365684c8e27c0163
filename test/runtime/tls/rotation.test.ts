/**
 * Replaces every certificate and the CA of a small site while it works: one server, two clients with a lasting
 * connection and a stream each, and new connections all the time.
 */
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterAll, expect, test } from "vitest";
import { AnantaError } from "../../../lib/core/errors.js";
import { type Channel, type Method, bidi, unary } from "../../../lib/runtime/env.js";
import { type NodeEnv, createNodeEnv } from "../../../lib/runtime/node/env.js";
import { textCodec } from "../../kit/network-contract.js";
import { TestCa } from "../../kit/test-certificates.js";
import type { Issued } from "../../../lib/tls/issue.js";
import { DEADLINE_MS, eventually } from "../../kit/until.js";

type Text = ReturnType<typeof textCodec.decode>;
const codecs = { request: textCodec, response: textCodec };
const ECHO: Method<Text, Text> = { path: "/test.v1.Rotation/Echo", kind: "unary", ...codecs };
const CHAT: Method<Text, Text> = { path: "/test.v1.Rotation/Chat", kind: "bidi", ...codecs };

/** Number of requests, of which half open a connection of their own, by each client in each phase. */
const REQUESTS = 8;

const folder = mkdtempSync(join(tmpdir(), "ananta-rotation-"));
afterAll(() => rmSync(folder, { recursive: true }));

test("no request fails and no stream ends while all certificates and the CA are replaced", async () => {
  const old = await TestCa.create(folder);
  const next = await TestCa.create(folder);
  const names = ["manager/1", "mux/mux-1", "host/rack1-07"];
  /** Gives one process a new certificate of `by`; it trusts `trusts`. */
  const issue = (name: string, by: TestCa, trusts: readonly Issued[]): Promise<string> =>
    by.issue(`spiffe://site-a/${name}`, { name: name.replace("/", "-"), trusts });

  const envs = new Map<string, NodeEnv>();
  for (const name of names) {
    const certificates = await issue(name, old, [old.ca]);
    envs.set(name, createNodeEnv({ logLevel: "silent", tls: { tls: "required", certificates } }));
  }
  const [manager, ...clients] = [...envs.values()] as [NodeEnv, NodeEnv, NodeEnv];
  const server = await manager.network.serve("127.0.0.1:0", [
    unary(ECHO, (request) => Promise.resolve(request)),
    bidi(CHAT, (stream) => {
      stream.listen({ message: (message) => void stream.send(message), closed: () => undefined });
    }),
  ]);

  const failures: string[] = [];
  const heard = clients.map(() => 0);
  const lasting = clients.map(({ network }) => network.connect(server.address));
  const streams = lasting.map((channel, at) => {
    const stream = channel.open(CHAT);
    stream.listen({
      message: () => {
        heard[at]!++;
      },
      closed: (error) => void failures.push(`a stream ended: ${String(error)}`),
    });
    return stream;
  });
  const ask = async (channel: Channel, text: string): Promise<void> => {
    try {
      expect(await channel.call(ECHO, { text }, { deadlineMs: DEADLINE_MS })).toEqual({ text });
    } catch (caught) {
      failures.push(AnantaError.from(caught).message);
    }
  };
  const load = (phase: string): Promise<unknown> =>
    Promise.all(
      clients.map(async ({ network }, at) => {
        for (let request = 0; request < REQUESTS; request += 2) {
          streams[at]!.send({ text: phase });
          await ask(lasting[at]!, `${phase} ${request}`);
          const channel = network.connect(server.address, { dedicated: true });
          await ask(channel, `${phase} ${request + 1}`);
          channel.close();
        }
      }),
    );

  /** Replaces the certificates of one process after the other, and makes requests before, between and after. */
  const replaceAll = async (phase: string, by: TestCa, trusts: readonly Issued[]): Promise<void> => {
    for (const name of names) {
      const working = load(`${phase}, ${name}`);
      await issue(name, by, trusts);
      await envs.get(name)!.tls!.store.refresh();
      await working;
    }
  };
  await load("old");
  await replaceAll("both are trusted", old, [old.ca, next.ca]);
  await replaceAll("new certificates", next, [old.ca, next.ca]);
  await replaceAll("the old authority is removed", next, [next.ca]);
  await load("new");

  expect(failures).toEqual([]);
  await eventually(() => expect(heard).toEqual(clients.map(() => (11 * REQUESTS) / 2)));

  const certificates = await old.issue("spiffe://site-a/host/late", { trusts: [old.ca, next.ca] });
  const late = createNodeEnv({ logLevel: "silent", tls: { tls: "required", certificates } });
  const channel = late.network.connect(server.address);
  await ask(channel, "with a certificate of the old authority");
  expect(failures.splice(0)).toEqual([expect.stringContaining("which manager/1 does not know")]);

  for (const one of [channel, ...lasting]) one.close();
  await server.stop(0);
  for (const { tls } of [...envs.values(), late]) tls?.store.stop();
});
