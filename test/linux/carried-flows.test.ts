/** Carried flows through crashes, full maps and time. */
import { afterEach, describe, expect, it } from "vitest";
import type { HostItem } from "../../lib/dataplane/host-items.js";
import { MUX, VIP } from "../agent/dataplane/agent-kit.js";
import { encapsulate, read, tcp } from "../packet/packet-kit.js";
import { ALL_FLOWS, CARRIED_BACKENDS, Carrier, CARRIER, closeCarriers, poolOf } from "./carrier-bench.js";
import { icmpError } from "./icmp-error.js";
import { sourcePortOf } from "./kernel-host.js";
import { isRoot, needsRoot } from "./namespace.js";
import { RETURNABLE_TTL, withOuterTtl } from "./outer-ttl.js";

const SERVICE = `${CARRIED_BACKENDS[0]}:8080`;
const DAY_MS = 86_400_000;

const sourceOf = (toBackend: Uint8Array): string => `${CARRIER}:${sourcePortOf(toBackend)}`;

/** Opens a connection. Returns the address and port that the backend sees. */
function open(carrier: Carrier, client: string): string {
  const source = sourceOf(carrier.fromClient(tcp(client, `${VIP}:80`, "S")));
  expect(carrier.toClient(tcp(SERVICE, source, "SA", { acknowledgement: 1 }))).toBe(`${VIP}:80 > ${client}`);
  carrier.fromClient(tcp(client, `${VIP}:80`, "A", { sequence: 1, acknowledgement: 1 }));
  return source;
}
const dataTo = (source: string): Uint8Array =>
  tcp(SERVICE, source, "PA", { sequence: 1, acknowledgement: 1, payload: new Uint8Array(9) });

