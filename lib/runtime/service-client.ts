/** Test traffic of this machine to services, for `ananta scope`. Tests have their own network. */
export interface ServiceClient {
  /** IP addresses of this machine's interfaces. */
  addresses(): readonly string[];
  /** Opens a TCP connection to an IP address, watches it for a moment, and closes it. Never rejects. */
  connect(address: string, port: number, timeoutMs: number): Promise<Trial>;
  /** Chooses the local port of a datagram before it is sent. Rejects if this machine has no route. */
  openUdp(address: string, port: number): Promise<UdpTrial>;
}

export interface UdpTrial {
  readonly source: string;
  readonly sourcePort: number;
  /** Sends one datagram and waits for the first answer. `refused`: the machine reports that nothing listens. */
  send(payload: Uint8Array, timeoutMs: number): Promise<"answered" | "refused" | "silent">;
  close(): void;
}

/**
 * Result of a connection. `refused`: the answer to the SYN was a reset. `silent`: no answer in time. `unreachable`: the
 * machine has no route, or a router reported an error. `reset`: it was open, and the other end reset it at once.
 */
export type TrialResult = "open" | "reset" | "refused" | "silent" | "unreachable";

export interface Trial {
  /** This end of the connection, as the machine itself sees it; "" and 0: it could not send a packet. */
  readonly source: string;
  readonly sourcePort: number;
  readonly result: TrialResult;
  /** Time in ms until the result was known. */
  readonly tookMs: number;
}
