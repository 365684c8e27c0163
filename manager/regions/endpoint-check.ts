/**
 * One check of a regional endpoint: resolves the name, opens a connection and, for http and https, checks the status.
 *
 * (C1) A redirect is an answer like any other. It is never followed.
 * (C2) An address that only reaches this machine or its link is refused, whether it was written or resolved, and
 *      so is one that the tenant may not reach. The setting `endpointCheckPrefixes` allows exceptions.
 * (C3) Of a name's addresses, the first that accepts the connection decides the result, because clients use it too.
 */
import { parseIpAddress, unusableAddress } from "../../lib/core/address.js";
import type { IpAddress } from "../../lib/core/brands.js";
import { joined } from "../../lib/core/bytes.js";
import { AnantaError } from "../../lib/core/errors.js";
import { type CheckOutcome, httpRequest, judgeHttp } from "../../lib/core/http-check.js";
import type { Env, ServiceConnection } from "../../lib/runtime/env.js";
import type { EndpointCheck } from "../../lib/objects/global-endpoint.js";
import { isInPrefixes } from "./foreign-addresses.js";

/** Maximum number of bytes that are read of an answer. Its status comes first. */
const ANSWER_BYTES_MAX = 16_384;

export interface CheckResult {
  /** Null: the check has passed. */
  readonly failure: string | null;
  /** Time in ms to open the connection; 0: none was opened. */
  readonly roundTripMs: number;
}

export interface CheckerOptions {
  readonly env: Pick<Env, "clock" | "services">;
  /** Canonical prefixes of addresses that are exempt from (C2). */
  readonly allowedPrefixes: readonly string[];
  /** Returns the reason why the check's tenant may not reach the address, or null if it may. */
  readonly foreign?: (address: IpAddress) => string | null;
}

/** Runs one check. `address` is the endpoint's, and is used if the check names none. Never rejects. */
export async function checkEndpoint(
  { env, allowedPrefixes, foreign }: CheckerOptions,
  check: EndpointCheck,
  address: string,
  timeoutMs: number,
): Promise<CheckResult> {
  const untilMs = env.clock.nowMs() + timeoutMs;
  const name = check.address === "" ? address : check.address;
  try {
    const literal = parseIpAddress(name);
    const addresses =
      literal === null ? await inTime(env, env.services.resolve(name, timeoutMs), timeoutMs) : [literal];
    for (const found of addresses) {
      const why =
        parseIpAddress(found) === null ? "not a usable address" : (unusableAddress(found) ?? foreign?.(found) ?? null);
      if (why === null || isInPrefixes(found, allowedPrefixes)) continue; // (C2)
      const what = literal === null ? `${name} resolves to ${found}, which is` : `${found} is`;
      return { failure: `refused: ${what} ${why}`, roundTripMs: 0 };
    }
    let result: CheckResult = { failure: `${name} has no address`, roundTripMs: 0 };
    for (const each of addresses) {
      result = await connectAndJudge(env, check, { name, address: each }, untilMs - env.clock.nowMs());
      if (result.roundTripMs > 0 || env.clock.nowMs() >= untilMs) break; // (C3)
    }
    return result;
  } catch (caught) {
    return { failure: AnantaError.from(caught).message, roundTripMs: 0 };
  }
}

/** Returns the result of a DNS look-up, or rejects with UNAVAILABLE after `timeoutMs`. */
function inTime<Value>({ clock }: Pick<Env, "clock">, promise: Promise<Value>, timeoutMs: number): Promise<Value> {
  return new Promise((resolve, reject) => {
    const timer = clock.setTimer(timeoutMs, () => reject(new AnantaError("UNAVAILABLE", "timed out: no DNS answer")));
    promise.then(resolve, reject).finally(() => timer.cancel());
  });
}

function connectAndJudge(
  { clock, services }: CheckerOptions["env"],
  check: EndpointCheck,
  { name, address }: { readonly name: string; readonly address: IpAddress },
  timeoutMs: number,
): Promise<CheckResult> {
  return new Promise((resolve) => {
    const startMs = clock.nowMs();
    let roundTripMs = 0;
    let received = new Uint8Array(0);
    let connection: ServiceConnection | null = null;
    const end = (outcome: CheckOutcome): void => {
      timer.cancel();
      connection?.end();
      resolve({ failure: outcome.ok ? null : outcome.reason, roundTripMs });
    };
    const timer = clock.setTimer(Math.max(0, timeoutMs), () => {
      end({
        ok: false,
        reason: roundTripMs === 0 ? "timed out: no connection" : "timed out: connected, but no answer",
      });
    });
    const serverName = check.host === "" ? name : check.host.replace(/:[0-9]+$/, "");
    connection = services.open(
      {
        address,
        port: check.port,
        tls:
          check.protocol === "https" ? { serverName: parseIpAddress(serverName) === null ? serverName : null } : null,
      },
      {
        connected: () => {
          roundTripMs = Math.max(1, Math.ceil(clock.nowMs() - startMs));
          if (check.protocol === "tcp") end({ ok: true });
        },
        ready: () => connection?.send(httpRequest(check, name)),
        received: (bytes) => {
          if (received.length < ANSWER_BYTES_MAX) received = joined([received, bytes]);
          const outcome = judgeHttp(check, received);
          if (outcome !== null) end(outcome);
          else if (received.length >= ANSWER_BYTES_MAX) end({ ok: false, reason: "the answer is not HTTP" });
        },
        closed: (reason) => end({ ok: false, reason: reason ?? "closed without an answer" }),
      },
    );
  });
}
