/**
 * The protocols of health probes, one row each. The choices of `probe.protocol` in a BackendPool, the items that hosts
 * receive, and the exchange in `agent/health/prober.ts` follow from this table.
 */
import { type CheckOutcome, type HttpCheck, httpRequest, judgeHttp } from "./http-check.js";

/** Settings that only some protocols use, as a BackendPool stores them; "": left out. */
interface ProbeSettings {
  readonly path: string;
  readonly host: string;
  readonly expectedStatus: readonly string[];
  /** Payload to send, and the beginning of the expected answer, in hex digits. */
  readonly send: string;
  readonly expect: string;
}

/** A probe as a host receives it: its port, and the result of `settings`. */
type Probe = HttpCheck & Partial<ProbeSettings>;

export interface ProbeExchange {
  /** Lowest feature level of a cluster that accepts the protocol. Agents of older builds refuse it. */
  readonly level: number;
  readonly transport: "tcp" | "tls" | "udp";
  /** Selects the settings that hosts receive. */
  settings(all: ProbeSettings): Partial<ProbeSettings>;
  /** Returns the datagram, or the bytes to send once the connection is open. `address` is that of the machine. */
  request(probe: Probe, address: string): Uint8Array;
  /**
   * Judges a datagram, or all bytes received so far, from the moment the connection is open. Null: the probe waits for
   * more.
   */
  judge(probe: Probe, received: Uint8Array): CheckOutcome | null;
}

const http: ProbeExchange = {
  level: 1,
  transport: "tcp",
  settings: ({ path, expectedStatus, host }) => ({ path, expectedStatus, ...(host === "" ? {} : { host }) }),
  request: httpRequest,
  judge: judgeHttp,
};

const ROWS = {
  tcp: {
    level: 1,
    transport: "tcp",
    settings: () => ({}),
    request: () => new Uint8Array(0),
    judge: () => ({ ok: true }),
  },
  http,
  https: { ...http, transport: "tls" },
  udp: {
    level: 1,
    transport: "udp",
    settings: ({ send, expect }) => ({ send, ...(expect === "" ? {} : { expect }) }),
    request: ({ send = "" }) => fromHex(send),
    judge: ({ expect = "" }, received) =>
      fromHex(expect).every((byte, at) => received[at] === byte)
        ? { ok: true }
        : { ok: false, reason: "unexpected reply" },
  },
} satisfies Record<string, ProbeExchange>;

export type ProbeProtocol = keyof typeof ROWS;
export const PROBE_PROTOCOLS: Readonly<Record<ProbeProtocol, ProbeExchange>> = ROWS;
export const PROBE_PROTOCOL_NAMES = Object.keys(ROWS) as [ProbeProtocol, ...ProbeProtocol[]];

const fromHex = (digits: string): Uint8Array =>
  Uint8Array.from(digits.match(/../g) ?? [], (pair) => Number.parseInt(pair, 16));
