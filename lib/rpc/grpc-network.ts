/** `Network` over grpc-js, over TLS or in plain text. Unless TLS is required, only loopback is allowed by default. */
import { connect } from "node:net";
import { type ChannelCredentials, credentials, logVerbosity, setLogVerbosity } from "@grpc/grpc-js";
import type {
  Channel,
  Clock,
  ConnectOptions,
  Handler,
  Log,
  Network,
  Reach,
  ServeOptions,
  Server,
} from "../runtime/env.js";
import { parseHostPort, checkListenAddress } from "../runtime/node/address.js";
import { GrpcChannel } from "./grpc-channel.js";
import { GrpcServer } from "./grpc-server.js";
import type { TlsOptions } from "../tls/certificate-store.js";
import { PinnedCredentials } from "../tls/pinned-credentials.js";
import { TlsCredentials } from "../tls/tls-credentials.js";

export interface GrpcNetworkOptions {
  readonly clock: Clock;
  readonly log: Log;
  /** Allows listening on addresses that other machines can reach. */
  readonly insecure: boolean;
  /** Default: plain text only. */
  readonly tls?: TlsOptions | null;
  /** Alternative to `tls`: pin of the site's CA, for calls without a client certificate. */
  readonly pin?: string;
}

export class GrpcNetwork implements Network {
  readonly #options: GrpcNetworkOptions;
  readonly #credentials: ChannelCredentials;

  constructor(options: GrpcNetworkOptions) {
    this.#options = options;
    const { clock, tls = null, pin } = options;
    // One object for all channels, because grpc-js shares connections between equal credentials.
    if (pin !== undefined) this.#credentials = new PinnedCredentials(pin);
    else this.#credentials = tls === null ? credentials.createInsecure() : new TlsCredentials({ ...tls, clock });
    // grpc-js writes errors to stderr that it also returns to its callers.
    if (process.env["GRPC_VERBOSITY"] === undefined) setLogVerbosity(logVerbosity.NONE);
  }

  async serve(address: string, handlers: readonly Handler[], options: ServeOptions = {}): Promise<Server> {
    const { clock, log, insecure, tls = null } = this.#options;
    const wanted = checkListenAddress(address, insecure);
    const names = options.publicServices ?? [];
    // Loaded on demand: Host Agents and MUXes serve no public services and start faster without it.
    const publicServices = names.length === 0 ? null : (await import("./public-services.js")).publicServices(names);
    const all = publicServices === null ? handlers : [...handlers, ...publicServices.handlers];
    const { unauthenticatedHandlers, http = null, filter } = options;
    const server = new GrpcServer({
      clock,
      log,
      handlers: all,
      publicServices,
      tls,
      unauthenticatedHandlers,
      http,
      filter,
    });
    await server.bind(wanted);
    return server;
  }

  connect(address: string, options: ConnectOptions = {}): Channel {
    return new GrpcChannel(this.#options.clock, address, this.#credentials, options);
  }

  probe(address: string, timeoutMs: number): Promise<Reach> {
    return probeTcp(address, timeoutMs);
  }
}

/**
 * Checks whether a process listens on a port, with one TCP connection that is closed at once. A dead process refuses it
 * within a fraction of a millisecond. A gRPC channel would report the same only after its back-off, name resolution and
 * set-up.
 */
function probeTcp(address: string, timeoutMs: number): Promise<Reach> {
  return new Promise((resolve) => {
    const socket = connect(parseHostPort(address));
    const done = (reach: Reach): void => {
      clearTimeout(timer);
      socket.destroy();
      resolve(reach);
    };
    const timer = setTimeout(() => done("silent"), timeoutMs);
    socket.once("connect", () => done("listening"));
    socket.once("error", (error: NodeJS.ErrnoException) => done(error.code === "ECONNREFUSED" ? "refused" : "silent"));
  });
}
