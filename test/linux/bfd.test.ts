/** BFD (RFC 5880) between two ends on virtual time. */
import { describe, expect, it } from "vitest";
import { createRandom } from "../../lib/core/random.js";
import { encodeBfd, parseBfd, type BfdPacket } from "../../mux/routing/bfd/packet.js";
import { BfdSession } from "../../mux/routing/bfd/session.js";
import { testSeed } from "../kit/virtual-world.js";

const PACKET: BfdPacket = {
  state: "up",
  diagnostic: 0,
  isPoll: true,
  isFinal: false,
  isDemand: false,
  detectMultiplier: 3,
  myDiscriminator: 0x01020304,
  yourDiscriminator: 0x05060708,
  desiredMinTxMs: 300,
  requiredMinRxMs: 200,
};

describe("a BFD packet", () => {
  it("has the layout of RFC 5880 §4.1", () => {
    const bytes = encodeBfd(PACKET);
    expect(Buffer.from(bytes).toString("hex")).toBe("20e0031801020304050607080004" + "93e000030d4000000000");
    expect(parseBfd(bytes)).toEqual(PACKET);
  });

  it.each<[string, (bytes: Uint8Array) => void]>([
    ["of another version", (bytes) => (bytes[0] = 0x40)],
    ["that detects nothing", (bytes) => (bytes[2] = 0)],
    ["that says it is longer than it is", (bytes) => (bytes[3] = 25)],
    ["of no session", (bytes) => bytes.fill(0, 4, 8)],
    ["that is up with nobody", (bytes) => bytes.fill(0, 8, 12)],
    ["with authentication, which was not agreed on", (bytes) => (bytes[1]! |= 4)],
    ["to many", (bytes) => (bytes[1]! |= 1)],
  ])("%s is refused", (_what, damage) => {
    const bytes = encodeBfd(PACKET);
    damage(bytes);
    expect(parseBfd(bytes)).toBeNull();
  });

  it("may be damaged in any way without an exception", () => {
    const random = createRandom(testSeed("damaged BFD"));
    for (let round = 0; round < 5_000; round++) {
      const bytes = encodeBfd(PACKET).slice(0, random.nextUint32() % 25);
      if (bytes.length > 0) bytes[random.nextUint32() % bytes.length] = random.nextUint32();
      parseBfd(bytes);
    }
  });
});

/** Two ends of a cable with a delay of 1 ms, which can be cut. */
class Cable {
  nowMs = 0;
  isCut = false;
  readonly #underWay: { readonly atMs: number; readonly to: BfdSession; readonly bytes: Uint8Array }[] = [];
  readonly mux: BfdSession = this.#end(1, () => this.router);
  readonly router: BfdSession = this.#end(2, () => this.mux);

  #end(discriminator: number, peer: () => BfdSession): BfdSession {
    const send = (bytes: Uint8Array): void => {
      if (!this.isCut) this.#underWay.push({ atMs: this.nowMs + 1, to: peer(), bytes });
    };
    return new BfdSession({ intervalMs: 300, multiplier: 3, discriminator, random: () => 0, send });
  }

  advance(ms: number, awake: readonly BfdSession[] = [this.mux, this.router]): void {
    for (const end = this.nowMs + ms; this.nowMs < end; this.nowMs++) {
      while ((this.#underWay[0]?.atMs ?? Infinity) <= this.nowMs) {
        const { to, bytes } = this.#underWay.shift()!;
        if (awake.includes(to)) to.receive(bytes, this.nowMs);
      }
      for (const session of awake) if (session.wakeAtMs <= this.nowMs) session.tick(this.nowMs);
    }
  }

  get states(): string {
    return `${this.mux.state} ${this.router.state}`;
  }
}

