/**
 * A time limit for the TCP handshake, which grpc-js lacks. Without it a SYN is retransmitted for two minutes, and no
 * new connection is tried. Behind NAT, as with a Kubernetes Service, all retransmissions go to the old server, even
 * after another server has replaced it.
 */
import type { ChannelOptions } from "@grpc/grpc-js";
import { Http2SubchannelConnector } from "@grpc/grpc-js/build/src/transport.js";
import { connect, type NetConnectOpts, type Socket } from "node:net";

/** Channel option with the time limit. Other channels in a program that imports `ananta/client` are not affected. */
const OPTION = "ananta.connect_timeout_ms";

type TcpConnect = (address: NetConnectOpts, options: ChannelOptions) => Promise<Socket>;

const connector = Http2SubchannelConnector.prototype as unknown as { tcpConnect: TcpConnect };
const usual = connector.tcpConnect;

connector.tcpConnect = function (address, options) {
  const timeoutMs = options[OPTION] as number | undefined;
  return timeoutMs === undefined ? usual.call(this, address, options) : connectWithin(address, timeoutMs);
};

/** Returns channel options that set the time limit. A channel with these options uses no proxy. */
export const connectTimeout = (ms: number): ChannelOptions => ({ [OPTION]: ms });

function connectWithin(address: NetConnectOpts, timeoutMs: number): Promise<Socket> {
  return new Promise((resolve, reject) => {
    const socket = connect(address);
    const giveUp = (): void => {
      if (socket.connecting) socket.destroy(new Error(`no answer within ${timeoutMs} ms`));
    };
    // After a stall of this process the connection may be established already: poll for I/O once before giving up.
    const timer = setTimeout(() => setImmediate(giveUp), timeoutMs).unref();
    socket.once("error", reject).once("connect", () => {
      clearTimeout(timer);
      resolve(socket.off("error", reject));
    });
  });
}
