/** Reads the wall clock of another server from its gRPC port: each HTTP/2 response has a date in whole seconds. */
import { connect } from "node:http2";

/** Returns milliseconds since 1970, or null without an answer in time. `address` is "host:port". */
export function remoteWallMs(address: string, timeoutMs: number): Promise<number | null> {
  return new Promise((resolve) => {
    const session = connect(`http://${address}`);
    const timer = setTimeout(() => finish(null), timeoutMs);
    const finish = (wallMs: number | null): void => {
      clearTimeout(timer);
      session.destroy();
      resolve(wallMs);
    };
    session.on("error", () => finish(null));
    const request = session.request({
      ":method": "POST",
      ":path": "/grpc.health.v1.Health/Check",
      "content-type": "application/grpc",
      te: "trailers",
    });
    request.on("error", () => finish(null));
    request.on("response", ({ date }) => finish(typeof date === "string" ? Date.parse(date) : null));
    request.end(Uint8Array.of(0, 0, 0, 0, 0)); // an empty gRPC message
  });
}
