/** Sends test traffic from this machine to services, for `ananta scope`. Tests use a simulated implementation. */
export interface ServiceClient {
  /** IP addresses of this machine's interfaces. */
  addresses(): readonly string[];
  /** Opens a TCP connection to an IP address, watches it for a moment, and closes it. Never rejects. */
  connect(address: string, port: number, timeoutMs: number): Promise<Trial>;
  /** Opens a UDP socket, so that the source port is known before sending. Rejects if this machine has no route. */
  openUdp(address: string, port: number): Promise<UdpTrial>;
}

export interface UdpTrial {
  readonly source: string;
  readonly sourcePort: number;
  /** Sends one datagram and waits for the first answer. `refused`: the peer reports that nothing listens. */
  send(payload: Uint8Array, timeoutMs: number): Promise<"answered" | "refused" | "silent">;
  close(): void;
}

/**
 * Result of a test connection. `refused`: the SYN was answered with a reset. `silent`: no answer in time.
 * `unreachable`: no local route, or a router reported an error. `reset`: the peer reset it right after the handshake.
 */
export type TrialResult = "open" | "reset" | "refused" | "silent" | "unreachable";

export interface Trial {
  /** Local address and port of the connection, before any NAT; "" and 0: no packet could be sent. */
  readonly source: string;
  readonly sourcePort: number;
  readonly result: TrialResult;
  /** Time in ms until the result was known. */
  readonly tookMs: number;
}
