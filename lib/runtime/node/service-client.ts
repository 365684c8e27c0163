/** `ServiceClient` with the sockets of this machine. */
import { createSocket } from "node:dgram";
import { connect, type AddressInfo } from "node:net";
import { networkInterfaces } from "node:os";
import type { ServiceClient, TrialResult } from "../service-client.js";

/** Time in ms for which an open connection is watched. A service that does not want the client resets it at once. */
const WATCH_MS = 200;

export const nodeServiceClient: ServiceClient = {
  addresses: () =>
    Object.values(networkInterfaces()).flatMap((addresses) => (addresses ?? []).map(({ address }) => address)),
  connect: (host, port, timeoutMs) =>
    new Promise((resolve) => {
      const startedMs = performance.now();
      const socket = connect({ host, port });
      let openMs: number | null = null;
      const done = (result: TrialResult): void => {
        clearTimeout(timer);
        const { address, port: sourcePort } = own;
        socket.destroy();
        resolve({ source: address, sourcePort, result, tookMs: Math.round((openMs ?? performance.now()) - startedMs) });
      };
      let own: AddressInfo = { address: "", family: "", port: 0 };
      // The socket sends its SYN on the next tick. Read the local address and port at that point: the kernel has
      // chosen them, and they are no longer available once the connection is refused.
      process.nextTick(() => (own = { ...own, ...(socket.address() as Partial<AddressInfo>) }));
      let timer = setTimeout(() => done("silent"), timeoutMs);
      socket.once("connect", () => {
        openMs = performance.now();
        clearTimeout(timer);
        timer = setTimeout(() => done("open"), WATCH_MS);
      });
      socket.on("error", (error: NodeJS.ErrnoException) => done(resultOf(error, openMs !== null)));
    }),
  openUdp: (host, port) =>
    new Promise((resolve, reject) => {
      const socket = createSocket(host.includes(":") ? "udp6" : "udp4");
      const failed = (error: Error): void => {
        socket.close();
        reject(error);
      };
      socket.once("error", failed);
      // Without a function as its last argument, `connect` reports errors as events.
      socket.once("connect", () => {
        socket.off("error", failed);
        const { address, port: sourcePort } = socket.address();
        resolve({
          source: address,
          sourcePort,
          send: (payload, timeoutMs) =>
            new Promise((answer) => {
              const timer = setTimeout(() => answer("silent"), timeoutMs);
              const done = (result: "answered" | "refused"): void => {
                clearTimeout(timer);
                answer(result);
              };
              socket.once("message", () => done("answered")).once("error", () => done("refused"));
              socket.send(payload);
            }),
          close: () => void socket.close(),
        });
      });
      socket.connect(port, host);
    }),
};

function resultOf({ code }: NodeJS.ErrnoException, wasOpen: boolean): TrialResult {
  if (wasOpen) return "reset";
  if (code === "ECONNREFUSED" || code === "ECONNRESET") return "refused";
  return code === "ETIMEDOUT" ? "silent" : "unreachable";
}
