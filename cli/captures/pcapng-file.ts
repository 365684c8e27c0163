/**
 * Converts captured packets into a pcapng file. Each capture point of a MUX or host becomes a pcapng interface, such as
 * "host-1 to-machine". Each packet's pcapng comment describes its capture point.
 */
import { joined } from "../../lib/core/bytes.js";
import { pcapngInterface, pcapngPacket, pcapngSection } from "../../lib/packet/pcapng.js";
import { ananta } from "../../proto/gen/wire.js";
import type { CapturedPacket } from "./captured-packets.js";

const Point = ananta.v1.CapturePoint;

/** Interface name and packet comment in the pcapng file, by capture point. */
const POINTS: Readonly<Record<number, readonly [string, string]>> = {
  [Point.CAPTURE_POINT_MUX_RECEIVED]: ["received", "as the router sent it"],
  [Point.CAPTURE_POINT_MUX_SENT]: ["sent", "encapsulated for the host"],
  [Point.CAPTURE_POINT_HOST_RECEIVED]: ["received", "from the network, before translation"],
  [Point.CAPTURE_POINT_TO_MACHINE]: ["to-machine", "to the backend, after translation"],
  [Point.CAPTURE_POINT_FROM_MACHINE]: ["from-machine", "from the backend, before translation"],
  [Point.CAPTURE_POINT_HOST_SENT]: ["sent", "to the network, after translation"],
};

/** Blocks are joined into chunks of about this size, because each chunk is one write to disk. */
const PART_BYTES = 262_144;

export async function* pcapngFile(packets: AsyncIterable<CapturedPacket>): AsyncIterable<Uint8Array> {
  const interfaces = new Map<string, number>();
  let blocks: Uint8Array[] = [pcapngSection()];
  let bytes = 0;
  for await (const { place, packet } of packets) {
    const [point, words] = POINTS[packet.point] ?? ["unknown", "at an unknown place"];
    const name = `${place.name} ${point}`;
    let interfaceIndex = interfaces.get(name);
    if (interfaceIndex === undefined) {
      interfaceIndex = interfaces.size;
      interfaces.set(name, interfaceIndex);
      blocks.push(pcapngInterface(name));
    }
    const dropped = packet.dropped ? `; dropped here: ${packet.dropped}` : "";
    const comment = `${place.kind === "mux" ? "MUX" : "host"} ${place.name}: ${words}${dropped}`;
    const { data, originalBytes } = packet;
    blocks.push(pcapngPacket(data, packet.timeUs / 1_000, comment, { interfaceIndex, originalBytes }));
    bytes += data.length;
    if (bytes < PART_BYTES) continue;
    yield joined(blocks);
    blocks = [];
    bytes = 0;
  }
  yield joined(blocks);
}
