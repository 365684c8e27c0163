/**
 * [pure] One call of the gRPC health protocol, `grpc.health.v1.Health/Check`, as bytes of HTTP/2 (RFC 9113). The whole
 * request is sent at once, and the first response message decides. Response headers are not read, so HPACK is needed
 * only to encode literals.
 */
import { joined } from "../../lib/core/bytes.js";
import { type CheckOutcome, hostOf } from "../../lib/core/http-check.js";
import type { HealthCheckItem } from "../../lib/dataplane/host-items.js";

const PREFACE = "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
const FRAME_HEADER_BYTES = 9;
const [DATA, HEADERS, RST_STREAM, SETTINGS, GOAWAY] = [0, 1, 3, 4, 7];
const [END_STREAM, END_HEADERS, PADDED] = [1, 4, 8];
/** A gRPC message begins with a flag for compression and its length. */
const MESSAGE_HEADER_BYTES = 5;
/** First bytes of field 1 of protobuf: the request's `service`, and the response's `status`. */
const [SERVICE_TAG, STATUS_TAG] = [0x0a, 0x08];
const STATUSES = ["UNKNOWN", "SERVING", "NOT_SERVING", "SERVICE_UNKNOWN"];

const ascii = (text: string): Uint8Array => new TextEncoder().encode(text);
const varint = (value: number): number[] => (value < 128 ? [value] : [(value & 127) | 128, ...varint(value >>> 7)]);
/** Encodes an HPACK string literal without Huffman coding (RFC 7541 §5.2). */
const literal = (text: string): number[] => [
  ...(text.length < 127 ? [text.length] : [127, ...varint(text.length - 127)]),
  ...ascii(text),
];
const frame = (type: number, flags: number, stream: number, payload: readonly number[]): Uint8Array =>
  Uint8Array.of(0, payload.length >>> 8, payload.length, type, flags, 0, 0, 0, stream, ...payload);

export function grpcRequest(check: HealthCheckItem, address: string): Uint8Array {
  const { protocol, service = "" } = check;
  const headers = Object.entries({
    ":method": "POST",
    ":scheme": protocol === "grpcs" ? "https" : "http",
    ":path": "/grpc.health.v1.Health/Check",
    ":authority": hostOf(check, address),
    "content-type": "application/grpc",
    te: "trailers",
    "user-agent": "ananta-health-probe",
  }).flatMap(([name, value]) => [0, ...literal(name), ...literal(value)]);
  const message = [SERVICE_TAG, ...varint(service.length), ...ascii(service)];
  return joined([
    ascii(PREFACE),
    frame(SETTINGS, 0, 0, []),
    frame(HEADERS, END_HEADERS, 1, headers),
    frame(DATA, END_STREAM, 1, [0, 0, 0, message.length >>> 8, message.length, ...message]),
  ]);
}

/** True for a GOAWAY without an error, after which the server still answers the call (RFC 9113 §6.8). */
function sparesCall(goaway: Uint8Array): boolean {
  if (goaway.length < 8) return false;
  const view = new DataView(goaway.buffer, goaway.byteOffset);
  const [lastStream, error] = [view.getUint32(0) & 0x7fff_ffff, view.getUint32(4)];
  return lastStream >= 1 && error === 0;
}

/** Result of the call; null: more bytes are needed. */
export function judgeGrpc(received: Uint8Array): CheckOutcome | null {
  const failed = (reason: string): CheckOutcome => ({ ok: false, reason });
  if (received.length > 3 && received[3] !== SETTINGS) return failed("the answer is not HTTP/2");
  const view = new DataView(received.buffer, received.byteOffset, received.length);
  let data = new Uint8Array(0);
  for (let at = 0; at + FRAME_HEADER_BYTES <= received.length;) {
    const [type, flags] = [view.getUint8(at + 3), view.getUint8(at + 4)];
    const end = at + FRAME_HEADER_BYTES + (view.getUint32(at) >>> 8);
    if (end > received.length) break;
    const payload = received.subarray(at + FRAME_HEADER_BYTES, end);
    at = end;
    if (type === RST_STREAM || (type === GOAWAY && !sparesCall(payload)))
      return failed("gRPC: the server refuses the call");
    if (type !== DATA && type !== HEADERS) continue;
    if (type === DATA)
      data = joined([data, (flags & PADDED) === 0 ? payload : payload.subarray(1, payload.length - (payload[0] ?? 0))]);
    if (data.length >= MESSAGE_HEADER_BYTES) {
      const { buffer } = data;
      if (new DataView(buffer).getUint8(0) !== 0) return failed("the answer is not gRPC");
      if (data.length >= MESSAGE_HEADER_BYTES + new DataView(buffer).getUint32(1)) {
        const [tag, number = 0] = data.subarray(MESSAGE_HEADER_BYTES);
        const status = STATUSES[tag === STATUS_TAG ? number : 0] ?? "UNKNOWN";
        return status === "SERVING" ? { ok: true } : failed(`gRPC: ${status}`);
      }
    }
    if ((flags & END_STREAM) !== 0)
      return failed("gRPC: the call fails; the server may lack this service or the health protocol");
  }
  return null;
}
