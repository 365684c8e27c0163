// A backend with eight ports connects to one server again and again.
import { describe, expect, it } from "vitest";
import type { DipId, IpAddress, VipId } from "../../../../lib/core/brands.js";
import { createRandom } from "../../../../lib/core/random.js";
import type { HostItem } from "../../../../lib/dataplane/host-items.js";
import { read, SEED, tcp, udp } from "../../../packet/packet-kit.js";
import { AgentBench, DIP, dipItem, HOST, rangeItem, SMALL_LAYOUT, upsert, VIP } from "../agent-kit.js";

const SERVER = "192.0.2.99:443";
const RESOLVER = "192.0.2.53:53";
const RANGE = 1_290;

const withRanges = (count: number, flows = 256): AgentBench => {
  const ranges = Array.from({ length: count }, (_, at) => [rangeItem(RANGE + at), rangeItem(RANGE + at, 1, 17)]);
  return new AgentBench([...HOST, ...ranges.flat()], { layout: { ...SMALL_LAYOUT, flows } });
};

/** VIP port with which the packet left; 0: it did not leave. */
function send(bench: AgentBench, packet: Uint8Array): number {
  const [sent] = bench.fromBackend(packet).toWire;
  return sent === undefined ? 0 : Number(read(sent).flow.split(" ")[0]!.split(":")[1]);
}

interface Connection {
  readonly port: number;
  readonly sequence: number;
  readonly timestamp?: number;
  readonly server?: string;
}
type Ending = "server first" | "backend first" | "server's reset" | "backend's reset" | "refused" | "none";

/** Makes one connection, and returns its VIP port; 0: it got none. */
function connect(
  bench: AgentBench,
  { port, sequence, timestamp, server = SERVER }: Connection,
  ending: Ending,
): number {
  const stamp = timestamp === undefined ? {} : { timestamp };
  const own = (flags: string, sent: number, acknowledgement: number): number =>
    send(bench, tcp(`${DIP}:${port}`, server, flags, { sequence: (sequence + sent) >>> 0, acknowledgement, ...stamp }));
  const vipPort = own("S", 0, 0);
  if (vipPort === 0) return 0;
  const answer = (flags: string, at: number, got: number): void => {
    const numbers = { sequence: at, acknowledgement: (sequence + got) >>> 0 };
    expect(bench.fromMux(tcp(server, `${VIP}:${vipPort}`, flags, numbers)).toBackend).toHaveLength(1);
  };
  if (ending === "refused") {
    answer("RA", 0, 1);
    return vipPort;
  }
  answer("SA", 100, 1);
  own("A", 1, 101);
  if (ending === "server's reset") answer("R", 101, 1);
  else if (ending === "backend's reset") own("R", 1, 101);
  else if (ending === "server first") {
    answer("FA", 101, 1);
    own("FA", 1, 102);
    answer("A", 102, 2);
  } else if (ending === "backend first") {
    own("FA", 1, 101);
    answer("FA", 101, 2);
    own("A", 2, 102);
  }
  return vipPort;
}

/** All eight ports have had a connection with sequence number 5,000 and timestamp 700. */
function used(ending: Ending): AgentBench {
  const bench = withRanges(1);
  // A refused connection leaves its port to any other, so that fewer than eight may be taken.
  for (let port = 4_000; port < 4_008; port++) connect(bench, { port, sequence: 5_000, timestamp: 700 }, ending);
  return bench;
}

const recall = (protocol: 6 | 17, range: number) =>
  upsert({ kind: "recall", dipId: 1 as DipId, vipId: 1 as VipId, vip: VIP as IpAddress, protocol, ranges: [range] });

describe("a SYN from another port of the backend", () => {
  it.each<[Ending, number, number | undefined, boolean]>([
    ["server first", 5_003, 700, true],
    ["server first", 5_003, undefined, true],
    ["server first", 5_002, 701, false],
    ["server first", 5_003, 699, false],
    ["server first", 5_003 + 2 ** 31, 701, false],
    ["backend first", 5_003, 700, true],
    ["backend first", 4_000, 701, false],
    ["server's reset", 5_003, 700, true],
    ["server's reset", 4_000, 701, false],
    ["refused", 4_000, 600, true],
    ["backend's reset", 5_003, 701, false],
    ["none", 5_003, 701, false],
  ])("after the ending '%s', with sequence %d and timestamp %s, gets a port: %s", (ending, sequence, stamp, gets) => {
    const numbers = { sequence, ...(stamp === undefined ? {} : { timestamp: stamp }) };
    expect(connect(used(ending), { port: 5_000, ...numbers }, "none") > 0).toBe(gets);
  });

  it("follows a reset of the backend after a second", () => {
    const bench = used("backend's reset");
    bench.elapse(1_000);
    expect(connect(bench, { port: 5_000, sequence: 5_003 }, "none")).toBeGreaterThan(0);
  });

  it.each<Ending>(["server first", "backend first", "server's reset"])(
    "with random numbers always finds one of 128 ports, and is newer than the last one there: %s",
    (ending) => {
      const bench = withRanges(16);
      const random = createRandom(SEED);
      const last = new Map<number, number>();
      for (let port = 2_000; port < 3_000; port++) {
        const sequence = random.below(2 ** 31) * 2;
        const vipPort = connect(bench, { port, sequence, timestamp: 1 + random.below(2 ** 31) * 2 }, ending);
        expect(vipPort, `seed ${SEED}`).toBeGreaterThan(0);
        expect((sequence - (last.get(vipPort) ?? sequence - 1)) | 0, `seed ${SEED}`).toBeGreaterThan(0);
        last.set(vipPort, sequence);
      }
    },
  );
});

