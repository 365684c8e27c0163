/** One BGP session on virtual time. The test sends the router's messages. */
import { describe, expect, it } from "vitest";
import type { IpAddress } from "../../../lib/core/brands.js";
import { createRandom } from "../../../lib/core/random.js";
import { MessageReader } from "../../../mux/routing/bgp/message-reader.js";
import { describeFault, encodeNotification, parseNotification } from "../../../mux/routing/bgp/notification.js";
import { encodeOpen, type Speaker } from "../../../mux/routing/bgp/open.js";
import { BgpSession, sendHoldMs, type BgpSessionOptions } from "../../../mux/routing/bgp/session.js";
import { fault, KEEPALIVE, message, NOTIFICATION, ROUTE_REFRESH, UPDATE } from "../../../mux/routing/bgp/wire.js";
import { testSeed } from "../../kit/virtual-world.js";

const ip = (text: string): IpAddress => text as IpAddress;
const VIP = ip("203.0.113.10");
const VIP6 = ip("2001:db8::10");
const ROUTER: Speaker = {
  asn: 64_512,
  routerId: ip("10.0.0.254"),
  holdTimeSeconds: 90,
  families: new Set(["ipv4", "ipv6"] as const),
};
const NAMES = ["", "OPEN", "UPDATE", "NOTIFICATION", "KEEPALIVE"];

class Scene {
  nowMs = 0;
  /** Actions of the MUX since the last call: "connect", "close", and the messages that it sent. */
  #done: string[] = [];
  readonly #reader = { current: new MessageReader() };
  readonly session: BgpSession;

