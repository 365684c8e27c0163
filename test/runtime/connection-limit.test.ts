/** Which connection is closed when a process has as many as it may. */
import { EventEmitter } from "node:events";
import { expect, test } from "vitest";
import { createRandom } from "../../lib/core/random.js";
import { ConnectionLimit } from "../../lib/runtime/node/connection-limit.js";
import { testSeed } from "../kit/virtual-world.js";

/** Room for 4 unauthenticated clients and 16 callers. */
const FILES = 32;
let lastPort = 0;

class FakeSocket extends EventEmitter {
  readonly remoteAddress: string;
  readonly remotePort = ++lastPort;
  isOpen = true;

  constructor(address: string) {
    super();
    this.remoteAddress = address;
  }

  destroy(): never {
    this.isOpen = false;
    this.emit("close");
    return this as never;
  }
}

function connect(limit: ConnectionLimit, address: string, calls: number | null = null): FakeSocket {
  const socket = new FakeSocket(address);
  limit.admit(socket);
  if (calls !== null) limit.promote(socket)!.callCount = calls;
  return socket;
}
const times = <Item>(count: number, make: (at: number) => Item): Item[] =>
  Array.from({ length: count }, (_, at) => make(at));
const openOf = (sockets: readonly FakeSocket[]): number => sockets.filter(({ isOpen }) => isOpen).length;

test("a program that leaks connections loses only its own", () => {
  const limit = new ConnectionLimit(FILES);
  const hosts = times(5, (at) => connect(limit, `10.0.0.${at}`, 0));
  const leaked = times(100, () => connect(limit, "10.9.9.9", 1));
  hosts.push(connect(limit, "10.0.0.9", 0));
  expect([openOf(hosts), openOf(leaked)]).toEqual([6, 10]);
  expect(limit.closed).toEqual({ unauthenticated: 0, callers: 90 });
});

test("unauthenticated clients with many addresses do not take the place of callers", () => {
  const limit = new ConnectionLimit(FILES);
  const callers = times(16, () => connect(limit, "10.0.0.1", 0));
  const unauthenticated = times(100, (at) => connect(limit, `2001:db8::${at}`));
  expect([openOf(callers), openOf(unauthenticated), unauthenticated.at(-1)?.isOpen]).toEqual([16, 4, true]);
});

test("connections without calls go before those with calls, and an old stream stays", () => {
  const limit = new ConnectionLimit(FILES);
  const stream = connect(limit, "127.0.0.1", 1);
  const idle = times(15, () => connect(limit, "127.0.0.1", 0));
  const busy = times(15, () => connect(limit, "127.0.0.1", 1));
  expect([openOf(idle), openOf(busy)]).toEqual([0, 15]);
  times(50, () => connect(limit, "127.0.0.1", 1));
  expect(stream.isOpen).toBe(true);
});

test("any order of arrivals and ends leaves files free, and closed connections free their place", () => {
  const random = createRandom(testSeed("connection-limit"));
  const limit = new ConnectionLimit(FILES);
  const all: FakeSocket[] = [];
  for (let step = 0; step < 2_000; step++) {
    all.push(connect(limit, `10.0.0.${random.below(30)}`, random.below(2) === 0 ? null : random.below(2)));
    all.at(-1 - random.below(60))?.destroy();
    expect(openOf(all)).toBeLessThanOrEqual(20);
  }
  for (const socket of all) socket.destroy();
  expect(openOf(times(16, () => connect(limit, "10.0.0.1", 0)))).toBe(16);
});

test("a process with many files and little memory keeps only the connections that fit", () => {
  const limit = new ConnectionLimit(1_000_000, 8_000_000);
  const callers = times(100, (at) => connect(limit, `10.0.0.${at}`, 1));
  const unauthenticated = times(100, (at) => connect(limit, `10.0.1.${at}`));
  expect([openOf(callers), openOf(unauthenticated)]).toEqual([40, 10]);
});
