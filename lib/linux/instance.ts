/**
 * Allows one process of a role per network namespace, because two would steal each other's packets. The lock is an
 * abstract Unix socket, which belongs to the network namespace and disappears with the process. The socket sends the
 * process id to every client.
 */
import { connect, createServer, type Server } from "node:net";
import { AnantaError } from "../core/errors.js";

const ANSWER_MS = 1_000;
const SUN_PATH_BYTES = 108;

/** Returns both addresses of an abstract socket. Node.js 20, on which older releases run, pads the name with zeros. */
export const socketPaths = (name: string) => [`\0${name}`, `\0${name}`.padEnd(SUN_PATH_BYTES, "\0")] as const;

/**
 * Takes the lock of a role such as "ananta-mux", and returns a function that releases it. Rejects with
 * FAILED_PRECONDITION, and names the process, if another process holds the lock.
 */
export async function claimServer(role: string): Promise<() => void> {
  const servers: Server[] = [];
  const release = (): void => servers.forEach((server) => server.close());
  for (const path of socketPaths(role)) {
    const server = await listen(path);
    if (server === null) {
      release();
      const pid = await holderOf(path);
      const holder = pid === null ? "" : `, as process ${pid}`;
      throw new AnantaError("FAILED_PRECONDITION", `${role} is running already on this server${holder}; stop it first`);
    }
    servers.push(server);
  }
  return release;
}

/** Returns true if a process of this role runs. It does not take the lock, so it cannot block a start. */
export const isRunning = async (role: string): Promise<boolean> =>
  (await Promise.all(socketPaths(role).map(isHeld))).includes(true);

function isHeld(path: string): Promise<boolean> {
  return new Promise((resolve) => {
    const socket = connect(path, () => {
      socket.destroy();
      resolve(true);
    });
    // EAGAIN: the process hangs, and its queue of connections is full
    socket.on("error", ({ code }: NodeJS.ErrnoException) => resolve(code === "EAGAIN"));
  });
}

function listen(path: string): Promise<Server | null> {
  return new Promise((resolve, reject) => {
    const server = createServer((socket) => {
      socket.on("error", () => socket.destroy());
      socket.end(String(process.pid));
    });
    server.on("error", (error: NodeJS.ErrnoException) => {
      if (error.code === "EADDRINUSE") resolve(null);
      else reject(error);
    });
    server.listen(path, () => {
      server.unref();
      resolve(server);
    });
  });
}

function holderOf(path: string): Promise<string | null> {
  return new Promise((resolve) => {
    const socket = connect(path);
    let text = "";
    const finish = (): void => {
      socket.destroy();
      resolve(/^\d+$/.test(text) ? text : null);
    };
    socket.setTimeout(ANSWER_MS, finish); // the other process may hang
    socket.on("data", (bytes: Buffer) => (text += bytes.toString("latin1")));
    socket.on("error", finish);
    socket.on("end", finish);
  });
}
