/**
 * A time limit for the TCP handshake, which grpc-js lacks. Without it a lost SYN is repeated for two minutes, and no
 * other attempt is made. Behind NAT, as with a Service of Kubernetes, all repeats go to the server that has gone, also
 * when another one has taken its address.
 */
import type { ChannelOptions } from "@grpc/grpc-js";
import { Http2SubchannelConnector } from "@grpc/grpc-js/build/src/transport.js";
import { connect, type NetConnectOpts, type Socket } from "node:net";

/** Other channels of a program that imports `ananta/client` do not have this option, and stay as they are. */
const OPTION = "ananta.connect_timeout_ms";

type TcpConnect = (address: NetConnectOpts, options: ChannelOptions) => Promise<Socket>;

const connector = Http2SubchannelConnector.prototype as unknown as { tcpConnect: TcpConnect };
const usual = connector.tcpConnect;

connector.tcpConnect = function (address, options) {
  const timeoutMs = options[OPTION] as number | undefined;
  return timeoutMs === undefined ? usual.call(this, address, options) : connectWithin(address, timeoutMs);
};

/** Returns options of a channel, which then uses no proxy. */
export const connectTimeout = (ms: number): ChannelOptions => ({ [OPTION]: ms });

function connectWithin(address: NetConnectOpts, timeoutMs: number): Promise<Socket> {
  return new Promise((resolve, reject) => {
    const socket = connect(address);
    const giveUp = (): void => {
      if (socket.connecting) socket.destroy(new Error(`no answer within ${timeoutMs} ms`));
    };
    // If this process has stalled, the answer waits to be read before the next iteration.
    const timer = setTimeout(() => setImmediate(giveUp), timeoutMs).unref();
    socket.once("error", reject).once("connect", () => {
      clearTimeout(timer);
      resolve(socket.off("error", reject));
    });
  });
}
