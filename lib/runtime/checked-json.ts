/** Records on disk: JSON after its CRC-32. Byte arrays, such as keys, are written as {hex}. */
import { crc32 } from "node:zlib";

const CRC_BYTES = 4;

export function encodeChecked(record: unknown): Uint8Array {
  const text = JSON.stringify(record, (_, value: unknown) =>
    value instanceof Uint8Array ? { hex: Buffer.from(value).toString("hex") } : value,
  );
  const json = new TextEncoder().encode(text);
  const bytes = new Uint8Array(CRC_BYTES + json.length);
  bytes.set(json, CRC_BYTES);
  new DataView(bytes.buffer).setUint32(0, crc32(json));
  return bytes;
}

/** Returns what `encodeChecked` was given; null: the bytes are damaged. */
export function decodeChecked(bytes: Uint8Array): unknown {
  const json = bytes.subarray(CRC_BYTES);
  if (json.length === 0) return null;
  if (new DataView(bytes.buffer, bytes.byteOffset).getUint32(0) !== crc32(json)) return null;
  return JSON.parse(new TextDecoder().decode(json), (_, value: unknown) =>
    typeof value === "object" && value !== null && "hex" in value && typeof value.hex === "string"
      ? Uint8Array.from(Buffer.from(value.hex, "hex"))
      : value,
  );
}
