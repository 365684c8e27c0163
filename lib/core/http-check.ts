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

export type CheckOutcome = { readonly ok: true } | { readonly ok: false; readonly reason: string };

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

/** Result of the check; null: more bytes are needed. */
export function judgeHttp(check: HttpCheck, received: Uint8Array): CheckOutcome | null {
  const text = new TextDecoder("latin1").decode(received.subarray(0, STATUS_LINE_MAX));
  const status = STATUS_LINE.exec(text)?.[1];
  if (status === undefined) {
    const isWhole = text.includes("\n") || text.length >= STATUS_LINE_MAX || !couldBeStatus(text);
    return isWhole ? { ok: false, reason: "the answer is not HTTP" } : null;
  }
  const code = Number(status);
  // skips interim responses, such as 100 Continue
  if (code < 200 && code !== 101) return judgeHttp(check, afterHead(received));
  const expected = check.expectedStatus ?? ["200-299"];
  return expected.some((range) => isWithin(code, range)) ? { ok: true } : { ok: false, reason: `status ${code}` };
}

const couldBeStatus = (text: string): boolean => "HTTP/1.".startsWith(text.slice(0, 7));

function isWithin(code: number, range: string): boolean {
  const [low = "", high = low] = range.split("-");
  return code >= Number(low) && code <= Number(high);
}

/** Bytes after the first header section; empty if it is not complete. */
export function afterHead(bytes: Uint8Array): Uint8Array {
  for (let at = 0; at + 3 < bytes.length; at++) {
    if (bytes[at] === 13 && bytes[at + 1] === 10 && bytes[at + 2] === 13 && bytes[at + 3] === 10)
      return bytes.subarray(at + 4);
  }
  return new Uint8Array(0);
}