describe("a SYN from the same port of the backend", () => {
  it.each<Ending>(["server first", "backend first", "server's reset", "backend's reset"])(
    "keeps its VIP port after the ending '%s', unless the range is recalled",
    (ending) => {
      const bench = withRanges(2);
      const again = (timestamp: number): number => connect(bench, { port: 4_000, sequence: 9, timestamp }, ending);
      const first = again(700);
      expect(again(701)).toBe(first);
      bench.change(recall(6, first >> 3));
      expect(again(702) >> 3).toBe(first >> 3 === RANGE ? RANGE + 1 : RANGE);
    },
  );
});

describe("a DNS query", () => {
  const query = (bench: AgentBench, port: number): number => send(bench, udp(`${DIP}:${port}`, RESOLVER));
  const answer = (bench: AgentBench, vipPort: number): readonly string[] =>
    bench.fromMux(udp(RESOLVER, `${VIP}:${vipPort}`)).toBackend.map((packet) => read(packet).flow);

  it("takes the port of an answered one at once, and not that of one that waits for an answer", () => {
    const bench = withRanges(1);
    const waiting = Array.from({ length: 7 }, (_, at) => query(bench, 4_000 + at));
    for (let port = 5_000; port < 5_100; port++)
      expect(answer(bench, query(bench, port))).toEqual([`${RESOLVER} > ${DIP}:${port}`]);
    expect(waiting.flatMap((port) => answer(bench, port))).toEqual(
      waiting.map((_, at) => `${RESOLVER} > ${DIP}:${4_000 + at}`),
    );
  });

  it("from the same port keeps its VIP port, unless the range is recalled", () => {
    const bench = withRanges(2);
    const first = query(bench, 4_000);
    answer(bench, first);
    expect(query(bench, 4_000)).toBe(first);
    answer(bench, first);
    bench.change(recall(17, first >> 3));
    expect(answer(bench, query(bench, 4_000))).toEqual([`${RESOLVER} > ${DIP}:4000`]);
    expect(query(bench, 4_000) >> 3).not.toBe(first >> 3);
  });
});

it("closed connections to many servers do not fill the table", () => {
  const bench = withRanges(1, 64);
  for (let at = 0; at < 200; at++) {
    const server = `192.0.2.${at}:443`;
    expect(connect(bench, { port: 4_000, sequence: 9, server }, "server first")).toBeGreaterThan(0);
    bench.elapse(20);
  }
});

it("a SYN that a remote in TIME-WAIT has answered with an old ACK is repeated from another VIP port", () => {
  const bench = withRanges(1);
  const syn = tcp(`${DIP}:4000`, SERVER, "S", { sequence: 9 });
  const first = send(bench, syn);
  bench.fromMux(tcp(SERVER, `${VIP}:${first}`, "A", { sequence: 777, acknowledgement: 5_555 }));
  expect(send(bench, tcp(`${DIP}:4000`, SERVER, "R", { sequence: 5_555 }))).toBe(first);
  bench.elapse(500);
  expect([0, first]).not.toContain(send(bench, syn));
});

const guarded = upsert({ ...dipItem(1), groups: ["default/g"] } as HostItem);
const group = (action: "allow" | "deny") =>
  upsert({
    kind: "group",
    group: "default/g",
    rules: [{ direction: "out", protocol: "all", ports: [], peer: "0.0.0.0/0", action, priority: 1 }],
  });

it.each<Ending>(["backend's reset", "backend first", "none"])(
  "a security group denies a SYN with the ports of a connection that it allowed, and whose end was: %s",
  (ending) => {
    const bench = withRanges(1);
    bench.change(group("allow"), guarded);
    expect(connect(bench, { port: 4_000, sequence: 9 }, ending)).not.toBe(0);
    bench.change(group("deny"));
    expect(send(bench, tcp(`${DIP}:4000`, SERVER, "S", { sequence: 99 }))).toBe(0);
    expect(bench.drops()).toEqual({ security_group: 1 });
  },
);

it("a security group denies a SYN with the ports of a connection inside the site that the backend has reset", () => {
  const bench = new AgentBench([...HOST, { kind: "internal", prefix: "192.0.2.0/24" }]);
  bench.change(group("allow"), guarded);
  expect(send(bench, tcp(`${DIP}:4000`, SERVER, "S", { sequence: 9 }))).toBe(4_000);
  send(bench, tcp(`${DIP}:4000`, SERVER, "R", { sequence: 10 }));
  bench.change(group("deny"));
  expect(send(bench, tcp(`${DIP}:4000`, SERVER, "S", { sequence: 99 }))).toBe(0);
});
