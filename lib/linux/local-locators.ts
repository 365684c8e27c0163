/**
 * The Host Agent tells a MUX on the same server which locators are its own, and at which interface it takes tunnel
 * packets. The routing table cannot say that: it sends a container's locator to the container, past the agent.
 *
 * The agent listens on an abstract Unix socket, and sends a line of JSON to each new client and after each change.
 * Anybody can listen on such a socket, so the MUX believes only root, its own user and that of the agent's unit.
 */
import { readFileSync } from "node:fs";
import { mkdir, writeFile } from "node:fs/promises";
import { connect, createServer, type Socket } from "node:net";
import { dirname } from "node:path";
import { z } from "zod";
import type { IpAddress } from "../core/brands.js";
import { ipAddress } from "../runtime/setting-parts.js";
import { serverBootId } from "./boot-id.js";
import { getsockopt } from "./system.js";

const SOCKET = "\0ananta-locators";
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

/** The agent's end. It keeps no process alive. */
export class LocatorPublisher {
  readonly #clients = new Set<Socket>();
  readonly #server = createServer((client) => this.#accept(client)).unref();
  #line = "";
  #retry: NodeJS.Timeout | undefined;

  constructor() {
    const listen = (): void => void this.#server.listen(SOCKET);
    this.#server.on("error", () => (this.#retry = setTimeout(listen, RETRY_MS).unref())); // a predecessor is ending
    listen();
  }

  publish(locators: LocalLocators): void {
    const line = `${JSON.stringify(locators)}\n`;
    if (line === this.#line) return;
    this.#line = line;
    for (const client of this.#clients) {
      // A client that has not read the earlier lines connects again when it wakes up.
      if (client.writableLength > 0) client.destroy();
      else client.write(line);
    }
  }

  close(): void {
    clearTimeout(this.#retry);
    this.#server.close();
    for (const client of this.#clients) client.destroy();
  }

  #accept(client: Socket): void {
    this.#clients.add(client);
    client.on("error", () => undefined); // "close" follows
    client.on("close", () => this.#clients.delete(client));
    client.unref().resume().write(this.#line);
  }
}

/**
 * The MUX's end. The end of an agent is not reported, because its programs go on serving offloaded flows. Returns a
 * function that stops following.
 */
export function followLocators(changed: (locators: LocalLocators) => void): () => void {
  let socket: Socket;
  let retry: NodeJS.Timeout | undefined;
  const reconnect = (): void => void (retry = setTimeout(open, RETRY_MS).unref());
  function open(): void {
    socket = connect(SOCKET).unref().on("close", reconnect);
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

/** Stores what the agent has told, for the MUX's next process. */
export async function keepLocators(file: string, locators: LocalLocators): Promise<void> {
  await mkdir(dirname(file), { recursive: true });
  await writeFile(file, `${serverBootId() ?? ""}\n${JSON.stringify(locators)}\n`);
}

/** Null: nothing was stored since the server's boot. */
export function keptLocators(file: string): LocalLocators | null {
  try {
    const [bootId, line = ""] = readFileSync(file, "utf8").split("\n");
    return bootId === serverBootId() ? parse(line) : null;
  } catch {
    return null; // no agent has told anything
  }
}

/** Node has no public way to the descriptor. */
function isTrusted(socket: Socket): boolean {
  const { fd } = (socket as unknown as { readonly _handle: { readonly fd: number } })._handle;
  const peer = new Uint32Array(3); // struct ucred: process, user, group
  if (getsockopt(fd, SOL_SOCKET, SO_PEERCRED, peer, Uint32Array.of(peer.byteLength)) !== 0) return false;
  return peer[1] === 0 || peer[1] === process.geteuid?.() || peer[1] === agentUser();
}

/** NaN: there is none. It may be made while the MUX runs. */
function agentUser(): number {
  try {
    return Number(/^ananta-agent:[^:]*:(\d+):/m.exec(readFileSync("/etc/passwd", "utf8"))?.[1]);
  } catch {
    return NaN; // an image without users
  }
}

function parse(line: string): LocalLocators | null {
  try {
    return message.parse(JSON.parse(line));
  } catch {
    return null; // the line is not from an agent of a known build
  }
}
