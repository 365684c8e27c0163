/** Reading the log of packets that the kernel has translated by itself. */
import { expect, it } from "vitest";
import { LoggedPackets, type ReadLog } from "../../../agent/kernel/logged-packets.js";
import { seenNow } from "../../../agent/kernel/seen-clock.js";
import { packetsOf, tcp } from "../../packet/packet-kit.js";

const UPLINK = 3;

it("ends although the kernel adds packets as fast as it reads them", () => {
  const head = tcp("198.51.100.7:40000", "203.0.113.10:80", "S");
  const seen = seenNow();
  let read = 0;
  const log: ReadLog = {
    waiting: () => 1_000,
    takeOverflow: () => [],
    read: () => {
      if (++read > 2_000) expect.unreachable("a packet that came later");
      return {
        interface: read === 1 ? UPLINK + 1 : UPLINK,
        length: head.length,
        seen,
        cookie: 0,
        source: 0,
        summary: null,
        head,
      };
    },
  };
  const logged = new LoggedPackets(log, (index) => (index === UPLINK ? null : undefined));
  const passed: Uint8Array[] = [];
  logged.pass((batch) => passed.push(...packetsOf(batch)));
  expect(read).toBe(1_000);
  expect(passed, "one came by an interface that is gone").toEqual(new Array(999).fill(head));
});