describe("a BFD session", () => {
  const established = (): Cable => {
    const cable = new Cable();
    cable.advance(2_000);
    expect(cable.states).toBe("up up");
    return cable;
  };

  it("comes up by three messages, and stays up", () => {
    const cable = established();
    for (let second = 0; second < 60; second++) {
      cable.advance(1_000);
      expect(cable.states).toBe("up up");
    }
  });

  it("goes down after three intervals of silence, and comes up again", () => {
    const cable = established();
    cable.isCut = true;
    cable.advance(600);
    expect(cable.states).toBe("up up");
    cable.advance(400);
    expect(cable.states).toBe("down down");
    cable.isCut = false;
    cable.advance(2_500);
    expect(cable.states).toBe("up up");
  });

  it("goes down at both ends at once, and stays there, while this process cannot forward", () => {
    const cable = established();
    cable.mux.suspend(cable.nowMs);
    cable.advance(5);
    expect(cable.states).toBe("down down");
    cable.advance(5_000);
    expect(cable.states).toBe("down down");
    cable.mux.resume();
    cable.advance(2_500);
    expect(cable.states).toBe("up up");
  });

  it("goes down at a router that has missed the packet which says so", () => {
    const cable = established();
    cable.isCut = true;
    cable.mux.suspend(cable.nowMs);
    cable.isCut = false;
    cable.advance(1_000);
    expect(cable.states).toBe("down down");
  });

  it("detects a router that has stopped, though packets could still reach it", () => {
    const cable = established();
    cable.advance(1_000, [cable.mux]);
    expect(cable.mux.state).toBe("down");
  });

  it("sends no periodic packets while the router wants none, and still answers its polls", () => {
    const sent: (BfdPacket | null)[] = [];
    const session = new BfdSession({
      intervalMs: 300,
      multiplier: 3,
      discriminator: 1,
      random: () => 0,
      send: (bytes) => void sent.push(parseBfd(bytes)),
    });
    const says = (change: Partial<BfdPacket>, nowMs: number): void =>
      session.receive(encodeBfd({ ...PACKET, yourDiscriminator: 1, isPoll: false, ...change }), nowMs);
    says({ state: "down" }, 0);
    says({ state: "up", requiredMinRxMs: 0 }, 1);
    session.tick(1);
    sent.length = 0;
    for (let nowMs = 2; nowMs < 5_000; nowMs += 500) {
      says({ requiredMinRxMs: 0 }, nowMs);
      session.tick(nowMs);
    }
    expect([session.state, sent]).toEqual(["up", []]);
    says({ requiredMinRxMs: 0, isPoll: true }, 5_000);
    expect(sent).toMatchObject([{ isFinal: true }]);
    says({ requiredMinRxMs: 200 }, 5_001);
    session.tick(5_001);
    expect(sent).toHaveLength(2);
  });

  it("ends on request without a failure at the router, which gets admin-down", () => {
    const cable = established();
    cable.mux.stop();
    cable.advance(5);
    expect(cable.states).toBe("admin-down down");
    expect([cable.router.isEndedByRouter, cable.mux.isEndedByRouter]).toEqual([true, false]);
    expect(cable.mux.wakeAtMs).toBe(Infinity);
  });
});

/** A session with timers of 50 ms, whose router is the test. */
function scripted(intervalMs = 50) {
  const sent: (BfdPacket & { readonly atMs: number })[] = [];
  let nowMs = 0;
  const session = new BfdSession({
    intervalMs,
    multiplier: 3,
    discriminator: 1,
    random: () => 0.999,
    send: (bytes) => void sent.push({ ...parseBfd(bytes)!, atMs: nowMs }),
  });
  const slow = { yourDiscriminator: 1, isPoll: false, desiredMinTxMs: 1_000, requiredMinRxMs: 1_000 };
  return {
    session,
    sent,
    hears: (bytes: Uint8Array) => session.receive(bytes, nowMs),
    says: (change: Partial<BfdPacket>) => session.receive(encodeBfd({ ...PACKET, ...slow, ...change }), nowMs),
    advance(ms: number) {
      for (const end = nowMs + ms; nowMs < end;) if (session.wakeAtMs <= ++nowMs) session.tick(nowMs);
    },
  };
}

