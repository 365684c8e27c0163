/** HTTP part of a health check: a GET with "Connection: close". Only the status of the response matters (RFC 9112). */

export interface HttpCheck {
  readonly port: number;
  /** Default "/". */
  readonly path?: string;
  /** Host header. Absent or "": the checked address and port. */
  readonly host?: string;
  /** Status codes that count as success, "200" or "200-299". Default "200-299". */
  readonly expectedStatus?: readonly string[];
}

export type CheckOutcome =
  | { readonly ok: true }
  /** `isUnasked`: the check failed before the service could report its health, for example at a refused login. */
  | { readonly ok: false; readonly reason: string; readonly isUnasked?: true };

export const unasked = (reason: string): CheckOutcome => ({ ok: false, reason, isUnasked: true });

const [LF, CR] = [10, 13];
const STATUS_LINE = /^HTTP\/1\.[01] ([1-5][0-9]{2})(?: [^\r\n]*)?\r?\n/;
/** Maximum length in bytes of a status line. A longer first line is not HTTP. */
const STATUS_LINE_MAX = 1_024;

/** Value of the Host header. */
export const hostOf = ({ host = "", port }: HttpCheck, address: string): string =>
  host === "" ? `${address.includes(":") ? `[${address}]` : address}:${port}` : host;

export function httpRequest(check: HttpCheck, address: string): Uint8Array {
  const lines = [
    `GET ${check.path ?? "/"} HTTP/1.1`,
    `Host: ${hostOf(check, address)}`,
    "User-Agent: ananta-health-probe",
    "Accept: */*",
    "Connection: close",
  ];
  return new TextEncoder().encode(`${lines.join("\r\n")}\r\n\r\n`);
}

/** Returns the bytes after all interim responses, such as 103 Early Hints. */
export function finalResponse(received: Uint8Array): Uint8Array {
  let rest = received;
  while (/^1(?!01)/.test(STATUS_LINE.exec(beginningOf(rest))?.[1] ?? "")) rest = afterHead(rest);
  return rest;
}

const beginningOf = (bytes: Uint8Array): string => new TextDecoder("latin1").decode(bytes.subarray(0, STATUS_LINE_MAX));

/** Result of the check; null: more bytes are needed. */
export function judgeHttp(check: HttpCheck, received: Uint8Array): CheckOutcome | null {
  const text = beginningOf(finalResponse(received));
  const status = STATUS_LINE.exec(text)?.[1];
  if (status === undefined) {
    const isWhole = text.includes("\n") || text.length >= STATUS_LINE_MAX || !couldBeStatus(text);
    return isWhole ? { ok: false, reason: "the answer is not HTTP" } : null;
  }
  const code = Number(status);
  const expected = check.expectedStatus ?? ["200-299"];
  return expected.some((range) => isWithin(code, range)) ? { ok: true } : { ok: false, reason: `status ${code}` };
}

const couldBeStatus = (text: string): boolean => "HTTP/1.".startsWith(text.slice(0, 7));

function isWithin(code: number, range: string): boolean {
  const [low = "", high = low] = range.split("-");
  return code >= Number(low) && code <= Number(high);
}

/** Bytes after the first header section; empty if it is not complete. Its lines may lack the CR (RFC 9112 §2.2). */
export function afterHead(bytes: Uint8Array): Uint8Array {
  for (let end = bytes.indexOf(LF); end >= 0; end = bytes.indexOf(LF, end + 1)) {
    const next = bytes[end + 1] === CR ? end + 2 : end + 1;
    if (bytes[next] === LF) return bytes.subarray(next + 1);
  }
  return new Uint8Array(0);
}