describe.skipIf(!isRoot)(`a carrier (${needsRoot})`, () => {
  const CLIENT = "198.51.100.7:40000";
  afterEach(closeCarriers);

  it("keeps the connections that a crashed agent had not offloaded yet, also if their backend speaks first", () => {
    const former = new Carrier();
    const clients = [CLIENT, "198.51.100.7:40001", "198.51.100.7:40002"] as const;
    const sources = clients.map((client) => open(former, client));
    former.fromClient(tcp(clients[1], `${VIP}:80`, "FA", { sequence: 1, acknowledgement: 1 }));
    former.fromClient(tcp(clients[2], `${VIP}:80`, "R", { sequence: 1 }));
    former.elapse(20);
    const next = new Carrier({ former });
    for (let ticks = 0; ticks < 20; ticks++) next.elapse(250);
    expect(sources.map((source) => next.toClient(dataTo(source)))).toEqual([
      `${VIP}:80 > ${clients[0]}`,
      `${VIP}:80 > ${clients[1]}`,
      null,
    ]);
  });

  it.each([
    ["kernel", 2], // not the one without an answer
    ["pipeline", 3],
  ])("completes a handshake that a crashed agent's %s had begun, and lets the others time out", (beginner, kept) => {
    const former = new Carrier();
    if (beginner === "pipeline") former.bench.agent.watch([ALL_FLOWS]);
    const clients = [CLIENT, "198.51.100.7:40001", "198.51.100.7:40002"] as const;
    const sources = clients.map((client) => sourceOf(former.fromClient(tcp(client, `${VIP}:80`, "S"))));
    for (const source of sources.slice(0, 2)) former.toClient(tcp(SERVICE, source, "SA", { acknowledgement: 1 }));
    former.elapse(20);
    const next = new Carrier({ former });
    for (let ticks = 0; ticks < 8; ticks++) next.elapse(250);
    const states = () =>
      next.bench.agent.findFlows({ state: "open" }, 9, next.bench.nowMs).flows.map(({ state }) => state);
    expect(states()).toEqual(Array(kept).fill("half-open"));
    const acknowledgement = tcp(CLIENT, `${VIP}:80`, "A", { sequence: 1, acknowledgement: 1 });
    expect(sourceOf(next.fromClient(acknowledgement))).toBe(sources[0]);
    // The keys of the pipeline's flows have no sequence numbers, so only an answer shows that the ACK was right.
    if (beginner === "pipeline") next.toClient(dataTo(sources[0]!));
    for (let ticks = 0; ticks < 12; ticks++) next.elapse(10_000);
    expect(states()).toEqual(["established"]);
    expect(next.toClient(dataTo(sources[0]!))).toBe(`${VIP}:80 > ${CLIENT}`);
  });

  it("withholds the reset of a handshake from before a crash, if the client has chosen another carrier's answer", () => {
    const services = poolOf([1], CARRIER);
    const former = new Carrier({ services });
    const source = sourceOf(former.fromClient(tcp(CLIENT, `${VIP}:80`, "S")));
    former.toClient(tcp(SERVICE, source, "SA", { acknowledgement: 1 }));
    former.elapse(20);
    const next = new Carrier({ former, services });
    next.bench.agent.restarted();
    for (let ticks = 0; ticks < 8; ticks++) next.elapse(250);
    next.fromClient(tcp(CLIENT, `${VIP}:80`, "A", { sequence: 1, acknowledgement: 77_000_000 }));
    expect(next.toClient(tcp(SERVICE, source, "R", { sequence: 77_000_000 }))).toBeNull();
  });

  it.each([
    ["keeps its source after a refusal", "RA", { sequence: 0, acknowledgement: 1 }, true],
    ["gets another source after an answer from TIME-WAIT", "A", { sequence: 9, acknowledgement: 9_000 }, false],
  ])("a SYN that comes again %s", (_, flags, numbers, isSame) => {
    const carrier = new Carrier({ services: poolOf([1], CARRIER) });
    const syn = withOuterTtl(encapsulate(tcp(CLIENT, `${VIP}:80`, "S"), MUX, CARRIER), RETURNABLE_TTL);
    const first = sourceOf(carrier.fromMux(syn)!);
    carrier.fromBackend(tcp(SERVICE, first, flags, numbers));
    expect(sourceOf(carrier.fromMux(syn)!) === first).toBe(isSame);
  });

  const repeatUnanswered = (carrier: Carrier): void => {
    const request = tcp(CLIENT, `${VIP}:80`, "PA", { sequence: 1, acknowledgement: 1, payload: new Uint8Array(9) });
    for (let copies = 0; copies < 3; copies++) carrier.fromClient(request);
    for (const ms of [1_000, 1_000]) carrier.elapse(ms);
  };
  const close = (carrier: Carrier, source: string): void => {
    carrier.toClient(tcp(SERVICE, source, "R", { sequence: 1 }));
    carrier.elapse(20);
  };
  it.each([
    ["keeps a connection that lacks answers", repeatUnanswered, 1],
    ["keeps a connection that is captured", ({ bench }: Carrier) => bench.agent.watch([ALL_FLOWS]), 1],
    ["forgets a connection that has ended", close, 0],
  ])("%s, if its agent crashes while the file still calls it offloaded", (_, change, kept) => {
    const former = new Carrier();
    const source = open(former, CLIENT);
    former.saveFlows();
    change(former, source);
    const next = new Carrier({ former });
    next.elapse(20_000);
    expect(next.bench.agent.openConnections()).toBe(kept);
    expect(next.toClient(dataTo(source))).toBe(kept ? `${VIP}:80 > ${CLIENT}` : null);
  });

  it("opens a connection whose source its agent has chosen while the kernel's map of flows is full", () => {
    const carrier = new Carrier({ keys: 2 });
    open(carrier, CLIENT);
    for (const ms of [20, 300]) carrier.elapse(ms);
    // During a capture, all flows begin in the agent.
    carrier.bench.agent.watch([ALL_FLOWS]);
    const client = "198.51.100.7:40001";
    const source = open(carrier, client);
    carrier.elapse(20_000);
    expect(carrier.toClient(dataTo(source))).toBe(`${VIP}:80 > ${client}`);
  });

  it.each(["full", "closed"])("completes a flood's handshake with a limited member that has been %s", (was) => {
    const limited = (item: HostItem) => (item.kind === "owner" ? { ...item, maxConnections: 1 } : item);
    const carrier = new Carrier({ services: poolOf([1], CARRIER).map(limited) });
    const [other, syn] = ["198.51.100.8:40000", tcp(CLIENT, `${VIP}:80`, "S")];
    if (was === "full") open(carrier, other);
    const first = carrier.fromMux(withOuterTtl(encapsulate(syn, MUX, CARRIER), RETURNABLE_TTL))!;
    const refusal = tcp(SERVICE, sourceOf(first), "RA", { sequence: 0, acknowledgement: 1 });
    const returned = was === "full" ? first : carrier.fromBackend(refusal);
    expect(returned?.subarray(16, 20).join(".")).toBe(MUX);
    if (was === "full") carrier.fromClient(tcp(other, `${VIP}:80`, "R", { sequence: 1 }));
    for (let ticks = 0; ticks < 10; ticks++) carrier.elapse(100);
    const source = sourceOf(carrier.inFlood(syn));
    expect(carrier.toClient(tcp(SERVICE, source, "SA", { acknowledgement: 1 }))).toBe(`${VIP}:80 > ${CLIENT}`);
    carrier.elapse(20);
    const ack = carrier.fromClient(tcp(CLIENT, `${VIP}:80`, "A", { sequence: 1, acknowledgement: 1 }));
    expect(read(ack).flow).toBe(`${source} > ${SERVICE}`);
    expect(carrier.toClient(dataTo(source))).toBe(`${VIP}:80 > ${CLIENT}`);
  });

  it("passes on an ICMP error that quotes only 8 bytes of a segment", () => {
    const carrier = new Carrier();
    const quoted = tcp(open(carrier, CLIENT), SERVICE, "A").subarray(0, 28);
    expect(carrier.toClient(icmpError("10.9.0.254", CARRIER, quoted))).toBe(`${VIP} > 198.51.100.7`);
  });

  it("translates nothing for a connection that has timed out, also when its pending entry is a month old", () => {
    const carrier = new Carrier();
    const source = open(carrier, CLIENT);
    carrier.elapse(20);
    for (const ms of [300, 30 * DAY_MS, ...Array<number>(9).fill(3_600_000)]) carrier.elapse(ms);
    expect(carrier.bench.agent.openConnections()).toBe(0);
    expect(carrier.toClient(dataTo(source))).toBeNull();
  });
});