describe("the timers of a BFD session (RFC 5880 §6.8)", () => {
  it.each([50, 100, 200, 300])("go down to %i ms as soon as the router asks for that", (intervalMs) => {
    const { sent, says, advance } = scripted(intervalMs);
    says({ state: "init" });
    advance(5);
    says({ isPoll: true, requiredMinRxMs: intervalMs });
    advance(1_000);
    const periodic = sent.filter(({ isFinal }) => !isFinal).map(({ atMs }) => atMs);
    const pauses = periodic.slice(1).map((atMs, index) => atMs - periodic[index]!);
    expect(new Set(pauses)).toEqual(new Set([intervalMs * 0.9]));
  });

  it("go up as soon as the router asks for that", () => {
    const { sent, says, advance } = scripted();
    says({ state: "init", requiredMinRxMs: 50 });
    says({ requiredMinRxMs: 2_000 });
    advance(2_000);
    expect(sent.map(({ atMs }) => atMs)).toEqual([0, 1_800]);
  });

  it("are announced by a poll until its final, and no packet has both bits", () => {
    const { sent, says, advance } = scripted();
    says({ state: "init", requiredMinRxMs: 50, isPoll: true });
    advance(50);
    says({ requiredMinRxMs: 50, isFinal: true });
    advance(50);
    expect(sent.map(({ isPoll, isFinal }) => `${isPoll ? "P" : ""}${isFinal ? "F" : ""}`)).toEqual(["F", "P", "P", ""]);
  });

  it("detect silence after the router's multiplier and the slower interval", () => {
    const { session, sent, says, advance } = scripted();
    says({ state: "init", desiredMinTxMs: 3.3, detectMultiplier: 4 });
    advance(199);
    expect(session.state).toBe("up");
    advance(1);
    expect(sent.at(-1)).toMatchObject({ state: "down", diagnostic: 1, yourDiscriminator: 0, desiredMinTxMs: 1_000 });
  });

  it("stop for a router in demand mode, once the poll has ended", () => {
    const { sent, says, advance } = scripted();
    says({ state: "init", requiredMinRxMs: 50 });
    says({ requiredMinRxMs: 50, isDemand: true });
    advance(50);
    says({ requiredMinRxMs: 50, isDemand: true, isFinal: true });
    advance(500);
    expect(sent).toHaveLength(2);
  });
});

describe("a BFD session with a strange router", () => {
  it("says why it is not up", () => {
    const { session, says, hears } = scripted();
    expect(session.obstacle).toBe("silent");
    const signed = Uint8Array.of(...encodeBfd({ ...PACKET, state: "down" }), 1, 4, 1, 120);
    signed[1]! |= 4;
    signed[3] = signed.length;
    hears(signed);
    expect(session.obstacle).toBe("authentication");
    says({ state: "down" });
    expect(session.obstacle).toBe("unheard");
    says({ state: "admin-down" });
    expect(session.obstacle).toBe("switched-off");
  });

  it("sends few and valid packets whatever arrives, and comes up afterwards", () => {
    const random = createRandom(testSeed("strange BFD"));
    const pick = <One>(...all: readonly One[]): One => all[random.below(all.length)]!;
    const interval = (): number => pick(0, 0.001, 3.3, 50, 1_000, 4_294_967);
    const { session, sent, says, hears, advance } = scripted();
    for (let ms = 0; ms < 5_000; ms++) {
      const bytes = encodeBfd({
        state: pick("admin-down", "down", "init", "up"),
        diagnostic: random.below(32),
        isPoll: pick(true, false),
        isFinal: pick(true, false),
        isDemand: pick(true, false),
        myDiscriminator: pick(1, 2, 2 ** 32 - 1),
        yourDiscriminator: pick(0, 1, 1, 9),
        detectMultiplier: pick(1, 3, 255),
        desiredMinTxMs: interval(),
        requiredMinRxMs: interval(),
      });
      if (random.below(4) === 0) bytes[random.below(bytes.length)] = random.below(256);
      hears(pick(bytes, bytes, Uint8Array.of(...bytes, 0, 0), bytes.subarray(0, random.below(24))));
      advance(1);
    }
    expect(sent.length).toBeLessThan(5 * 100);
    expect(sent.filter((one) => one.myDiscriminator !== 1 || (one.isPoll && one.isFinal))).toEqual([]);
    says({ state: "down" });
    says({ state: "init" });
    expect(session.state).toBe("up");
  });
});
