/** Many SYNs of the client in a capture file, for tcpreplay. */
import { parseIpv4 } from "../../../lib/core/address.js";
import { buildTcpPacket } from "../../../lib/packet/build.js";
import { TCP_SYN } from "../../../lib/packet/tcp.js";
import { pcapFileHeader, pcapRecord } from "../../packet/pcap.js";
import { hardwareAddress, type End } from "../site/network.js";
import { CLIENT } from "../site/plan.js";

const LINKTYPE_ETHERNET = 1;
/** Offset of the link type in the header of a capture file. */
const LINKTYPE_AT = 20;
const FIRST_PORT = 1_024;

interface Cable {
  readonly from: End;
  readonly to: End;
}

/** Returns the beginning of a capture file, and a function that makes its record of an IPv4 packet on a cable. */
export async function captureFor({ from, to }: Cable) {
  const mac = async (end: End): Promise<string> => (await hardwareAddress(end)).replaceAll(":", "");
  const ethernet = Buffer.from(`${await mac(to)}${await mac(from)}0800`, "hex");
  const header = Buffer.from(pcapFileHeader());
  header.writeUInt32BE(LINKTYPE_ETHERNET, LINKTYPE_AT);
  return { header, recordOf: (packet: Uint8Array) => pcapRecord(Buffer.concat([ethernet, packet]), 0) };
}

/** Returns a capture file with one SYN to port 80 of a VIP from each of `count` ports, for a cable of the site. */
export async function syns(vip: string, count: number, cable: Cable): Promise<Buffer> {
  const { header, recordOf } = await captureFor(cable);
  const [source, destination] = [parseIpv4(CLIENT.ipv4)!, parseIpv4(vip)!]; // both are addresses
  const packets = Array.from({ length: count }, (_, at) =>
    buildTcpPacket({
      source,
      destination,
      sourcePort: FIRST_PORT + at,
      destinationPort: 80,
      flags: TCP_SYN,
      mss: 1_460,
    }),
  );
  return Buffer.concat([header, ...packets.map(recordOf)]);
}
