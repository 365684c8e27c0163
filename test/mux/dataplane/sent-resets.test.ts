import { expect, it } from "vitest";
import { SentResets } from "../../../mux/dataplane/sent-resets.js";
import { createPacketHeader } from "../../../lib/packet/header.js";

it("a MUX knows how long ago it has reset a connection, also after a month", () => {
  const resets = new SentResets();
  const header = createPacketHeader();
  const monthMs = 30 * 86_400_000;
  expect(resets.msSince(header, 0)).toBeNull();
  resets.track(header, 1_000);
  expect(resets.msSince(header, 1_000 + monthMs)).toBe(monthMs);
});
