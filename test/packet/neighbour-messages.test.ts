/** ARP and neighbour discovery, byte by byte and in both directions. */
import { describe, expect, it } from "vitest";
import type { IpAddress } from "../../lib/core/brands.js";
import {
  neighbourAnnouncement,
  neighbourAnswer,
  readNeighbourQuestion,
  solicitedNodeGroup,
} from "../../lib/packet/neighbour-messages.js";
import { createRandom } from "../../lib/core/random.js";
import { testSeed } from "../kit/virtual-world.js";

const ip = (text: string): IpAddress => text as IpAddress;
const bytes = (hex: string): Uint8Array => Uint8Array.from(Buffer.from(hex.replaceAll(" ", ""), "hex"));
const hex = (frame: Uint8Array): string => Buffer.from(frame).toString("hex");
const MUX = bytes("020000000001");
const ROUTER = bytes("020000000099");

/** Frames as Linux sends them. */
const ARP_REQUEST = bytes(
  "ffffffffffff 020000000099 0806 0001 0800 06 04 0001 020000000099 0a1e0001 000000000000 cb00710a",
);
const SOLICITATION = bytes(
  "3333ff000010 020000000099 86dd 60000000 0020 3a ff fd00003000000000 0000000000000001 ff02000000000000 00000001ff000010" +
    "8700 0000 00000000 20010db801130000 0000000000000010 0101 020000000099",
);

describe("a question for an address", () => {
  it("is read from ARP and from neighbour discovery", () => {
    expect(readNeighbourQuestion(ARP_REQUEST)).toEqual({
      target: "203.0.113.10",
      askerMac: ROUTER,
      asker: "10.30.0.1",
    });
    expect(readNeighbourQuestion(SOLICITATION)).toEqual({
      target: "2001:db8:113::10",
      askerMac: ROUTER,
      asker: "fd00:30::1",
    });
  });

  it("has no asker if the asker only wants to know whether the address is free", () => {
    const probe = ARP_REQUEST.slice();
    probe.fill(0, 28, 32);
    expect(readNeighbourQuestion(probe)?.asker).toBeNull();
    const solicitation = SOLICITATION.slice();
    solicitation.fill(0, 22, 38);
    expect(readNeighbourQuestion(solicitation)?.asker).toBeNull();
  });

  it.each<[string, Uint8Array]>([
    ["an announcement", neighbourAnnouncement(ip("203.0.113.10"), MUX)],
    ["an IPv6 announcement", neighbourAnnouncement(ip("2001:db8:113::10"), MUX)],
    ["an answer", neighbourAnswer(readNeighbourQuestion(ARP_REQUEST)!, MUX)],
    ["a solicitation that a router has forwarded", SOLICITATION.with(21, 254)],
    ["a frame that is cut off", SOLICITATION.slice(0, 70)],
    ["nothing", new Uint8Array(0)],
  ])("is not in %s", (_what, frame) => {
    expect(readNeighbourQuestion(frame)).toBeNull();
  });

  it("is looked for in any bytes without an exception", () => {
    const random = createRandom(testSeed("damaged questions"));
    for (let round = 0; round < 5_000; round++) {
      const frame = (round % 2 === 0 ? ARP_REQUEST : SOLICITATION).slice(0, random.below(87));
      if (frame.length > 0) frame[random.below(frame.length)] = random.below(256);
      readNeighbourQuestion(frame);
    }
  });
});

describe("an answer", () => {
  it("has the layout of RFC 826", () => {
    expect(hex(neighbourAnswer(readNeighbourQuestion(ARP_REQUEST)!, MUX))).toBe(
      hex(bytes("020000000099 020000000001 0806 0001 0800 06 04 0002 020000000001 cb00710a 020000000099 0a1e0001")),
    );
  });

  it("has the layout and flags of RFC 4861, and a correct checksum", () => {
    const answer = hex(neighbourAnswer(readNeighbourQuestion(SOLICITATION)!, MUX));
    expect(answer.slice(0, 108)).toBe(
      hex(
        bytes(
          "020000000099 020000000001 86dd 60000000 0020 3a ff 20010db801130000 0000000000000010 fd00003000000000 0000000000000001",
        ),
      ),
    );
    // The checksum was computed by another program from the pseudo header and the message.
    expect(answer.slice(108)).toBe(
      hex(bytes("8800 b8b8 60000000 20010db801130000 0000000000000010 0201 020000000001")),
    );
  });
});

describe("the multicast group of an IPv6 address", () => {
  it("ends with the address's last three bytes", () => {
    expect(solicitedNodeGroup(ip("2001:db8:113::ab12:3456"))).toBe("ff02::1:ff12:3456");
  });
});
