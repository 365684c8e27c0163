/**
 * Decides which requests the console answers. It runs with the rights of an operator, so other pages in the operator's
 * browser and other users of the machine must not reach it:
 *
 *   Host, Origin   only the console's own address: names that lead to 127.0.0.1 (DNS rebinding) are refused
 *   token          random, in the address that `ananta console` prints, after "#". Browsers do not send that part, so
 *                  the page sends it as a header, which other origins cannot do
 */
import { timingSafeEqual } from "node:crypto";

export interface RequestFacts {
  readonly method: string;
  readonly host: string | undefined;
  readonly origin: string | undefined;
  readonly authorization: string | undefined;
}

export interface Refusal {
  readonly status: 401 | 403 | 405;
  readonly reason: string;
}

/** Returns why a request is refused, or null. `needsToken` is false for static files, which hold no data. */
export function refusalOf(
  { method, host, origin, authorization }: RequestFacts,
  { port, token, needsToken }: { readonly port: number; readonly token: string; readonly needsToken: boolean },
): Refusal | null {
  // Browsers omit the default port 80 from the Host header.
  const hosts = ["127.0.0.1", "localhost", "[::1]"].map((name) => (port === 80 ? name : `${name}:${port}`));
  if (host === undefined || !hosts.includes(host.toLowerCase()))
    return {
      status: 403,
      reason: `use the address that \`ananta console\` prints, not ${host ?? "an empty host name"}`,
    };
  if (origin !== undefined && origin !== `http://${host}`)
    return { status: 403, reason: "pages of other origins may not use the console" };
  if (method !== "GET" && method !== "POST") return { status: 405, reason: "use GET or POST" };
  if (!needsToken || isSame(authorization ?? "", `Bearer ${token}`)) return null;
  return { status: 401, reason: "the token is missing or wrong; it is in the address that `ananta console` prints" };
}

function isSame(given: string, wanted: string): boolean {
  const [a, b] = [Buffer.from(given), Buffer.from(wanted)];
  return a.length === b.length && timingSafeEqual(a, b);
}
