/** [pure] What the probes of each protocol send, and how they judge the answer. */
import { type CheckOutcome, httpRequest, judgeHttp } from "../../lib/core/http-check.js";
import type { HostProbeItem } from "../../lib/dataplane/host-items.js";

export interface Exchange {
  readonly request: Uint8Array;
  judge(received: Uint8Array): CheckOutcome | null;
}

export function exchangeOf(probe: HostProbeItem, address: string): Exchange {
  if (probe.protocol === "http" || probe.protocol === "https")
    return { request: httpRequest(probe, address), judge: (received) => judgeHttp(probe, received) };
  const expected = fromHex(probe.expect ?? "");
  return {
    request: fromHex(probe.send ?? ""),
    judge(received) {
      if (probe.protocol !== "udp" && received.length < expected.length) return null;
      return expected.every((byte, at) => received[at] === byte)
        ? { ok: true }
        : { ok: false, reason: "unexpected reply" };
    },
  };
}

const fromHex = (digits: string): Uint8Array =>
  Uint8Array.from(digits.match(/../g) ?? [], (pair) => Number.parseInt(pair, 16));
