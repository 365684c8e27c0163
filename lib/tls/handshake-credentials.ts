/** Base of gRPC credentials that make the TLS handshake themselves, to check the server in their own way. */
import type { Socket } from "node:net";
import { CallCredentials, ChannelCredentials } from "@grpc/grpc-js";

type Connector = ReturnType<ChannelCredentials["_createSecureConnector"]>;
export type Connected = Awaited<ReturnType<Connector["connect"]>>;

export abstract class HandshakeCredentials extends ChannelCredentials {
  /** Secures a new connection to `address`. Rejects if the server is not trusted. */
  protected abstract secure(address: string, socket: Socket): Promise<Connected>;

  override _isSecure(): boolean {
    return true;
  }

  override _equals(other: ChannelCredentials): boolean {
    return this === other;
  }

  override _createSecureConnector(
    { path: address }: Parameters<ChannelCredentials["_createSecureConnector"]>[0],
    _options: unknown,
    callCredentials: CallCredentials = CallCredentials.createEmpty(),
  ): Connector {
    let unfinished: Socket | null = null;
    return {
      connect: (socket) => {
        unfinished = socket;
        return this.secure(address, socket).finally(() => (unfinished = null));
      },
      waitForReady: () => Promise.resolve(),
      getCallCredentials: () => callCredentials,
      destroy: () => unfinished?.destroy(), // the channel was closed
    };
  }
}
