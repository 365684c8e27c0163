/**
 * The client library, for programs that manage a site:
 *
 *   import { connect } from "ananta/client";
 *   const client = connect({ endpoints: ["10.0.0.1:7400", "10.0.0.2:7400", "10.0.0.3:7400"] });
 *   await client.apply([{ metadata: { name: "web" }, backendPool: { members: [{ dip: "10.1.0.4" }] } }]);
 *   client.close();
 *
 * Every call has a deadline and fails with an `AnantaError`, whose `code` is stable. `outcomeUnknown` tells a change
 * that may have been made from one that was not. `read`, `change` and the tables `operator`, `cluster` and `snat` reach
 * the whole API.
 *
 * In a request every field is optional. In a response scalars and lists are always present, except in the metadata and
 * spec of an object, which programs edit and send back.
 */
import { randomBytes } from "node:crypto";
import type { Log } from "../runtime/env.js";
import { nodeClock } from "../runtime/node/clock.js";
import { GrpcNetwork } from "../rpc/grpc-network.js";
import { openTls } from "../tls/certificate-store.js";
import { clientTls, type TlsMode } from "../tls/settings.js";
import { checkEndpoints } from "./endpoints.js";
import * as methods from "./methods.js";
import { ObjectClient, type ObjectMethods } from "./object-client.js";

export { AnantaError, type ErrorCode, type ErrorFacts } from "../core/errors.js";
export { readCredential } from "../tls/credential-file.js";
export type { Answer } from "./attempts.js";
export type { CallOptions, Pages, ReplicaStatus, Survey } from "./client.js";
export { cluster, snat } from "./methods.js";
export { RuleProtocol } from "./object-client.js";
export type {
  ApiObject,
  Applied,
  EditableObject,
  ObjectClient,
  ObjectKind,
  ObjectName,
  WatchListener,
} from "./object-client.js";
export type { WatchRequest } from "./watch.js";

/** Objects (VIPs, pools, tenants, security groups), MUXes, hosts and flows. */
export const operator: ObjectMethods = methods.operator;

export interface ConnectOptions {
  /** "host:port" of Manager replicas, preferably of all: while one is down, calls use the next one. */
  readonly endpoints: readonly string[];
  /** Time limit in ms for one call, with all its attempts. Default 10,000. */
  readonly timeoutMs?: number;
  /** True: calls wait for replicas to start. Default: a call fails at once if nothing listens at any endpoint. */
  readonly waitForReady?: boolean;
  /** Folder with the certificate `node.crt`, its key `node.key`, and the CAs `ca.crt`. Default: plain text. */
  readonly certificates?: string | undefined;
  /** Paths of the certificate, key and CA files, if they have other names. */
  readonly certificateFile?: string | undefined;
  readonly keyFile?: string | undefined;
  readonly caFile?: string | undefined;
  /** Default: `required` with certificates, else `off`. `both` uses plain text with servers that do not speak TLS. */
  readonly tls?: TlsMode;
}

const ignore = (): void => undefined;
const NO_LOG: Log = { debug: ignore, info: ignore, warn: ignore, error: ignore, with: () => NO_LOG };

/**
 * Connections are opened by the first call. Throws INVALID_ARGUMENT for an endpoint that is not "host:port", and for
 * certificates that cannot be used.
 */
export function connect(options: ConnectOptions): ObjectClient {
  const { endpoints, timeoutMs = 10_000, waitForReady = false } = options;
  const tls = openTls(clientTls(options), nodeClock, NO_LOG);
  const network = new GrpcNetwork({ clock: nodeClock, log: NO_LOG, insecure: false, tls });
  const entropy = (byteCount: number): Uint8Array => new Uint8Array(randomBytes(byteCount));
  return new ObjectClient({
    env: { clock: nodeClock, entropy, network },
    endpoints: checkEndpoints(endpoints),
    timeoutMs,
    waitForReady,
    followLeader: true,
    closed: () => tls?.store.stop(),
  });
}
