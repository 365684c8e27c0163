/**
 * `held-requests ADDRESS COUNT` requests the page of port 80 on one new connection after the other, and keeps them all
 * open until its end. It prints each page, and stops with the reason at the first failure.
 */
import { once } from "node:events";
import { Agent, get, type IncomingMessage } from "node:http";
import { text } from "node:stream/consumers";

const DEADLINE_MS = 2_000;

const [host = "", count = ""] = process.argv.slice(2);

try {
  for (let made = 0; made < Number(count); made++) {
    const request = get({ host, agent: new Agent({ keepAlive: true }), signal: AbortSignal.timeout(DEADLINE_MS) });
    const [response] = (await once(request, "response")) as [IncomingMessage];
    process.stdout.write(await text(response));
  }
} catch (caught) {
  process.stdout.write(`${String(caught)}\n`);
}
