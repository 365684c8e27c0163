/**
 * The Host Agent sends a MUX on the same server its locators, and the interface at which it receives tunnel packets.
 * The routing table cannot provide that: it routes a container's locator to the container, bypassing the agent.
 *
 * The agent listens on an abstract Unix socket, and sends a line of JSON to each new client and after each change.
 * Any user can listen on such a socket, so the MUX trusts only root, its own user and the user `ananta-agent`.
 */
import { readFileSync } from "node:fs";
import { mkdir, writeFile } from "node:fs/promises";
import { connect, createServer, type Server, type Socket } from "node:net";
import { dirname } from "node:path";
import { z } from "zod";
import type { IpAddress } from "../core/brands.js";
import { orNull } from "../core/errors.js";
import { ipAddress } from "../settings/setting-parts.js";
import { serverBootId } from "./boot-id.js";
import { socketPaths } from "./instance.js";
import { getsockopt } from "./system.js";

const PATHS = socketPaths("ananta-locators");
/** Delay in ms between attempts to connect or to listen. */
const RETRY_MS = 250;
/** Maximum length of a line. 1,024 IPv6 locators need a sixth of it. */
const LINE_CHARACTERS_MAX = 1 << 18;
const SOL_SOCKET = 1;
const SO_PEERCRED = 17;

export interface LocalLocators {
  readonly interface: string;
  readonly locators: readonly IpAddress[];
}

const message = z.object({ interface: z.string(), locators: z.array(ipAddress) });

/** The agent's side of the socket. It does not keep the event loop alive. */
export class LocatorPublisher {
  readonly #clients = new Set<Socket>();
  readonly #servers = PATHS.map((path) => this.#listen(path));
  #line = "";
  #isClosed = false;

  publish(locators: LocalLocators): void {
    const line = `${JSON.stringify(locators)}\n`;
    if (line === this.#line) return;
    this.#line = line;
    for (const client of this.#clients) {
      // Disconnect a client that has not read the earlier lines. It reconnects and gets the latest line.
      if (client.writableLength > 0) client.destroy();
      else client.write(line);
    }
  }

  close(): void {
    this.#isClosed = true;
    for (const server of this.#servers) server.close();
    for (const client of this.#clients) client.destroy();
  }

  #listen(path: string): Server {
    const server = createServer((client) => this.#accept(client)).unref();
    const retry = (): unknown => this.#isClosed || server.listen(path);
    return server.on("error", () => setTimeout(retry, RETRY_MS).unref()).listen(path); // the old agent still listens
  }

  #accept(client: Socket): void {
    this.#clients.add(client);
    client.on("error", () => undefined); // "close" follows
    client.on("close", () => this.#clients.delete(client));
    client.unref().resume().write(this.#line);
  }
}

/**
 * The MUX's side of the socket. An agent's exit is not reported, because its programs keep forwarding offloaded flows.
 * Returns a function that unsubscribes.
 */
export function followLocators(changed: (locators: LocalLocators) => void): () => void {
  let socket: Socket;
  let retry: NodeJS.Timeout | undefined;
  let at: 0 | 1 = 0;
  function reconnect(): void {
    at = at === 0 ? 1 : 0;
    retry = setTimeout(open, at === 0 ? RETRY_MS : 0).unref();
  }
  function open(): void {
    socket = connect(PATHS[at]).unref().on("close", reconnect);
    socket.on("error", () => undefined); // no agent runs here; "close" follows
    socket.once("connect", () => {
      if (!isTrusted(socket)) socket.destroy();
    });
    let rest = "";
    socket.setEncoding("utf8").on("data", (text: string) => {
      const lines = (rest + text).split("\n");
      rest = lines.pop() ?? "";
      if (rest.length > LINE_CHARACTERS_MAX) socket.destroy();
      for (const locators of lines.map(parse)) if (locators !== null) changed(locators);
    });
  }
  open();
  return () => {
    clearTimeout(retry);
    socket.off("close", reconnect).destroy();
  };
}

/** Saves the agent's locators with the boot id, for the next MUX process. */
export async function keepLocators(file: string, locators: LocalLocators): Promise<void> {
  await mkdir(dirname(file), { recursive: true });
  await writeFile(file, `${serverBootId() ?? ""}\n${JSON.stringify(locators)}\n`);
}

/** Reads what `keepLocators` saved. Null: nothing was saved since the server booted. */
export function keptLocators(file: string): LocalLocators | null {
  const text = orNull(() => readFileSync(file, "utf8"));
  if (text === null) return null; // no locators were saved
  const [bootId, line = ""] = text.split("\n");
  return bootId === serverBootId() ? parse(line) : null;
}

/** Checks the peer's user by SO_PEERCRED. Node has no public API for a socket's descriptor. */
function isTrusted(socket: Socket): boolean {
  const { fd } = (socket as unknown as { readonly _handle: { readonly fd: number } })._handle;
  const peer = new Uint32Array(3); // struct ucred: process, user, group
  if (getsockopt(fd, SOL_SOCKET, SO_PEERCRED, peer, Uint32Array.of(peer.byteLength)) !== 0) return false;
  return peer[1] === 0 || peer[1] === process.geteuid?.() || peer[1] === agentUser();
}

/** Returns the uid of `ananta-agent`; NaN: no such user. Not cached: the user may be created while the MUX runs. */
function agentUser(): number {
  const users = orNull(() => readFileSync("/etc/passwd", "utf8")) ?? ""; // an image may have none
  return Number(/^ananta-agent:[^:]*:(\d+):/m.exec(users)?.[1]);
}

/** Returns null if the line is not from an agent of a known build. */
const parse = (line: string): LocalLocators | null => orNull(() => message.parse(JSON.parse(line)));