  constructor(options: Partial<BgpSessionOptions> = {}) {
    this.session = new BgpSession(
      {
        asn: 64_513,
        routerId: ip("10.0.0.1"),
        router: ip("10.0.0.254"),
        routerAsn: 64_512,
        hasPassword: false,
        holdTimeSeconds: 9,
        nextHops: { ipv4: ip("10.0.0.1"), ipv6: ip("fd00::1") },
        communities: [],
        localPreference: 100,
        random: () => 0,
        ...options,
      },
      {
        connect: () => {
          this.#reader.current = new MessageReader();
          this.#done.push("connect");
        },
        send: (bytes) => {
          for (const { type, body } of this.#reader.current.push(bytes).messages)
            this.#done.push(type === NOTIFICATION ? describeFault(parseNotification(body)) : NAMES[type]!);
        },
        close: () => void this.#done.push("close"),
      },
    );
  }

  get done(): readonly string[] {
    const done = this.#done;
    this.#done = [];
    return done;
  }

  /** Lets virtual time pass, and runs every deadline of the session. */
  advance(ms: number): void {
    const end = this.nowMs + ms;
    while (this.session.wakeAtMs <= end) {
      this.nowMs = Math.max(this.nowMs, this.session.wakeAtMs);
      this.session.tick(this.nowMs);
    }
    this.nowMs = end;
  }

  says(...bytes: readonly Uint8Array[]): void {
    for (const each of bytes) this.session.received(each, this.nowMs);
  }

  establish(router: Speaker = ROUTER): void {
    this.advance(0);
    this.session.connected(this.nowMs);
    this.says(encodeOpen(router), message(KEEPALIVE));
  }
}

describe("a BGP session", () => {
  it("comes up and only then sends the routes, each change once", () => {
    const scene = new Scene();
    scene.session.announce({ vips: [VIP], isDraining: false });
    scene.advance(0);
    expect(scene.done).toEqual(["connect"]);
    scene.session.connected(0);
    scene.says(encodeOpen(ROUTER));
    expect(scene.done).toEqual(["OPEN", "KEEPALIVE"]);
    scene.says(message(KEEPALIVE));
    expect([scene.session.state, scene.done]).toEqual(["established", ["UPDATE"]]);
    scene.session.announce({ vips: [VIP], isDraining: false });
    expect(scene.done).toEqual([]);
    scene.session.announce({ vips: [VIP, VIP6], isDraining: false });
    scene.session.announce({ vips: [VIP6], isDraining: false });
    expect(scene.done).toEqual(["UPDATE", "UPDATE"]);
    expect([...scene.session.sentRoutes]).toEqual([VIP6]);
  });

  it("says that the routes are complete once the MUX knows them, and again in each session", () => {
    const scene = new Scene({ staleTimeSeconds: 600 });
    scene.session.announce({ vips: [], isDraining: false, isPartial: true });
    scene.establish();
    expect(scene.done).toEqual(["connect", "OPEN", "KEEPALIVE"]);
    scene.session.announce({ vips: [VIP], isDraining: false });
    expect(scene.done).toEqual(["UPDATE", "UPDATE", "UPDATE"]); // the route, and the end of each family
    scene.session.announce({ vips: [], isDraining: false });
    expect(scene.done).toEqual(["UPDATE"]);
    scene.session.disconnected(null, scene.nowMs);
    scene.advance(scene.session.wakeAtMs);
    scene.establish();
    expect(scene.done).toEqual(["close", "connect", "OPEN", "KEEPALIVE", "UPDATE", "UPDATE"]);
  });

  it.each([
    ["has spoken", "established"],
    ["is silent", "idle"],
  ])("does not count its own stall against a router that %s", (router, state) => {
    const scene = new Scene();
    scene.establish();
    scene.nowMs = 20_000;
    scene.session.tick(scene.nowMs);
    expect(scene.session.state).toBe("established");
    if (router === "has spoken") scene.says(message(KEEPALIVE));
    scene.advance(3_000);
    expect(scene.session.state).toBe(state);
  });

  it("uses the lower hold time: three messages within it, and the end when the router is silent for it", () => {
    const scene = new Scene();
    scene.establish({ ...ROUTER, holdTimeSeconds: 6 });
    expect(scene.done).toHaveLength(3);
    scene.advance(4_100);
    expect(scene.done).toEqual(["KEEPALIVE", "KEEPALIVE"]);
    scene.says(message(UPDATE, [0, 0, 0, 0])); // any message proves that the router is alive
    scene.advance(5_900);
    expect(scene.session.state).toBe("established");
    scene.advance(200);
    expect(scene.done.slice(-2)).toEqual(["hold time expired (4/0)", "close"]);
    expect(scene.session.problem).toBe("the router was silent for the hold time of 6 s");
    expect(scene.session.sentRoutes.size).toBe(0);
  });

  it("continues forever when the router uses no hold time", () => {
    const scene = new Scene();
    scene.establish({ ...ROUTER, holdTimeSeconds: 0 });
    expect(scene.session.wakeAtMs).toBe(Infinity);
  });

  it("waits longer after each failure, up to 15 s, and starts again after a session that lasted", () => {
    const scene = new Scene();
    const waits: number[] = [];
    for (let attempt = 0; attempt < 6; attempt++) {
      scene.advance(Math.max(0, scene.session.wakeAtMs - scene.nowMs));
      scene.session.disconnected("ECONNREFUSED", scene.nowMs);
      waits.push(scene.session.wakeAtMs - scene.nowMs);
    }
    expect(waits).toEqual([750, 1_500, 3_000, 6_000, 11_250, 11_250]);
    scene.advance(11_250);
    scene.session.connected(scene.nowMs);
    scene.says(encodeOpen({ ...ROUTER, holdTimeSeconds: 0 }), message(KEEPALIVE));
    scene.advance(30_000);
    scene.session.disconnected(null, scene.nowMs);
    expect(scene.session.wakeAtMs - scene.nowMs).toBe(750);
  });

  it("requests graceful shutdown before routes are withdrawn, and cancels it", () => {
    const scene = new Scene();
    scene.establish();
    scene.session.announce({ vips: [VIP], isDraining: false });
    expect(scene.done).toHaveLength(4);
    scene.session.announce({ vips: [VIP], isDraining: true });
    scene.session.announce({ vips: [VIP], isDraining: true });
    expect(scene.done).toEqual(["UPDATE"]);
    scene.session.announce({ vips: [VIP], isDraining: false });
    expect(scene.done).toEqual(["UPDATE"]);
  });

  it("sends a family again when the router requests it", () => {
    const scene = new Scene();
    scene.session.announce({ vips: [VIP, VIP6], isDraining: false });
    scene.establish();
    expect(scene.done.filter((what) => what === "UPDATE")).toHaveLength(2);
    scene.says(message(ROUTE_REFRESH, [0, 2, 0, 1]));
    expect(scene.done).toEqual(["UPDATE"]);
  });

  it("leaves out VIPs of a family that the router does not support", () => {
    const scene = new Scene();
    scene.session.announce({ vips: [VIP, VIP6], isDraining: false });
    scene.establish({ ...ROUTER, families: new Set(["ipv4"] as const) });
    expect([[...scene.session.sentRoutes], scene.session.leftOut]).toEqual([[VIP], [VIP6]]);
    expect(scene.session.gap).toBe("activate IPv6 unicast for this MUX on router 10.0.0.254");
  });

  it("ends permanently with an administrative shutdown", () => {
    const scene = new Scene();
    scene.establish();
    expect(scene.done).toHaveLength(3);
    scene.session.stop("MUX mux-1 stops");
    scene.session.stop("MUX mux-1 stops");
    expect(scene.done).toEqual(['administrative shutdown (6/2): "MUX mux-1 stops"', "close"]);
    expect(scene.session.wakeAtMs).toBe(Infinity);
  });

  it("ends when BFD has lost the router", () => {
    const scene = new Scene();
    scene.establish();
    expect(scene.done).toHaveLength(3);
    scene.session.bfdDown(scene.nowMs);
    expect(scene.done).toEqual(["BFD reports the path as down (6/10)", "close"]);
  });
});

it.each([
  [9, 480_000],
  [300, 600_000],
])("a hold time of %i s gives a send hold time of %i ms (RFC 9687)", (holdTimeSeconds, expected) => {
  expect(sendHoldMs(holdTimeSeconds)).toBe(expected);
});

it("a session whose router reads no messages ends with that reason", () => {
  const scene = new Scene();
  scene.establish();
  scene.session.disconnected("write ETIMEDOUT", scene.nowMs);
  expect(scene.session.problem).toBe("the router read no messages for the send hold time");
});

describe("a session that does not come up says how to fix it", () => {
  const problemAfter = (act: (scene: Scene) => void, options: Partial<BgpSessionOptions> = {}): string => {
    const scene = new Scene(options);
    scene.advance(0);
    act(scene);
    expect(scene.session.state).toBe("idle");
    return scene.session.problem ?? "";
  };
  const refuses = (code: number, subcode: number) => (scene: Scene) => {
    scene.session.connected(scene.nowMs);
    scene.says(encodeNotification(fault(code, subcode)));
  };

  it.each<[string, (scene: Scene) => void, RegExp, Partial<BgpSessionOptions>?]>([
    ["a silent router", (scene) => scene.advance(5_000), /no answer.*reachable at port 179.*password if it asks/],
    ["a wrong password", (scene) => scene.advance(5_000), /same TCP MD5 password/, { hasPassword: true }],
    ["no BGP there", (scene) => scene.session.disconnected("ECONNREFUSED", 0), /ECONNREFUSED.*BGP runs on 10.0.0.254/],
    ["a router of another AS", (scene) => scene.establish({ ...ROUTER, asn: 65_000 }), /is of AS 65000, not 64512/],
    ["a router that expects another AS", refuses(2, 2), /wrong AS number \(2\/2\).*says AS 64513.*routes.asn/],
    ["a router id that is taken", refuses(2, 3), /wrong router id.*10.0.0.1 belongs to another/],
    ["a router that does not know this MUX", refuses(6, 5), /rejected.*configure this MUX as a neighbour of AS 64513/],
    ["two MUXes of one address", refuses(6, 7), /two MUXes have the address 10.0.0.1/],
    [
      "the router's own id, in one AS",
      (scene) => scene.establish({ ...ROUTER, asn: 64_513, routerId: ip("10.0.0.1") }),
      /has this MUX's router id/,
      { routerAsn: 64_513 },
    ],
    [
      "something else than BGP",
      (scene) => {
        scene.session.connected(0);
        scene.says(new TextEncoder().encode("SSH-2.0-OpenSSH_9.2p1 Debian"));
      },
      /sends no valid BGP/,
    ],
    [
      "messages out of order",
      (scene) => {
        scene.session.connected(0);
        scene.says(message(KEEPALIVE));
      },
      /out of order/,
    ],
  ])("%s", (_what, act, expected, options) => {
    expect(problemAfter(act, options)).toMatch(expected);
  });
});

describe("a BGP session with a strange router", () => {
  const refresh = message(ROUTE_REFRESH, [0, 1, 0, 1]);

  it("serves a flood of requests for its routes once a second, and forgets none", () => {
    const scene = new Scene();
    scene.session.announce({ vips: [VIP], isDraining: false });
    scene.establish();
    expect(scene.done).toContain("UPDATE");
    for (let count = 0; count < 1_000; count++) scene.says(refresh);
    expect(scene.done).toEqual(["UPDATE"]);
    scene.advance(2_500);
    expect(scene.done).toEqual(["UPDATE"]);
  });

  it("does not wait for ever for the first KEEPALIVE of a router without a hold time", () => {
    const scene = new Scene();
    scene.advance(0);
    scene.session.connected(0);
    scene.says(encodeOpen({ ...ROUTER, holdTimeSeconds: 0 }));
    scene.advance(10_000);
    expect(scene.done.slice(-2)).toEqual(["hold time expired (4/0)", "close"]);
  });

  it("stays up through odd but legal messages, cut at any place", () => {
    const random = createRandom(testSeed("odd BGP"));
    const scene = new Scene();
    scene.establish();
    const legal = [
      message(KEEPALIVE),
      message(UPDATE, [0, 0, 0, 0]), // end of RIB
      message(UPDATE, [0x0f, 0xe9, ...Array<number>(4_073).fill(0), 0, 0]), // the longest message
      message(ROUTE_REFRESH, [0, 25, 0, 70]), // a family that was not agreed on
      refresh,
    ];
    const stream = Buffer.concat(Array.from({ length: 300 }, () => legal[random.below(legal.length)]!));
    for (let at = 0; at < stream.length;) scene.says(stream.subarray(at, (at += 1 + random.below(600))));
    expect(scene.session.state).toBe("established");
  });

  it("survives damaged messages in every state, and comes up again", () => {
    const random = createRandom(testSeed("damaged BGP sessions"));
    const valid = [
      encodeOpen({ ...ROUTER, hasExtendedNextHop: true }),
      message(KEEPALIVE),
      refresh,
      encodeNotification(fault(6, 2, [200, 27, 0xff, 10])),
    ];
    for (let round = 0; round < 500; round++) {
      const scene = new Scene();
      scene.session.announce({ vips: [VIP, VIP6], isDraining: false });
      scene.advance(0);
      scene.session.connected(0);
      for (const whole of valid) {
        const bytes = whole.slice();
        for (let hits = random.below(2) * random.below(4); hits > 0; hits--)
          bytes[16 + random.below(bytes.length - 16)] = random.below(256);
        scene.says(bytes);
        expect(scene.session.problem ?? "").not.toMatch(/\p{Cc}|undefined|NaN/u);
      }
      scene.session.disconnected(null, 0);
      scene.advance(1_000);
      scene.establish();
      expect(scene.session.sentRoutes.size).toBe(2);
    }
  });
});
