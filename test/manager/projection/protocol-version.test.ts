/** Programs without a common protocol version refuse each other with a clear message, whichever side is older. */
import { describe, expect, test } from "vitest";
import { AnantaError } from "../../../lib/core/errors.js";
import { checkProtocolVersion, PROTOCOL_VERSION } from "../../../lib/core/protocol-version.js";
import { ananta } from "../../../proto/gen/wire.js";
import { edge, FakeStream } from "../edge.js";

function refusal(versions: Parameters<typeof checkProtocolVersion>[1]): string | null {
  try {
    checkProtocolVersion("mux-1", versions);
    return null;
  } catch (caught) {
    return AnantaError.from(caught).message;
  }
}

test("a peer with a common version is accepted: the current one, an older one without versions in its hello, and a newer one", () => {
  expect(refusal({ protocolVersion: PROTOCOL_VERSION, protocolVersionMin: PROTOCOL_VERSION })).toBeNull();
  expect(refusal({})).toBeNull();
  expect(refusal({ protocolVersion: PROTOCOL_VERSION + 3, protocolVersionMin: PROTOCOL_VERSION })).toBeNull();
});

test("a peer that supports only newer versions is refused, and the message says which side is older", () => {
  expect(refusal({ protocolVersion: 9, protocolVersionMin: 7 })).toBe(
    "mux-1 speaks versions 7 to 9 of the protocol, and this program version 1: upgrade this program first",
  );
  expect(refusal({ protocolVersion: 9 })).toContain("mux-1 speaks version 9");
});

describe("a replica", () => {
  const newer = { protocolVersion: 9, protocolVersionMin: 9 };

  test("refuses the hello of a MUX with an unknown version before it reads anything else of it", () => {
    const { muxes, identity, submitted } = edge();
    const before = submitted.length;
    const stream = new FakeStream<ananta.v1.ManagerToMux.$Properties, ananta.v1.MuxToManager.$Properties>(
      ananta.v1.MuxToManager,
    );
    muxes.open(stream);
    stream.deliver({ hello: { identity: { ...identity("mux-1", "a"), ...newer }, address: "192.0.2.1" } });
    expect(stream.ended).toMatchObject({ code: "FAILED_PRECONDITION" });
    expect(stream.ended?.message).toContain("mux-1 speaks version 9");
    expect([stream.sent.length, submitted.length - before]).toEqual([0, 0]);
  });

  test("refuses that of an agent; its own hello has its versions", () => {
    const { agents, identity } = edge();
    const refused = new FakeStream<ananta.v1.ManagerToAgent.$Properties, ananta.v1.AgentToManager.$Properties>(
      ananta.v1.AgentToManager,
    );
    agents.open(refused);
    refused.deliver({ hello: { identity: { ...identity("host-1", "a"), ...newer }, dips: [] } });
    expect(refused.ended).toMatchObject({ code: "FAILED_PRECONDITION" });
  });
});
